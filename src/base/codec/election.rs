//! Converts the initial message and the notifications of the election port to and from their wire form.
//!
//! The configuration text in a notification is not parsed here. The election parses it when it needs to.

use std::net::IpAddr;

use ids::{Epoch, Millis, Sid};
use proto::election as wire;
use tree::password::PasswordKind;
use zab::config::MemberSpec;
use zab::election_conns::DialAddress;
use zab::origin::{EnsembleId, HeldData};
use zab::vote::{NOTIFICATION_VERSION, Notification, PeerState, Vote};

/// The capability bit of a server that has data. Only Ringkeeper sends the capabilities field at all.
const HAS_DATA: i32 = 1;
/// The capability bit of a member that delivers the token of an address query.
const DELIVERS_TOKENS: i32 = 8;
/// The capability bit of a member that checks secret session passwords, and whose settings allow them.
const SECRET_PASSWORDS: i32 = 16;

/// The top byte of a *token*, the random server id under which a server without data checks its address. A server keeps
/// only the incoming connections of larger ids, so a token must exceed the ids of the members.
const TOKEN_MARK: u64 = 0x7e;
const TOKEN_MARK_SHIFT: u32 = 56;

/// The id sent by an observer that has no server id. Java assigns such an observer an id, but we reject it.
const NO_SID: i64 = i64::MAX;

/// The state that marks a notification as a heartbeat. Ringkeeper releases without heartbeats on the election port
/// ignore notifications with an unknown state. Heartbeats are not addressed to ZooKeeper, which parses the
/// configuration in such a notification before it discards it.
const HEARTBEAT_STATE: i32 = 0x524b_4842;

/// The state of a placeholder. ZooKeeper and Ringkeeper up to 0.5.0 do not know it, and ignore the message.
const PLACEHOLDER_STATE: i32 = -1;
/// The last format of notifications that has no configuration.
const VERSION_WITHOUT_CONFIG: i32 = 1;

/// The id of a notification's sender, and the addresses of the members to which it is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbours {
    /// The member that sends the notification.
    pub sender: Sid,
    /// Each connected member, with its address.
    pub addresses: Vec<(Sid, IpAddr)>,
}

/// Appends a heartbeat, with which a stalled member reports that it is still alive.
///
/// `term` is the leader under which the member serves, and that leader's epoch. `stall` identifies the sender's current
/// stall by the time of its last tick before its series of stalls began, and is sent in the zxid field. `config` is the
/// configuration text, which makes the message a well-formed notification for any receiver.
pub fn encode_heartbeat(term: (Sid, Epoch), stall: Millis, config: &str, out: &mut Vec<u8>) {
    let (leader, epoch) = term;
    let wire = wire::Notification {
        state: HEARTBEAT_STATE,
        leader: leader.to_u64().cast_signed(),
        zxid: stall.to_i64(),
        round: 0,
        epoch: epoch.to_u32().into(),
        version: NOTIFICATION_VERSION,
        config: Some(config.into()),
        capabilities: None,
        ensemble: None,
        neighbours: None,
    };
    wire::encode_notification(&wire, out);
}

/// Returns the `term` and the `stall` that were passed to [`encode_heartbeat`], or `None` for any other notification.
pub fn to_heartbeat(wire: &wire::Notification<'_>) -> Option<((Sid, Epoch), Millis)> {
    if wire.state != HEARTBEAT_STATE {
        return None;
    }

    let leader = Sid::new(wire.leader.try_into().ok()?);
    let epoch = Epoch::new(wire.epoch.try_into().ok()?);
    let stall = Millis::new(wire.zxid);
    let term = (leader, epoch);
    Some((term, stall))
}

/// Returns the sender's id and election addresses, or `None` if the id is not a valid server id.
pub fn to_introduction(wire: wire::InitialMessage) -> Option<(Sid, Vec<DialAddress>)> {
    if wire.sid == NO_SID {
        return None;
    }

    let sid = Sid::new(u64::try_from(wire.sid).ok()?);
    let address = |wire: wire::ElectionAddress| DialAddress {
        host: wire.host,
        port: wire.port,
    };
    Some((sid, wire.addresses.into_iter().map(address).collect()))
}

