//! The loads. benches/README.md names the code, defaults and reports of the applications that they follow.
//!
//! Invariant: no request of a load has a reason to fail, and a load with its `undo` leaves the same znodes as it found.

use std::time::Duration;

use proto::record::NO_WATCH;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};

use super::script::Children::{Exactly, NoneOr};
use super::script::{
    AT_ONCE, FOLLOWER, LEADER, ONE_BY_ONE, Request, Script, Step, WATCH, check, create, delete, exists, get, list,
    multi, multi_read, set, watch_lists, watch_recursively,
};
use super::znodes::Znodes;
use crate::Scale;

/// The length of a value that holds a number or an address.
const SHORT_LEN: usize = 20;
/// The number of tables of a ClickHouse server that use its session at the same time.
const CLICKHOUSE_THREADS: usize = 128;
/// The length of a Dubbo provider's URL, which is the name of its znode.
const URL_LEN: usize = 1_000;

/// Clients that act at the same time.
pub(crate) struct Load {
    pub name: &'static str,
    pub route: Route,
    pub clients: Vec<Script>,
    /// Reverts the persistent creates and the deletes.
    pub undo: Script,
}

/// How clients reach the servers.
#[derive(Clone, Copy)]
pub(crate) enum Route {
    Loopback,
    /// Over the link of limited rate.
    Link,
}

/// Returns all loads, and adds the znodes that they need.
pub(crate) fn all(znodes: &mut Znodes, scale: Scale) -> Vec<Load> {
    vec![
        clickhouse_logs("ClickHouse, logs of 1,000", 1_000, znodes, scale),
        clickhouse_logs("ClickHouse, logs of 1,100", 1_100, znodes, scale),
        clickhouse_start(znodes, scale),
        dubbo_start(znodes, scale),
        dubbo_new_provider(znodes, scale),
        pinot_start(znodes, scale),
        pinot_reconnect(znodes, scale),
        pulsar_failover(znodes, scale),
        solr_node_down(znodes, scale),
        hbase_failover(znodes, scale),
        kafka_failover(znodes, scale),
        widened_by_own_pipeline(znodes, scale),
        widened_by_other_client(znodes, scale),
    ]
}

impl Load {
    fn new(name: &'static str, route: Route, clients: Vec<Script>) -> Load {
        Load {
            name,
            route,
            clients,
            undo: Script::default(),
        }
    }

    fn undone_by(mut self, requests: impl IntoIterator<Item = Request>) -> Load {
        self.undo = Script::at(LEADER).send(ONE_BY_ONE, requests);
        self
    }
}

/// The tables of one server list a replication log, and advance their pointer into it.
fn clickhouse_logs(name: &'static str, entries: usize, znodes: &mut Znodes, scale: Scale) -> Load {
    let log = format!("/clickhouse/busy{entries}/log");
    znodes.add_many(&format!("{log}/log-"), scale.of(entries), 0);
    let pointer = znodes.add(&format!("{log}_pointer"), SHORT_LEN);

    let list_log = list(&log, NO_WATCH, Exactly(scale.of(entries)));
    let pairs = vec![[list_log, set(&pointer, SHORT_LEN)]; scale.of(1_500)];
    let server = Script::at(FOLLOWER)
        .start_clock()
        .send(2 * CLICKHOUSE_THREADS, pairs.concat());
    Load::new(name, Route::Loopback, vec![server])
}

/// A replica activates its tables, and loads their parts and queues.
fn clickhouse_start(znodes: &mut Znodes, scale: Scale) -> Load {
    const ENTRY_LEN: usize = 200;
    let mut requests = Vec::new();
    for table in 0..scale.of(100) {
        let replica = format!("/clickhouse/tables/{table}/replicas/r1");
        let parts = znodes.add_many(&format!("{replica}/parts/202601_"), scale.of(100), SHORT_LEN);
        let entries = znodes.add_many(&format!("{replica}/queue/queue-"), scale.of(20), ENTRY_LEN);
        let insert_time = znodes.add(&format!("{replica}/min_unprocessed_insert_time"), SHORT_LEN);

        requests.push(create(&format!("{replica}/is_active"), SHORT_LEN, EPHEMERAL));
        requests.push(list(&format!("{replica}/parts"), NO_WATCH, Exactly(parts.len())));
        requests.push(list(&format!("{replica}/queue"), NO_WATCH, Exactly(entries.len())));
        requests.extend(entries.iter().map(|entry| get(entry, NO_WATCH)));
        requests.push(set(&insert_time, SHORT_LEN));
    }
    let server = Script::at(FOLLOWER).send(CLICKHOUSE_THREADS, requests);
    Load::new("ClickHouse, start", Route::Loopback, vec![server])
}

