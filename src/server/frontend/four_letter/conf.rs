//! The `conf` command: the settings in ZooKeeper's format and order, plus Ringkeeper's executor layout. Also the member
//! list for `status`.

use std::fmt::{Display, Write as _};

use config::Membership;
use status::host;
use status::roles::Mode;
use tree::tree::CONFIG;

use super::Reporter;

/// The sizes of a server's directories. If they are the same directory, both are its full size, as in ZooKeeper.
pub(super) struct DirectorySizes {
    pub data_bytes: u64,
    pub log_bytes: u64,
}

impl Reporter<'_> {
    /// Returns the output of `conf`: one `key=value` line per setting, and on a member the member list.
    pub(super) fn conf(&self) -> String {
        let settings = &self.context.settings;
        let local = &settings.config.local;
        let membership = settings.config.membership.as_ref();

        let mut text = String::new();
        self.write_server_settings(&mut text);
        if let Some(membership) = membership {
            write_member_settings(&mut text, membership);
        }
        setting(&mut text, "ringkeeper.layout", &settings.layout);
        setting(&mut text, "ringkeeper.connectionMemoryMb", local.connection_memory_mib);
        if let Some(port) = local.proxy_protocol.port {
            setting(&mut text, "ringkeeper.proxyProtocolPort", port);
        }

        // Without a leader, the membership may be out of date.
        if membership.is_some() && self.context.mode != Mode::ReadOnly {
            text.push_str("membership: \n");
            text.push_str(&self.ensemble_text());
        }
        text
    }

    /// Returns the response to [`client::roster::COMMAND`]. Returns `None` on a standalone server, and if a session
    /// without credentials could not read the list.
    pub(super) fn member_list(&self) -> Option<String> {
        let settings = &self.context.settings;
        let membership = settings.config.membership.as_ref()?;
        let allows_anonymous = settings.config.local.auth.enforced_schemes.is_empty();
        let is_readable = self
            .context
            .tree
            .borrow()
            .readable(CONFIG, &[], &settings.schemes)
            .is_ok();
        if !allows_anonymous || !is_readable {
            return None;
        }

        let mut list = self.ensemble_text();
        // The tree has no list until the member has had a leader.
        if list.is_empty() {
            list = membership.text();
        }
        Some(format!("serverId={}\n{list}\n", membership.my_id.to_u64()))
    }

    /// Measures the snapshot and log directories.
    pub(super) fn directory_sizes(&self) -> DirectorySizes {
        DirectorySizes {
            data_bytes: host::directory_bytes(&self.context.settings.snapshot_dir),
            log_bytes: host::directory_bytes(&self.context.settings.log_dir),
        }
    }

    /// Writes the settings that ZooKeeper reports on every server.
    fn write_server_settings(&self, text: &mut String) {
        let settings = &self.context.settings;
        let local = &settings.config.local;
        let sizes = self.directory_sizes();
        let secure_address = local.tls.as_ref().and_then(|tls| tls.port.as_ref());
        let secure_port = secure_address.map_or(0, |(_, port)| *port);
        let backlog = local.listen_backlog.map_or(-1, i64::from);
        let membership = settings.config.membership.as_ref();
        let server_id = membership.map_or(0, |membership| membership.my_id.to_u64());

        setting(text, "clientPort", port(local.client_port));
        setting(text, "secureClientPort", port(secure_port));
        setting(text, "dataDir", local.data_dir.join("version-2").display());
        setting(text, "dataDirSize", sizes.data_bytes);
        setting(text, "dataLogDir", local.data_log_dir.join("version-2").display());
        setting(text, "dataLogSize", sizes.log_bytes);
        setting(text, "tickTime", settings.tick_time_ms);
        setting(text, "maxClientCnxns", local.max_client_cnxns);
        setting(text, "minSessionTimeout", settings.session_timeout_min_ms);
        setting(text, "maxSessionTimeout", settings.session_timeout_max_ms);
        setting(text, "clientPortListenBacklog", backlog);
        setting(text, "serverId", server_id);
    }

    fn ensemble_text(&self) -> String {
        String::from_utf8_lossy(&self.config_data()).into_owned()
    }
}

/// Writes one `key=value` line.
fn setting(text: &mut String, key: &str, value: impl Display) {
    // Writing into a String cannot fail.
    let _ = writeln!(text, "{key}={value}");
}

/// Formats a port, or -1 if none is set.
fn port(port: u16) -> String {
    if port == 0 { "-1".to_owned() } else { port.to_string() }
}

/// Writes the settings that ZooKeeper reports only on a member of an ensemble.
fn write_member_settings(text: &mut String, membership: &Membership) {
    let tick_ms = u64::from(membership.tick_time_ms);
    let me = membership.me();
    setting(text, "initLimit", membership.init_limit_ms / tick_ms);
    setting(text, "syncLimit", membership.sync_limit_ms / tick_ms);
    setting(text, "electionAlg", "3");
    setting(text, "electionPort", me.election_port);
    setting(text, "quorumPort", me.quorum_port);
    setting(text, "peerType", u8::from(me.is_observer));
}
