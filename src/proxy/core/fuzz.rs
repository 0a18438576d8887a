//! The fuzz target of the core, which plays the client and the members of one session.

use ids::Millis;

use super::{Action, Context, Links, Pool, Session, SessionKey, Settings, Target};

const MEMBERS: [&str; 2] = ["a:1", "b:1"];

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
        assert!(!std::mem::replace(&mut self.is_connected, true));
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
    while let [event, len, rest @ ..] = bytes
        && let Some((frame, rest)) = rest.split_at_checked(usize::from(*len))
    {
        bytes = rest;
        now = now.plus(if event % 8 == 5 { i64::from(*event) * 4 } else { 0 });
        let member = MEMBERS[usize::from(event >> 7)];
        let cx = &mut Context {
            pool: &mut pool,
            links: &mut sink,
            now,
        };
        match event % 8 {
            0 => drop(session.on_client_frame(frame, cx)),
            1 => session.on_member_frame(frame, cx),
            2 => session.on_member_closed(cx),
            3 => cx.pool.on_check_frame(member, frame, now),
            4 => cx.pool.on_check_closed(member, now),
            5 => cx.pool.on_tick(now),
            _ => session.on_wake(cx),
        }
        while let Some(action) = cx.pool.next_action() {
            if let Action::Wake(_) = action {
                session.on_wake(cx);
            }
        }
        assert_eq!(
            pool.members().map(|member| member.sessions).sum::<usize>(),
            usize::from(sink.is_connected)
        );
    }
}
