//! Makes a member's client ports follow its line in the member list.
//!
//! Invariant: the member has the ports with which it would restart. A port from zoo.cfg therefore stays until a line has
//! replaced it, and a line without any client port changes none (`member_list::save`).

use client::internal::transport;
use config::{Config, Endpoint, Membership, OpenPorts};
use ids::Sid;
use process::reload::Reloads;
use runtime::blocking::ThreadPool;
use zab::config::EnsembleConfig;

/// A host and a port, as a line has them.
type Listed = Option<(Box<str>, u16)>;

/// The client ports in this member's line.
#[derive(Default, PartialEq)]
struct Line {
    plaintext: Listed,
    secure: Listed,
}

impl Line {
    /// Returns the line of `me`, or `None` if it is not a member.
    fn of(list: &EnsembleConfig, me: Sid) -> Option<Line> {
        Some(Line {
            plaintext: list.member(me)?.client.clone(),
            secure: list.secure_clients().get(&me).cloned(),
        })
    }
}

/// Publishes the client ports of each new member list.
pub(super) struct ListedPorts {
    me: Sid,
    /// This member's last line.
    line: Line,
    reloads: Reloads,
}

impl ListedPorts {
    /// Starts with the configured line.
    pub(super) fn new(membership: &Membership, reloads: Reloads) -> ListedPorts {
        let list = EnsembleConfig::parse(&membership.text()).expect("the server list was validated");
        ListedPorts {
            me: membership.my_id,
            line: Line::of(&list, membership.my_id).unwrap_or_default(),
            reloads,
        }
    }

    /// Publishes the ports that follow from `list`, if they differ from the current ones. `config` is the configuration
    /// from startup, or any later one.
    pub(super) async fn follow(&mut self, list: &EnsembleConfig, config: &Config) {
        let Some(line) = Line::of(list, self.me) else { return };
        let previous = std::mem::replace(&mut self.line, line);
        if self.line == previous || self.line == Line::default() {
            return;
        }

        let open = self.reloads.latest().as_deref().unwrap_or(config).local.open_ports();
        let mut ports = OpenPorts {
            plaintext: next_port(&previous.plaintext, &self.line.plaintext, open.plaintext.clone()).await,
            secure: next_port(&previous.secure, &self.line.secure, open.secure.clone()).await,
        };
        let has_stores = config.local.tls.is_some() || config.local.unused_tls.is_some();
        if !has_stores && ports.secure.take().is_some() {
            tracing::error!(
                "this member's secure client port stays closed, because it started without a usable \
                 ssl.keyStore.location; set that, and restart the member"
            );
        }
        if ports == open {
            return;
        }

        tracing::info!(
            plaintext = ports.plaintext.as_ref().map(|(_, port)| port),
            secure = ports.secure.as_ref().map(|(_, port)| port),
            "the member list has changed this member's client ports"
        );
        if has_stores {
            transport::set_suspended(ports.plaintext.is_some());
        }
        self.reloads.move_ports(config, ports);
    }
}

/// Returns the port that replaces `open`, after a line with `previous` has been replaced by one with `listed`.
async fn next_port(previous: &Listed, listed: &Listed, open: Option<Endpoint>) -> Option<Endpoint> {
    if listed == previous {
        return open;
    }
    let (host, port) = listed.clone()?;
    let name = host.clone();
    let resolved = ThreadPool::serial("members")
        .run(move || config::listen_addresses(&name))
        .await;
    let Ok(Some(addresses)) = resolved else {
        tracing::error!(
            "cannot resolve {host:?}, this member's new client address, so that port is unchanged; correct the name, or \
             restart the member once it resolves"
        );
        return open;
    };
    Some((addresses, port))
}
