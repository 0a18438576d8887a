//! The secure client addresses of the server list, for which the stable [`Membership`] has no field. They are read from
//! the effective settings.

use std::collections::BTreeMap;

use crate::members;
use crate::membership::Membership;
use crate::settings::EffectiveSetting;

/// Formats the list like [`Membership::text`], with the secure client addresses of the `server.N` lines in `settings`.
pub fn member_list_text(membership: &Membership, settings: &[EffectiveSetting]) -> String {
    let mut secure_clients = BTreeMap::new();
    for setting in settings {
        if let Some(id) = setting.key.strip_prefix("server.")
            && let Ok(line) = members::parse(id, &setting.value, &setting.origin)
            && let Some(address) = line.secure_client
        {
            secure_clients.insert(line.member.sid, address);
        }
    }
    membership.text_with(&secure_clients)
}