fn dubbo_url(providers: &str, provider: usize) -> String {
    format!("{providers}/{provider:x<URL_LEN$}")
}

/// The instances of an application register its services, and subscribe to their configuration.
fn dubbo_start(znodes: &mut Znodes, scale: Scale) -> Load {
    let mut clients = Vec::new();
    for provider in 0..scale.of(200) {
        let mut requests = Vec::new();
        for service in 0..scale.of(10) {
            let providers = znodes.add(&format!("/dubbo/service{service}/providers"), 0);
            let configurators = znodes.add(&format!("/dubbo/service{service}/configurators"), 0);
            requests.push(create(&dubbo_url(&providers, provider), SHORT_LEN, EPHEMERAL));
            requests.push(list(&configurators, WATCH, Exactly(0)));
        }
        clients.push(Script::at(provider).send(ONE_BY_ONE, requests));
    }
    Load::new("Dubbo, start", Route::Loopback, clients)
}

/// A provider registers, and every consumer of its service lists all providers again.
fn dubbo_new_provider(znodes: &mut Znodes, scale: Scale) -> Load {
    let providers = "/dubbo/popular/providers";
    let provider_count = scale.of(200);
    for provider in 1..provider_count {
        znodes.add(&dubbo_url(providers, provider), SHORT_LEN);
    }
    let register = create(&dubbo_url(providers, 0), SHORT_LEN, EPHEMERAL);
    let mut clients = vec![Script::at(LEADER).start_clock().send(ONE_BY_ONE, [register])];
    for _ in 0..scale.of(1_700) {
        // Setting the first watch with a list would take as long as the measurement.
        let consumer = Script::at(FOLLOWER)
            .send(ONE_BY_ONE, [exists(providers, NO_WATCH)])
            .then(Step::RestoreWatches(vec![watch_lists(&[], &[providers.to_owned()])]))
            .start_clock()
            .then(Step::AwaitEvents(1))
            .send(ONE_BY_ONE, [list(providers, WATCH, Exactly(provider_count))]);
        clients.push(consumer);
    }
    Load::new("Dubbo, new provider", Route::Link, clients)
}

fn pinot_segments(znodes: &mut Znodes, count: usize) -> Vec<String> {
    const METADATA_LEN: usize = 400;
    znodes.add_many(
        "/pinot/PROPERTYSTORE/SEGMENTS/events_REALTIME/events__",
        count,
        METADATA_LEN,
    )
}

/// Brokers join the cluster, read what they need to route queries, and report their state.
fn pinot_start(znodes: &mut Znodes, scale: Scale) -> Load {
    const VIEW_LEN: usize = 700_000;
    let views = znodes.add_many("/pinot/EXTERNALVIEW/table", scale.of(10), VIEW_LEN);
    let segments = pinot_segments(znodes, scale.of(1_000));
    let live = znodes.add("/pinot/LIVEINSTANCES", 0);

    let mut clients = Vec::new();
    for broker in 0..scale.of(12) {
        let state = znodes.add(&format!("/pinot/INSTANCES/broker{broker}/CURRENTSTATES"), SHORT_LEN);
        let mut requests = vec![create(&format!("{live}/broker{broker}"), SHORT_LEN, EPHEMERAL)];
        requests.extend(views.iter().chain(&segments).map(|path| get(path, WATCH)));
        requests.push(set(&state, SHORT_LEN));
        clients.push(Script::at(FOLLOWER).send(AT_ONCE, requests));
    }
    Load::new("Pinot, start", Route::Link, clients)
}

