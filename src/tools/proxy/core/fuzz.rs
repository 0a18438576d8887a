//! The fuzz target of the core, which plays the client and the members of one session.

use ids::Millis;

use super::{Action, Context, Links, Pool, Session, SessionKey, Settings, Target};

const MEMBERS: [&str; 2] = ["a:1", "b:1"];

/// The low bits of a step's first byte select the event, and its top bit the member. Any other value wakes the session.
const EVENT_MASK: u8 = 0b111;
const MEMBER_SHIFT: u8 = 7;
const CLIENT_FRAME: u8 = 0;
const MEMBER_FRAME: u8 = 1;
const MEMBER_CLOSED: u8 = 2;
const CHECK_FRAME: u8 = 3;
const CHECK_CLOSED: u8 = 4;
const TICK: u8 = 5;

/// Discards frames, and checks that the session uses one member connection at a time.
struct Sink {
    is_connected: bool,
}

impl Links for Sink {
    fn send_to_client(&mut self, _: &[&[u8]]) {}

    fn send_to_member(&mut self, _: &[&[u8]]) {
        assert!(self.is_connected);
    }

    fn connect(&mut self, _: &Target) {
        assert!(!self.is_connected);
        self.is_connected = true;
    }

    fn disconnect(&mut self) {
        self.is_connected = false;
    }
}

/// Fuzz target: each step is a byte that selects the event, a length byte, and a frame of that length.
///
/// # Panics
/// If the pool counts the session on a member to which it has no connection, which is a bug.
pub fn fuzz_proxy_session(mut bytes: &[u8]) {
    let mut pool = Pool::new(Settings::default(), 0);
    let mut now = Millis::new(0);
    let mut sink = Sink { is_connected: false };
    pool.set_members(&MEMBERS.map(|name| (name, 1)), now);
    let mut session = Session::new(SessionKey(0), [127, 0, 0, 1].into(), &mut pool, now);
    while let [selector, len, rest @ ..] = bytes
        && let Some((frame, rest)) = rest.split_at_checked(usize::from(*len))
    {
        bytes = rest;
        let event = selector & EVENT_MASK;
        let member = MEMBERS[usize::from(selector >> MEMBER_SHIFT)];
        if event == TICK {
            // The selector is at most 255, so up to a second passes.
            now = now.plus(i64::from(*selector) * 4);
        }

        let cx = &mut Context {
            pool: &mut pool,
            links: &mut sink,
            now,
        };
        match event {
            CLIENT_FRAME => drop(session.on_client_frame(frame, cx)),
            MEMBER_FRAME => session.on_member_frame(frame, cx),
            MEMBER_CLOSED => session.on_member_closed(cx),
            CHECK_FRAME => cx.pool.on_check_frame(member, frame, now),
            CHECK_CLOSED => cx.pool.on_check_closed(member, now),
            TICK => cx.pool.on_tick(now),
            _ => session.on_wake(cx),
        }
        while let Some(action) = cx.pool.next_action() {
            if let Action::Wake(_) = action {
                session.on_wake(cx);
            }
        }

        let counted: usize = pool.members().map(|member| member.sessions).sum();
        assert!(counted <= 1, "the session is counted {counted} times");
        assert_eq!(counted == 1, sink.is_connected);
    }
}
