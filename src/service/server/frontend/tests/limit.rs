//! Tests of the queue at `globalOutstandingLimit` and `request_throttle_max_requests`.

use super::*;

/// The number of creates that each of a crowd's first clients has outstanding.
const BURST: usize = 4;

/// Clients that each send several creates, to a frontend whose limit admits only some of them.
struct Crowd {
    harness: Harness,
    clients: Vec<Client>,
    /// The writes that the replica has received, in order.
    admitted: VecDeque<ReplyTo>,
}

impl Crowd {
    /// Creates `count` clients at a limit that admits two of them.
    fn new(count: usize) -> Crowd {
        Crowd::with("zookeeper.globalOutstandingLimit=7", count)
    }

    /// Creates `count` clients under the setting `limit`, and lets each send its burst.
    fn with(limit: &str, count: usize) -> Crowd {
        let mut harness = Harness::with(&[limit]);
        let clients = (0..count).map(|_| harness.connect()).collect();
        let mut crowd = Crowd {
            harness,
            clients,
            admitted: VecDeque::new(),
        };
        for client in 0..count {
            for _ in 0..BURST {
                crowd.send(client);
            }
        }
        crowd
    }

    fn send(&mut self, client: usize) {
        self.harness.send(&mut self.clients[client], 1, &create("/a"));
        self.run_woken();
    }

    /// Runs the readers that have been woken until none is left, and collects the writes that they send.
    fn run_woken(&mut self) {
        while let Some(client) = self.take_woken() {
            self.harness.read(&mut self.clients[client]);
            self.harness.frontend.end_turn();
            self.harness.frontend.check();
        }
        while let Some(reply_to) = self.harness.take_write() {
            self.admitted.push_back(reply_to);
        }
    }

    /// Returns the first client whose reader has been woken, and consumes that notification.
    fn take_woken(&mut self) -> Option<usize> {
        for (index, client) in self.clients.iter().enumerate() {
            let Some(conn) = self.harness.frontend.conns.get(client.id) else {
                continue;
            };
            let is_woken = conn.reader().take();
            if is_woken {
                return Some(index);
            }
        }
        None
    }

    /// Answers a write, and returns its client.
    fn answer(&mut self, reply_to: ReplyTo) -> usize {
        let client = reply_to.origin.conn.slot as usize;
        let rejection = TxnOp::Error(Code::NodeExists.to_i32());
        self.harness
            .commit(self.clients[client].session, Some(reply_to), rejection);
        client
    }

    /// Answers `count` writes in order. Each client sends another for each reply. Returns the replies per client.
    fn run(&mut self, count: usize) -> Vec<usize> {
        let mut replies = vec![0; self.clients.len()];
        for _ in 0..count {
            let oldest = self.admitted.pop_front().expect("a wake-up was lost");
            let client = self.answer(oldest);
            replies[client] += 1;
            self.send(client);
        }
        replies
    }
}

/// Regression: a connection that was just answered took the free places, ahead of those that had waited.
#[test]
fn clients_at_the_limit_get_equal_shares() {
    const CLIENTS: usize = 4;
    const FAIR_SHARE: usize = 100;
    const TOLERANCE: usize = 15;
    let mut crowd = Crowd::new(CLIENTS);

    let replies = crowd.run(CLIENTS * FAIR_SHARE);

    let is_fair = |count: &usize| count.abs_diff(FAIR_SHARE) <= TOLERANCE;
    assert!(replies.iter().all(is_fair), "{replies:?}");
}

/// Regression: a client that pipelined kept all others from being served, and from connecting.
#[test]
fn clients_at_the_throttle_get_equal_shares() {
    const CLIENTS: usize = 4;
    const FAIR_SHARE: usize = 25;
    const TOLERANCE: usize = 5;
    for limit in [1, 2, 10] {
        let mut crowd = Crowd::with(&format!("zookeeper.request_throttle_max_requests={limit}"), CLIENTS);

        let replies = crowd.run(CLIENTS * FAIR_SHARE);

        let is_fair = |count: &usize| count.abs_diff(FAIR_SHARE) <= TOLERANCE;
        assert!(replies.iter().all(is_fair), "{limit}: {replies:?}");
    }
}

/// Regression: the single requests of many clients kept the backlog above the limit, so the queue never advanced.
#[test]
fn clients_that_do_not_pipeline_cannot_starve_one_that_does() {
    const OTHERS: usize = 19;
    const REPLIES: usize = 2000;
    let mut crowd = Crowd::new(1);
    for _ in 0..OTHERS {
        let client = crowd.harness.connect();
        crowd.clients.push(client);
    }
    for client in 1..=OTHERS {
        crowd.send(client);
    }

    let replies = crowd.run(REPLIES);

    let to_pipelining_client = replies[0];
    let to_other_client = replies[1];
    assert!(to_pipelining_client > to_other_client / 2, "{replies:?}");
}

#[test]
fn a_client_in_a_long_queue_sends_one_request_per_check() {
    const CLIENTS: usize = 4;
    let mut crowd = Crowd::new(CLIENTS);
    let last_write = crowd.admitted.pop_back().expect("a single request passes the queue");
    let answered_client = crowd.answer(last_write);
    assert_eq!(answered_client, CLIENTS - 1);

    let admitted_before = crowd.admitted.len();
    crowd.run_woken();
    assert_eq!(crowd.admitted.len(), admitted_before, "it stays in the queue");

    crowd.harness.frontend.check_connections(Now::read());
    crowd.run_woken();
    assert_eq!(crowd.admitted.len(), admitted_before + 1);
}

#[test]
fn a_connection_that_closes_gives_its_reserved_places_to_the_next() {
    const CLIENTS: usize = 8;
    let mut crowd = Crowd::new(CLIENTS);
    for reply_to in std::mem::take(&mut crowd.admitted) {
        crowd.answer(reply_to);
    }

    for client in &crowd.clients[..CLIENTS - 1] {
        crowd.harness.disconnect(client);
        crowd.harness.frontend.end_turn();
    }
    crowd.run_woken();

    assert_eq!(
        crowd.admitted.len(),
        BURST - 1,
        "the last client sends the rest of its burst"
    );
}