/// Appends the initial message of server `me`, whose entry in the configuration is `member`.
///
/// A member with several addresses uses a different message version. Java allows such members only with
/// `multiAddress.enabled`, and then understands that version.
///
/// # Panics
/// If the member has no address, which no valid configuration allows.
pub fn encode_introduction(me: Sid, member: &MemberSpec, out: &mut Vec<u8>) {
    let addresses = member.addresses.iter().map(|address| wire::ElectionAddress {
        host: address.host.clone(),
        port: address.election_port,
    });
    let message = wire::InitialMessage {
        sid: i64::try_from(me.to_u64()).expect("sids are not negative on the wire"),
        addresses: addresses.collect(),
    };

    let has_many = member.addresses.len() > 1;
    wire::encode_initial(&message, has_many, out);
}

/// Converts a received notification. Returns `None` if the sender's state is unknown; Java ignores those too.
pub fn to_notification(wire: &wire::Notification<'_>) -> Option<Notification> {
    Some(Notification {
        state: PeerState::from_wire(wire.state)?,
        vote: Vote {
            leader: wire.leader,
            zxid: wire.zxid,
            epoch: wire.epoch,
        },
        round: wire.round,
        version: wire.version,
        config: wire.config.as_deref().map(Into::into),
        is_ringkeeper: wire.capabilities.is_some(),
        holds: held_data(wire),
    })
}

/// Returns what the sender of a notification reports about its data.
fn held_data(wire: &wire::Notification<'_>) -> HeldData {
    let has_data = wire.capabilities.is_some_and(|bits| bits & HAS_DATA != 0);
    match wire.ensemble {
        Some(id) => HeldData::DataOf(EnsembleId::new(id.cast_unsigned())),
        None if has_data => HeldData::Data,
        None => HeldData::Nothing,
    }
}

/// Returns the neighbours in a received notification. ZooKeeper and Ringkeeper up to 0.4.0 send none.
pub fn to_neighbours(wire: &wire::Notification<'_>) -> Option<Neighbours> {
    let neighbours = wire.neighbours.as_ref()?;
    let to_sid = |sid: i64| u64::try_from(sid).ok().map(Sid::new);
    let addresses = neighbours.addresses.iter();
    Some(Neighbours {
        sender: to_sid(neighbours.sender)?,
        addresses: addresses
            .filter_map(|&(sid, address)| Some((to_sid(sid)?, address)))
            .collect(),
    })
}

/// Appends a notification with its length prefix.
pub fn encode_notification(notification: &Notification, out: &mut Vec<u8>) {
    wire::encode_notification(&to_wire(notification), out);
}

/// Like [`encode_notification`], for a running member: with its neighbours, its offer to deliver tokens, and the kind of
/// session passwords that its settings ask for.
pub fn encode_with_neighbours(
    notification: &Notification,
    neighbours: &Neighbours,
    passwords: PasswordKind,
    out: &mut Vec<u8>,
) {
    let password_bit = match passwords {
        PasswordKind::Computed => 0,
        PasswordKind::Secret => SECRET_PASSWORDS,
    };
    let from_sid = |sid: Sid| sid.to_u64().cast_signed();
    let addresses = neighbours.addresses.iter();
    let mut wire = to_wire(notification);
    wire.capabilities = wire
        .capabilities
        .map(|bits| bits | wire::NAMES_NEIGHBOURS | DELIVERS_TOKENS | password_bit);
    wire.neighbours = Some(wire::Neighbours {
        sender: from_sid(neighbours.sender),
        addresses: addresses.map(|&(sid, address)| (from_sid(sid), address)).collect(),
    });
    wire::encode_notification(&wire, out);
}

/// Returns whether `wire` is a placeholder, whose sender waits for a notification.
pub fn is_placeholder(wire: &wire::Notification<'_>) -> bool {
    wire.state == PLACEHOLDER_STATE
}

