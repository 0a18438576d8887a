//! Clients that come and go. Each has its own identity, ACLs, ephemeral znodes and watches, and a third use TLS.
//!
//! The clients of one second share a top-level container, which the servers delete after the last of them has left.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use support::random::Random;
use support::wire::create_mode::{CONTAINER, EPHEMERAL, EPHEMERAL_SEQUENTIAL, PERSISTENT_SEQUENTIAL_WITH_TTL};
use support::wire::{Reader, Writer, opcode, record};

use super::MEMBERS;
use super::client::{Client, Endpoints, PERSISTENT_WATCH, Port, RECURSIVE_WATCH, SESSION_TIMEOUT, set_acl, with_acl};
use super::pacer::{self, Tally};

/// The number of clients that work at the same time. With one, a slow server would get fewer sessions.
pub(crate) const THREADS: usize = 10;
/// The time between two clients of one thread.
const INTERVAL: Duration = Duration::from_millis(1_000);
const CLIENTS_PER_NAME: usize = THREADS;
const TTL_MS: i64 = 2_000;
/// A silent client keeps its connection for this long, by which time the server has closed it.
const SILENCE: Duration = SESSION_TIMEOUT.saturating_add(Duration::from_secs(2));

/// How a client leaves.
#[derive(Clone, Copy)]
enum Departure {
    /// It closes its session.
    Close,
    /// It moves its session to another member, and closes it there.
    MoveAndClose,
    /// It closes only its connection, and the session expires.
    Disconnect,
    /// It stops sending, and the session expires.
    Silence,
}

/// Runs one of the [`THREADS`] shares of the load for `duration`.
pub(crate) fn run(endpoints: &Endpoints, share: usize, duration: Duration) -> Tally {
    use Departure::{Close, Disconnect, MoveAndClose, Silence};
    let mut tally = Tally::new("Sessions", pacer::step_count(INTERVAL, duration));
    let mut random = Random::new(share as u64);
    let mut silent: VecDeque<(Instant, Client)> = VecDeque::new();

    for step in pacer::steps(INTERVAL, duration) {
        let number = step * THREADS + share;
        let port = random.pick(&[Port::Plain, Port::Plain, Port::Tls]);
        let departure = random.pick(&[Close, MoveAndClose, Disconnect, Silence]);
        let result = endpoints.retry(random.below(MEMBERS), |member| {
            let mut client = endpoints.open(member, port)?;
            work(&mut client, number)?;
            match departure {
                Close => client.close()?,
                MoveAndClose => move_and_close(endpoints, &client, member + 1, port),
                Disconnect => drop(client),
                Silence => silent.push_back((Instant::now(), client)),
            }
            Ok(())
        });
        tally.add(result);
        silent.retain(|(since, _)| since.elapsed() < SILENCE);
    }
    tally
}

/// Closes a session on another member. If that member refuses it because it lags, the session expires instead.
fn move_and_close(endpoints: &Endpoints, client: &Client, member: usize, port: Port) {
    _ = endpoints.resume(client, member, port).and_then(Client::close);
}

/// Sends the requests of the client `number`. Some of its watches fire, and the others end with its connection.
fn work(client: &mut Client, number: usize) -> io::Result<()> {
    let user = format!("user-{number}");
    let parent = format!("/job-{}", number / CLIENTS_PER_NAME);
    client.authenticate(&format!("{user}:password"))?;

    // The container usually exists already.
    _ = client.request(opcode::CREATE_CONTAINER, &record::create(&parent, b"", CONTAINER))?;
    let header = Writer::new().string(&format!("{parent}/member-")).string(&user);
    let create = with_acl(header, &user).int(EPHEMERAL_SEQUENTIAL).done();
    let created = client.call(opcode::CREATE, &create)?;
    let path = Reader::new(&created).string().ok_or(io::ErrorKind::InvalidData)?;

    client.call(opcode::GET_DATA, &record::read(&path, true))?;
    client.call(opcode::GET_CHILDREN, &record::read(&parent, true))?;
    _ = client.request(opcode::EXISTS, &record::read(&format!("/missing-{number}"), true))?;
    for (watched, mode) in [(&path, PERSISTENT_WATCH), (&parent, RECURSIVE_WATCH)] {
        client.call(opcode::ADD_WATCH, &Writer::new().string(watched).int(mode).done())?;
    }

    client.call(opcode::SET_ACL, &set_acl(&path, &format!("successor-{number}")))?;
    client.call(opcode::CREATE, &record::create(&format!("{path}-lock"), b"", EPHEMERAL))?;
    let result = record::create(&format!("{parent}/result-"), b"", PERSISTENT_SEQUENTIAL_WITH_TTL);
    client.call(opcode::CREATE_TTL, &Writer::new().raw(&result).long(TTL_MS).done())?;
    Ok(())
}
