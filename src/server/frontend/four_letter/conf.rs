//! The `conf` command: the settings in ZooKeeper's format and order, plus Ringkeeper's executor layout. Also the member
//! list for `status`.

use std::path::Path;

use config::Membership;
use status::host;
use status::roles::Mode;
use tree::tree::CONFIG;

use super::Reporter;

impl Reporter<'_> {
    pub(crate) fn conf(&self) -> String {
        let local = &self.context.settings.config.local;
        let (data_size, log_size) = self.directory_sizes();
        let membership = self.context.settings.config.membership.as_ref();
        let dir = |dir: &Path| dir.join("version-2").display().to_string();
        let backlog = local
            .listen_backlog
            .map_or_else(|| "-1".to_owned(), |backlog| backlog.to_string());
        let mut pairs = vec![
            ("clientPort", port(local.client_port)),
            (
                "secureClientPort",
                port(
                    local
                        .tls
                        .as_ref()
                        .and_then(|tls| tls.port.as_ref())
                        .map_or(0, |(_, port)| *port),
                ),
            ),
            ("dataDir", dir(&local.data_dir)),
            ("dataDirSize", data_size.to_string()),
            ("dataLogDir", dir(&local.data_log_dir)),
            ("dataLogSize", log_size.to_string()),
            ("tickTime", self.context.settings.tick_time_ms.to_string()),
            ("maxClientCnxns", local.max_client_cnxns.to_string()),
            (
                "minSessionTimeout",
                self.context.settings.session_timeout_min_ms.to_string(),
            ),
            (
                "maxSessionTimeout",
                self.context.settings.session_timeout_max_ms.to_string(),
            ),
            ("clientPortListenBacklog", backlog),
            (
                "serverId",
                membership.map_or(0, |membership| membership.my_id.to_u64()).to_string(),
            ),
        ];
        pairs.extend(membership.into_iter().flat_map(of_member));
        pairs.push(("ringkeeper.layout", self.context.settings.layout.clone()));
        pairs.push(("ringkeeper.connectionMemoryMb", local.connection_memory_mib.to_string()));
        pairs.extend(
            local
                .proxy_protocol
                .port
                .map(|port| ("ringkeeper.proxyProtocolPort", port.to_string())),
        );
        let mut text: String = pairs.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        // Without a leader, the membership may be out of date.
        if membership.is_some() && self.context.mode != Mode::ReadOnly {
            text.push_str("membership: \n");
            text.push_str(&self.ensemble_text());
        }
        text
    }

    /// Returns the response to [`client::roster::COMMAND`]. Returns `None` on a standalone server, and if a session without
    /// credentials could not read the list.
    pub(crate) fn member_list(&self) -> Option<String> {
        let config = &self.context.settings.config;
        let membership = config
            .membership
            .as_ref()
            .filter(|_| config.local.auth.enforced_schemes.is_empty())?;
        self.context
            .tree
            .borrow()
            .readable(CONFIG, &[], &self.context.settings.schemes)
            .ok()?;
        // The tree has no list until the member has had a leader.
        let list = Some(self.ensemble_text())
            .filter(|text| !text.is_empty())
            .unwrap_or_else(|| membership.text());
        Some(format!("serverId={}\n{list}\n", membership.my_id.to_u64()))
    }

    fn ensemble_text(&self) -> String {
        let tree = self.context.tree.borrow();
        let data = tree
            .get(CONFIG)
            .and_then(|node| node.data().map(|data| data.as_slice().to_vec()));
        String::from_utf8_lossy(&data.unwrap_or_default()).into_owned()
    }

    /// Returns the sizes of the snapshot and log directories in bytes. If they are the same directory, both are its
    /// full size, as in ZooKeeper.
    pub(crate) fn directory_sizes(&self) -> (u64, u64) {
        (
            host::directory_bytes(&self.context.settings.snapshot_dir),
            host::directory_bytes(&self.context.settings.log_dir),
        )
    }
}

/// Formats a port, or -1 if none is set.
fn port(port: u16) -> String {
    if port == 0 { "-1".to_owned() } else { port.to_string() }
}

fn of_member(membership: &Membership) -> [(&'static str, String); 6] {
    let ticks = |ms: u64| (ms / u64::from(membership.tick_time_ms)).to_string();
    let me = membership.me();
    [
        ("initLimit", ticks(membership.init_limit_ms)),
        ("syncLimit", ticks(membership.sync_limit_ms)),
        ("electionAlg", "3".to_owned()),
        ("electionPort", me.election_port.to_string()),
        ("quorumPort", me.quorum_port.to_string()),
        ("peerType", u8::from(me.is_observer).to_string()),
    ]
}
