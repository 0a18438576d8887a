//! Tests of the relay, with a shell script as the command and a server that returns each frame.

use std::io;

use super::*;

/// Shell functions that send a frame with a given xid, receive a number of frames, and use the CPU for a while.
const FUNCTIONS: &str = r#"
    send() { printf "\0\0\0\4$1" >&3; }
    request() { send '\0\0\0\1'; }
    ping() { send '\377\377\377\376'; }
    receive() { head -c $((8 * $1)) <&3 >/dev/null; }
    compute() { for ((i = 0; i < 20000; i++)); do :; done; }
"#;

/// Returns a relay to a server for one connection, and a command that runs `script` with that connection.
fn prepare(script: &str) -> (Relay, Command) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let relay = Relay::new(listener.local_addr().unwrap());
    thread::spawn(move || {
        let (stream, _) = listener.accept()?;
        io::copy(&mut &stream, &mut &stream)
    });

    let port = relay.address().port();
    let mut command = Command::new("bash");
    command.arg("-c");
    command.arg(format!("{FUNCTIONS} exec 3<>/dev/tcp/127.0.0.1/{port}; {script}"));
    (relay, command)
}

#[test]
fn requests_share_a_round_trip_however_long_the_command_computes_between_them() {
    let (relay, mut command) = prepare("request; compute; request; compute; request; receive 3; request; receive 1");
    let counted = relay.run(&mut command);
    assert_eq!((counted.round_trips, counted.requests), (2, 4));
    assert_eq!(counted.in_flight_max, 3);
}

#[test]
fn pings_are_answered_and_not_counted() {
    let (relay, mut command) = prepare("request; receive 1; ping; receive 1; ping; request; receive 2");
    let counted = relay.run(&mut command);
    assert_eq!((counted.round_trips, counted.requests), (2, 2));
}

#[test]
fn a_killed_command_has_seen_exactly_the_given_round_trips() {
    let (relay, mut command) = prepare("for trip in 1 2 3 4; do request; receive 1; echo $trip; done");
    let counted = relay.kill_after(2, &mut command);
    assert_eq!(counted.finished.stdout, "1\n2\n");
    assert_eq!(counted.finished.status.code(), None);
}

#[test]
fn an_idle_command_is_killed() {
    let (relay, mut command) = prepare("request; receive 1; compute; request; receive 1; read <&3");
    assert_eq!(relay.kill_when_idle(&mut command).round_trips, 2);
}

#[test]
fn the_floor_follows_from_the_shape() {
    let tree = Shape::Kafka { topics: 100 }.at("/topics");
    assert_eq!((tree.znodes(), tree.parents(), tree.levels()), (2_201, 1_201, 5));
    assert_eq!(floor(tree.levels(), tree.znodes() + tree.parents()), 26);
}