/// The clients of one member move to another, with a watch on each segment.
fn pinot_reconnect(znodes: &mut Znodes, scale: Scale) -> Load {
    const SET_WATCHES_LEN: usize = 128 << 10;
    let segments = pinot_segments(znodes, scale.of(10_000));
    let chunks = segments.chunks(SET_WATCHES_LEN / segments[0].len());
    let parts: Vec<_> = chunks.map(|paths| watch_lists(paths, &[])).collect();

    let mut clients = Vec::new();
    for _ in 0..scale.of(20) {
        let client = Script::at(FOLLOWER)
            .send(ONE_BY_ONE, [exists("/pinot", NO_WATCH)])
            .start_clock()
            .then(Step::Connect(FOLLOWER + 1))
            .then(Step::RestoreWatches(parts.clone()));
        clients.push(client);
    }
    Load::new("Pinot, reconnect", Route::Loopback, clients)
}

/// Brokers take over the topics of one that has failed, and update their lists of ledgers.
fn pulsar_failover(znodes: &mut Znodes, scale: Scale) -> Load {
    const LEDGERS_LEN: usize = 200;
    /// This many writes fill a batch of 128 KiB.
    const BATCH_OPS: usize = 500;
    let topics = znodes.add_many(
        "/managed-ledgers/tenant/ns/persistent/topic-",
        scale.of(10_000),
        LEDGERS_LEN,
    );

    let mut clients = Vec::new();
    for (broker, owned) in topics.chunks(scale.of(1_000)).enumerate() {
        let mut requests = Vec::new();
        for batch in owned.chunks(BATCH_OPS) {
            requests.push(multi_read(batch.iter().map(|topic| get(topic, NO_WATCH))));
            requests.push(multi(batch.iter().map(|topic| set(topic, LEDGERS_LEN))));
        }
        let client = Script::at(broker)
            .send(ONE_BY_ONE, [watch_recursively("/")])
            .start_clock()
            .send(AT_ONCE, requests)
            .then(Step::AwaitEvents(topics.len()));
        clients.push(client);
    }
    Load::new("Pulsar, failover", Route::Loopback, clients)
}

/// The overseer marks a node's replicas as down in each collection, and the other nodes read the new states.
fn solr_node_down(znodes: &mut Znodes, scale: Scale) -> Load {
    const STATE_LEN: usize = 100_000;
    let mut states = Vec::new();
    for collection in 0..scale.of(10) {
        states.push(znodes.add(&format!("/solr/collections/{collection}/state.json"), STATE_LEN));
    }

    let writes = states.iter().map(|state| set(state, STATE_LEN));
    let mut clients = vec![Script::at(FOLLOWER).start_clock().send(ONE_BY_ONE, writes)];
    for node in 0..scale.of(50) {
        let watches = states.iter().map(|state| exists(state, WATCH));
        let mut client = Script::at(node).send(AT_ONCE, watches).start_clock();
        for (events, state) in (1..).zip(&states) {
            client = client
                .then(Step::AwaitEvents(events))
                .send(ONE_BY_ONE, [get(state, WATCH)]);
        }
        clients.push(client);
    }
    Load::new("Solr, node down", Route::Link, clients)
}

/// Region servers claim the replication queues of one that has failed.
fn hbase_failover(znodes: &mut Znodes, scale: Scale) -> Load {
    const FAILED: &str = "rs9.example.com,16020,1767225600000";
    let mut clients = Vec::new();
    let mut undo = Vec::new();
    for peer in 0..scale.of(3) {
        let queue = format!("/hbase/replication/rs/{FAILED}/{peer}");
        let claimed = znodes.add(
            &format!("/hbase/replication/rs/rs{peer}.example.com/{peer}-{FAILED}"),
            0,
        );
        let logs = znodes.add_many(&format!("{queue}/{FAILED}."), scale.of(2_000), SHORT_LEN);
        let moved: Vec<_> = logs.iter().map(|log| log.replace(&queue, &claimed)).collect();

        let mut requests = vec![list(&queue, NO_WATCH, Exactly(logs.len()))];
        requests.extend(logs.iter().map(|log| get(log, NO_WATCH)));
        requests.push(move_all(&logs, &moved));
        clients.push(Script::at(peer).start_clock().send(ONE_BY_ONE, requests));
        undo.push(move_all(&moved, &logs));
    }
    Load::new("HBase, failover", Route::Loopback, clients).undone_by(undo)
}