/// Appends a placeholder, which asks for a notification and has no vote. It has no configuration either, because
/// ZooKeeper could adopt that although it ignores the rest.
pub fn encode_placeholder(out: &mut Vec<u8>) {
    let wire = wire::Notification {
        state: PLACEHOLDER_STATE,
        leader: Vote::NONE.leader,
        zxid: 0,
        round: 0,
        epoch: 0,
        version: VERSION_WITHOUT_CONFIG,
        config: None,
        capabilities: None,
        ensemble: None,
        neighbours: None,
    };
    wire::encode_notification(&wire, out);
}

/// Makes a token from random bits.
pub fn new_token(random: u64) -> Sid {
    Sid::new(TOKEN_MARK << TOKEN_MARK_SHIFT | random >> (u64::BITS - TOKEN_MARK_SHIFT))
}

/// Returns whether `sid` has the form of a token.
pub fn is_token(sid: Sid) -> bool {
    sid.to_u64() >> TOKEN_MARK_SHIFT == TOKEN_MARK
}

/// Appends the notification that follows a token, and asks for its delivery to the member `sid`. It is an abstention that
/// names that member, to which every voter replies as it does to any non-member.
pub fn encode_address_query(sid: Sid, out: &mut Vec<u8>) {
    let wire = wire::Notification {
        state: PeerState::Looking.to_wire(),
        leader: sid.to_u64().cast_signed(),
        zxid: -1,
        round: 0,
        epoch: 0,
        version: VERSION_WITHOUT_CONFIG,
        config: None,
        capabilities: None,
        ensemble: None,
        neighbours: None,
    };
    wire::encode_notification(&wire, out);
}

/// Returns whether the sender of a notification delivers tokens. ZooKeeper and Ringkeeper up to 0.5.0 do not.
pub fn delivers_tokens(wire: &wire::Notification<'_>) -> bool {
    wire.capabilities.is_some_and(|bits| bits & DELIVERS_TOKENS != 0)
}

/// Returns whether the sender of a notification allows secret passwords. Ringkeeper 0.6.0 announces that only to a leader.
pub fn allows_secret_passwords(wire: &wire::Notification<'_>) -> bool {
    wire.capabilities.is_some_and(|bits| bits & SECRET_PASSWORDS != 0)
}

fn to_wire(notification: &Notification) -> wire::Notification<'_> {
    let Notification {
        state,
        vote,
        round,
        version,
        ref config,
        is_ringkeeper,
        holds,
    } = *notification;
    let (capabilities, ensemble) = match holds {
        HeldData::Nothing => (0, None),
        HeldData::Data => (HAS_DATA, None),
        HeldData::DataOf(id) => (HAS_DATA | wire::NAMES_ENSEMBLE, Some(id.to_u64().cast_signed())),
    };
    wire::Notification {
        state: state.to_wire(),
        leader: vote.leader,
        zxid: vote.zxid,
        round,
        epoch: vote.epoch,
        version,
        config: config.as_deref().map(Into::into),
        capabilities: is_ringkeeper.then_some(capabilities),
        ensemble,
        neighbours: None,
    }
}

#[cfg(test)]
mod tests {
    use proto::frame::HEADER_LEN;
    use zab::config::EnsembleConfig;

    use super::*;

    /// Encodes a notification without its length prefix.
    fn encoded_body(notification: &Notification) -> Vec<u8> {
        let mut out = Vec::new();
        encode_notification(notification, &mut out);
        out.split_off(HEADER_LEN)
    }

    #[test]
    fn neighbours_arrive_up_to_their_limit_and_a_truncated_list_is_ignored() {
        let notification = Notification {
            state: PeerState::Looking,
            vote: Vote::NONE,
            round: 7,
            version: 2,
            config: Some("version=0".into()),
            is_ringkeeper: true,
            holds: HeldData::DataOf(EnsembleId::new(9)),
        };
        let mut neighbours = Neighbours {
            sender: Sid::new(1),
            addresses: vec![(Sid::new(2), "10.0.0.2".parse().unwrap()); wire::NEIGHBOURS_MAX + 1],
        };
        neighbours.addresses[1] = (Sid::new(3), "2001:db8::8000:0:0:3".parse().unwrap());
        let mut frame = Vec::new();
        encode_with_neighbours(&notification, &neighbours, PasswordKind::Secret, &mut frame);

        let received = wire::decode_notification(&frame[HEADER_LEN..]).unwrap();
        assert!(allows_secret_passwords(&received));
        neighbours.addresses.pop();
        assert_eq!(to_neighbours(&received), Some(neighbours));

        let truncated = wire::decode_notification(&frame[HEADER_LEN..frame.len() - 1]).unwrap();
        assert_eq!(to_neighbours(&truncated), None);
        assert_eq!(to_notification(&truncated), Some(notification));
    }

