//! Tests of the queue at `globalOutstandingLimit` and `request_throttle_max_requests`.

use super::*;

/// Clients that each send several creates, to a frontend that admits two of them.
struct Crowd {
    harness: Harness,
    clients: Vec<Client>,
    /// The writes that the replica has received, in order.
    admitted: VecDeque<ReplyTo>,
}

impl Crowd {
    fn new(count: usize) -> Crowd {
        Crowd::with("zookeeper.globalOutstandingLimit=7", count)
    }

    fn with(limit: &str, count: usize) -> Crowd {
        let mut harness = Harness::with(&[limit]);
        let clients = (0..count).map(|_| harness.connect()).collect();
        let mut crowd = Crowd {
            harness,
            clients,
            admitted: VecDeque::new(),
        };
        for at in 0..4 * count {
            crowd.send(at / 4);
        }
        crowd
    }

    fn send(&mut self, client: usize) {
        let create = CreateRequest {
            path: Some("/a".into()),
            data: None,
            acl: Some(vec![Acl::open()]),
            flags: 0,
        };
        self.harness
            .send(&mut self.clients[client], 1, &Request::Create(create));
        self.run_woken();
    }

    fn run_woken(&mut self) {
        let frontend = &mut self.harness.frontend;
        while let Some(client) = self
            .clients
            .iter_mut()
            .find(|it| frontend.conns.get(it.id).is_some_and(|it| it.reader.take()))
        {
            frontend.on_bytes(client.id, &mut client.inbox, Now::read());
            frontend.end_turn();
            frontend.check();
        }
        while let Some(message) = self.harness.to_replica.pop() {
            if let ToReplica::Write(write) = message {
                self.admitted.push_back(write.reply_to);
            }
        }
    }

    /// Answers a write, and returns its client.
    fn answer(&mut self, reply_to: ReplyTo) -> usize {
        let client = reply_to.origin.conn.slot as usize;
        self.harness.commit(
            self.clients[client].session,
            Some(reply_to),
            TxnOp::Error(Code::NodeExists.to_i32()),
        );
        client
    }

    /// Answers `count` writes in order. Each client sends another for each reply.
    fn run(&mut self, count: usize, replies: &mut [usize]) {
        for _ in 0..count {
            let oldest = self.admitted.pop_front().expect("a wake-up was lost");
            let client = self.answer(oldest);
            replies[client] += 1;
            self.send(client);
        }
    }
}

/// Regression: a connection that was just answered took the free places, ahead of those that had waited.
#[test]
fn clients_at_the_limit_get_equal_shares() {
    let mut crowd = Crowd::new(4);
    let mut replies = [0; 4];
    crowd.run(400, &mut replies);
    assert!(replies.iter().all(|count| (85..=115).contains(count)), "{replies:?}");
}

/// Regression: a client that pipelined kept all others from being served, and from connecting.
#[test]
fn clients_at_the_throttle_get_equal_shares() {
    for limit in [1, 2, 10] {
        let mut crowd = Crowd::with(&format!("zookeeper.request_throttle_max_requests={limit}"), 4);
        let mut replies = [0; 4];
        crowd.run(100, &mut replies);
        assert!(
            replies.iter().all(|count| (20..=30).contains(count)),
            "{limit}: {replies:?}"
        );
    }
}

/// Regression: their requests kept the backlog above the limit, so the queue never advanced.
#[test]
fn clients_that_do_not_pipeline_cannot_starve_one_that_does() {
    let mut crowd = Crowd::new(1);
    let mut replies = [0; 20];
    let others = Vec::from_iter((1..replies.len()).map(|_| crowd.harness.connect()));
    crowd.clients.extend(others);
    for client in 1..replies.len() {
        crowd.send(client);
    }
    crowd.run(2000, &mut replies);
    assert!(replies[0] > replies[1] / 2, "{replies:?}");
}

#[test]
fn a_client_in_a_long_queue_sends_one_request_per_check() {
    let mut crowd = Crowd::new(4);
    let last = crowd.admitted.pop_back().expect("its first request is spared");
    assert_eq!(crowd.answer(last), 3);
    let before = crowd.admitted.len();
    crowd.run_woken();
    assert_eq!(crowd.admitted.len(), before);
    crowd.harness.frontend.check_connections(Now::read());
    crowd.run_woken();
    assert_eq!(crowd.admitted.len(), before + 1);
}

#[test]
fn a_connection_that_closes_gives_its_reserved_places_to_the_next() {
    let mut crowd = Crowd::new(8);
    for reply_to in std::mem::take(&mut crowd.admitted) {
        _ = crowd.answer(reply_to);
    }
    for client in &crowd.clients[..7] {
        assert!(!crowd.harness.frontend.disconnect(client.id));
        crowd.harness.frontend.end_turn();
    }
    crowd.run_woken();
    assert_eq!(crowd.admitted.len(), 3);
}