fn move_all(from: &[String], to: &[String]) -> Request {
    let pairs = from.iter().zip(to);
    multi(pairs.flat_map(|(from, to)| [create(to, SHORT_LEN, PERSISTENT), delete(from)]))
}

/// A new controller loads all partitions, and elects leaders for those that its predecessor led.
fn kafka_failover(znodes: &mut Znodes, scale: Scale) -> Load {
    const IN_FLIGHT: usize = 10;
    const ASSIGNMENT_LEN: usize = 1_500;
    const STATE_LEN: usize = 80;
    let epoch = znodes.add("/kafka/controller_epoch", SHORT_LEN);
    let topics = znodes.add_many("/kafka/brokers/topics/topic", scale.of(100), ASSIGNMENT_LEN);
    let mut states = Vec::new();
    for topic in &topics {
        for partition in 0..scale.of(100) {
            states.push(znodes.add(&format!("{topic}/partitions/{partition}/state"), STATE_LEN));
        }
    }

    let leaderless = &states[..scale.of(300)];
    let updates = leaderless
        .iter()
        .map(|state| multi([check(&epoch), set(state, STATE_LEN)]));
    let controller = Script::at(FOLLOWER)
        .start_clock()
        .send(ONE_BY_ONE, [create("/kafka/controller", SHORT_LEN, EPHEMERAL)])
        .send(
            ONE_BY_ONE,
            [list("/kafka/brokers/topics", WATCH, Exactly(topics.len()))],
        )
        .send(IN_FLIGHT, topics.iter().map(|topic| get(topic, WATCH)))
        .send(IN_FLIGHT, states.iter().map(|state| get(state, NO_WATCH)))
        .send(IN_FLIGHT, updates);
    Load::new("Kafka, failover", Route::Loopback, vec![controller])
}

/// Lists wait between two writes, of which the first makes the parent wide enough to be listed in slices.
fn widened_by_own_pipeline(znodes: &mut Znodes, scale: Scale) -> Load {
    let items = znodes.add_many("/queue/item-", scale.of(1_023), 0);
    let mut requests = vec![create("/queue/last", 0, PERSISTENT)];
    requests.extend(vec![list("/queue", NO_WATCH, Exactly(items.len() + 1)); scale.of(200)]);
    requests.push(set("/queue", SHORT_LEN));

    let client = Script::at(FOLLOWER).start_clock().send(AT_ONCE, requests);
    Load::new("1,024th child", Route::Loopback, vec![client]).undone_by([delete("/queue/last")])
}

/// Lists wait between two writes, while another client's multi fills the parent.
///
/// A list that overtakes the multi is repeated, so each client receives all children exactly once.
fn widened_by_other_client(znodes: &mut Znodes, scale: Scale) -> Load {
    /// The multi usually reaches the leader within this time, but cannot be committed yet.
    const HEAD_START: Duration = Duration::from_millis(9);
    let parent = znodes.add("/batch", 0);
    let children: Vec<_> = (0..scale.of(15_000))
        .map(|number| format!("{parent}/{number}"))
        .collect();

    let fill = multi(children.iter().map(|child| create(child, 0, PERSISTENT)));
    let mut clients = vec![Script::at(LEADER).start_clock().send(ONE_BY_ONE, [fill])];
    for _ in 0..scale.of(30) {
        let requests = [
            set(&parent, SHORT_LEN),
            list(&parent, WATCH, NoneOr(children.len())),
            set(&parent, SHORT_LEN),
        ];
        let client = Script::at(LEADER)
            .start_clock()
            .then(Step::Pause(HEAD_START))
            .send(AT_ONCE, requests)
            .list_again_if_empty(&list(&parent, WATCH, Exactly(children.len())));
        clients.push(client);
    }
    let clear = multi(children.iter().map(|child| delete(child)));
    Load::new("15,000 children", Route::Loopback, clients).undone_by([clear])
}