    #[test]
    fn notifications_arrive_as_they_were_sent() {
        let vote = Vote {
            leader: 3,
            zxid: 0x1_0000_0005,
            epoch: 1,
        };
        let config = Some("version=0".into());
        let holds = HeldData::Nothing;
        let ours = Notification {
            state: PeerState::Looking,
            vote,
            round: 7,
            version: 2,
            config,
            is_ringkeeper: true,
            holds,
        };
        let from_java = Notification {
            vote: Vote::NONE,
            state: PeerState::Leading,
            is_ringkeeper: false,
            ..ours.clone()
        };
        let with_data = Notification {
            holds: HeldData::Data,
            ..ours.clone()
        };
        let with_ensemble_id = Notification {
            holds: HeldData::DataOf(EnsembleId::new(u64::MAX)),
            ..ours.clone()
        };

        for notification in [ours, from_java, with_data, with_ensemble_id] {
            let body = encoded_body(&notification);
            assert_eq!(
                to_notification(&wire::decode_notification(&body).unwrap()),
                Some(notification)
            );
        }
    }

    #[test]
    fn a_heartbeat_is_not_a_vote() {
        let mut out = Vec::new();
        let term = (Sid::new(3), Epoch::new(7));
        let stall = Millis::new(99);
        encode_heartbeat(term, stall, "version=0", &mut out);
        let wire = wire::decode_notification(&out[HEADER_LEN..]).unwrap();
        assert_eq!(to_heartbeat(&wire), Some((term, stall)));
        assert_eq!(to_notification(&wire), None);

        let vote = wire::Notification {
            state: PeerState::Leading.to_wire(),
            ..wire
        };
        assert_eq!(to_heartbeat(&vote), None);
    }

    #[test]
    fn the_initial_message_has_the_election_addresses() {
        const VERSION_ONE_ADDRESS: i64 = -65536;
        const VERSION_MANY_ADDRESSES: i64 = -65535;

        for (line, version, expected) in [
            (
                "server.4=a:1:2|[::1]:3:5",
                VERSION_MANY_ADDRESSES,
                &[("::1", 5), ("a", 2)][..],
            ),
            ("server.4=a:1:2", VERSION_ONE_ADDRESS, &[("a", 2)]),
        ] {
            let config = EnsembleConfig::parse(line).unwrap();
            let me = Sid::new(4);
            let member = config.member(me).unwrap();
            let mut out = Vec::new();
            encode_introduction(me, member, &mut out);
            assert_eq!(out[..8], version.to_be_bytes());

            let Ok(wire::Initial::Whole { message, .. }) = wire::split_initial(&out) else {
                panic!("the message is incomplete")
            };
            let expected = expected.iter().map(|(host, port)| DialAddress {
                host: (*host).into(),
                port: *port,
            });
            assert_eq!(to_introduction(message), Some((me, expected.collect())));
        }
    }

    #[test]
    fn invalid_server_ids_are_rejected() {
        for sid in [-1, i64::MIN, i64::MAX] {
            let message = wire::InitialMessage {
                sid,
                addresses: Vec::new(),
            };
            assert_eq!(to_introduction(message), None);
        }
    }

    #[test]
    fn unknown_states_are_ignored() {
        let highest_known_state = 3;
        let unknown = wire::Notification {
            state: highest_known_state + 1,
            leader: 1,
            zxid: 0,
            round: 1,
            epoch: 0,
            version: 2,
            config: None,
            capabilities: None,
            ensemble: None,
            neighbours: None,
        };

        assert_eq!(to_notification(&unknown), None);
        let known = wire::Notification {
            state: highest_known_state,
            ..unknown
        };
        assert!(to_notification(&known).is_some());
    }
}
