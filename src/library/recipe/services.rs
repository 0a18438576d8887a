//! Service discovery, in the layout of Curator's x-discovery: `<base>/<service>/<instance>`.

use std::collections::BTreeMap;

use client::internal::Failure;
use client::{Client, ClientError};
use proto::record::NO_WATCH;
use tree::code::Code;

use crate::cache::Snapshot;
use crate::instance::Instance;
use crate::paths::{child, validate};
use crate::registration::Registration;
use crate::view::{Depth, View};

/// The maximum number of writes that [`next_turn`] attempts while other clients keep writing first.
const TURN_ATTEMPTS_MAX: usize = 100;

/// The children of a service or of a base path.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceListing {
    /// The instances, by znode name.
    pub instances: BTreeMap<String, Instance>,
    /// The znodes that are not valid instances, each with the reason.
    pub unreadable: BTreeMap<String, String>,
    /// The znodes without data. Below a base path, these are the services.
    pub services: Vec<String>,
}

/// Lists the children of a service or of a base path.
///
/// # Errors
/// If the server rejects a request.
pub async fn list(client: &Client, path: &str, watch: bool) -> Result<ServiceListing, ClientError> {
    let view = View::read(client, path, Depth::One, watch).await?;
    Ok(ServiceListing::of(&view))
}

/// Registers `instance` below the znode `service`, under its id, until the result is dropped.
///
/// # Errors
/// If the id is not a znode name, if the instance is [invalid](Instance::validate), and as for [`Registration::start`].
pub async fn register(client: &Client, service: &str, instance: &Instance) -> Result<Registration, ClientError> {
    validate(service)?;
    if instance.id.contains('/') {
        let problem = format!("remove the slash from the instance id {:?}", instance.id);
        return Err(ClientError::invalid_data(service, problem));
    }
    if let Err(problem) = instance.validate() {
        return Err(ClientError::invalid_data(
            service,
            format!("the instance is invalid: {problem}"),
        ));
    }
    Registration::start(client, &child(service, &instance.id), &instance.to_json()).await
}

/// Returns the next turn of a rotation that all clients of a service share. The turn is the version of the service's
/// znode, whose data is written again unchanged.
///
/// # Errors
/// If the service does not exist or may not be written, or if other clients were first 100 times.
pub async fn next_turn(client: &Client, service: &str) -> Result<u32, ClientError> {
    for _ in 0..TURN_ATTEMPTS_MAX {
        let Some(node) = client.get(service, NO_WATCH).await? else {
            return Err(ClientError::refused(Code::NoNode, service));
        };
        match client.set(service, &node.data, node.stat.version).await {
            Ok(_) => return Ok(node.stat.version.cast_unsigned()),
            Err(Failure::Code(code)) if code != Code::BadVersion => {
                return Err(ClientError::refused(code, service));
            }
            // Another client was first, or the reply was lost. In the second case our write may have been applied, so
            // the retry can skip one turn.
            Err(_) => {}
        }
    }
    Err(ClientError::refused(Code::BadVersion, service))
}

impl ServiceListing {
    /// Decodes a snapshot of a [`Cache`](crate::Cache) with [`Depth::One`].
    ///
    /// # Errors
    /// If an instance may not be read.
    pub fn from_snapshot(snapshot: &Snapshot) -> Result<ServiceListing, ClientError> {
        snapshot.check_access()?;
        Ok(ServiceListing::of(snapshot.view()))
    }

    fn of(view: &View) -> ServiceListing {
        let mut listing = ServiceListing::default();
        for (name, node) in view.znodes() {
            if node.data.is_empty() {
                listing.services.push(name.clone());
                continue;
            }
            match Instance::read(name, &node.data) {
                Ok(instance) => {
                    listing.instances.insert(name.clone(), instance);
                }
                // These znodes hold a serverset's weights, not instances.
                Err(_) if name.starts_with("vector_") => {}
                Err(problem) => {
                    listing.unreadable.insert(name.clone(), problem);
                }
            }
        }
        listing
    }

    /// Returns the addresses and weights of the enabled instances.
    pub fn backends(&self) -> Vec<(String, u32)> {
        self.instances
            .values()
            .filter(|instance| instance.enabled)
            .filter_map(|instance| Some((instance.address()?, instance.weight())))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use client::Znode;
    use proto::record::Stat;

    use super::*;

    #[test]
    fn an_unreadable_instance_does_not_hide_the_others() {
        let node = |data: &str| Znode {
            data: data.into(),
            stat: Stat::default(),
        };
        let nodes = [
            ("a", r#"{"name":"s","address":"h","port":1,"payload":{"weight":3}}"#),
            ("b", "nonsense"),
            (
                "member_0000000001",
                r#"{"serviceEndpoint":{"host":"g","port":2},"status":"ALIVE"}"#,
            ),
            ("c", r#"{"address":"off","port":1,"enabled":false}"#),
            ("other", ""),
        ];
        let view = View(nodes.map(|(name, data)| (name.to_owned(), node(data))).into());

        let listing = ServiceListing::of(&view);

        assert_eq!(listing.backends(), [("h:1".to_owned(), 3), ("g:2".to_owned(), 1)]);
        assert_eq!(listing.unreadable.len(), 1);
        assert_eq!(listing.services, ["other"]);
    }
}
