import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.ChildData;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryNTimes;
import org.apache.curator.utils.ZKPaths;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/**
 * Checks that Curator notices nothing of an election or a move. Usage: CuratorKept host:port znode
 *
 * <p>tests/suite/clients/kept_clients/libraries.rs describes the rounds of requests, the input and the output. The
 * rounds use Curator's session directly, so that no retry hides an error. In addition, a LeaderLatch must keep its
 * leader, and a CuratorCache and a persistent recursive watch must follow everything below the znode's parent, which
 * starts empty.
 * The first state change or wrong result ends the program with exit code 1.
 */
public final class CuratorKept {
    private static final int TIMEOUT_MS = 120_000;
    /** The time limit for a condition. Only a hang reaches it. */
    private static final long LIMIT_S = 100;
    /** Rounds in flight. */
    private static final int WINDOW = 3;

    private CuratorKept() {}

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        String home = arguments[1];
        String root = parent(home);
        CuratorFramework client = connect(arguments[0]);
        ZooKeeper zk = client.getZookeeperClient().getZooKeeper();
        EventHistory history = new EventHistory(root);
        zk.addWatch(root, history, AddWatchMode.PERSISTENT_RECURSIVE);
        CuratorCache cache = startCache(client, root);
        Load load = new Load(zk, home);
        LeaderLatch leader = startLatch(client, home + "/latch", true);
        waitUntil("leadership", leader::hasLeadership);
        LeaderLatch contender = startLatch(client, home + "/latch", false);
        waitUntil("the contender", () -> contender.getParticipants().size() == 2);

        load.start();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String marker = input.readLine(); marker != null; marker = input.readLine()) {
            sync(zk);
            expect(marker + " exists after a sync", zk.exists(marker, false) != null, true);
            int goal = load.completed + 2 * WINDOW;
            waitUntil("new rounds", () -> load.completed >= goal);
            expect("leadership", List.of(leader.hasLeadership(), contender.hasLeadership()), List.of(true, false));
            System.out.println("ok");
        }
        load.finish();

        sync(zk);
        Map<String, ChildData> tree = new TreeMap<>();
        readTree(zk, root, tree);
        history.check(tree);
        // The cache may still be reading the znodes of the last events.
        waitUntil("a cache that equals the tree", () -> holdsTree(cache, tree));
        System.out.println("checked " + load.completed + " rounds and " + history.count + " events");
        // An orderly close would take the leadership from the latch.
        Runtime.getRuntime().halt(0);
    }

    private static CuratorFramework connect(String address) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.builder()
                .connectString(address)
                .ensembleTracker(false)
                .authorization("digest", "kept:secret".getBytes(StandardCharsets.UTF_8))
                .sessionTimeoutMs(TIMEOUT_MS)
                .connectionTimeoutMs(TIMEOUT_MS)
                .retryPolicy(new RetryNTimes(0, 0))
                .build();
        AtomicInteger changes = new AtomicInteger();
        client.getConnectionStateListenable().addListener((source, state) -> {
            expect("the connection state", state, ConnectionState.CONNECTED);
            expect("state changes", changes.incrementAndGet(), 1);
        });
        client.getUnhandledErrorListenable().addListener((message, error) -> fail(error));
        client.start();
        client.blockUntilConnected();
        return client;
    }

    private static CuratorCache startCache(CuratorFramework client, String root) throws Exception {
        CuratorCache cache = CuratorCache.builder(client, root).withExceptionHandler(CuratorKept::fail).build();
        CountDownLatch loaded = new CountDownLatch(1);
        cache.listenable().addListener(CuratorCacheListener.builder().forInitialized(loaded::countDown).build());
        cache.start();
        loaded.await();
        return cache;
    }

    private static LeaderLatch startLatch(CuratorFramework client, String path, boolean shouldLead) throws Exception {
        LeaderLatch latch = new LeaderLatch(client, path);
        latch.addListener(new LeaderLatchListener() {
            @Override
            public void isLeader() {
                expect("the latch that leads is the first one", shouldLead, true);
            }

            @Override
            public void notLeader() {
                fail(new AssertionError("the latch lost its leadership"));
            }
        });
        latch.start();
        return latch;
    }

    /** Syncs, and waits for the callback. It runs after the watchers of all earlier events. */
    private static void sync(ZooKeeper zk) throws Exception {
        CountDownLatch done = new CountDownLatch(1);
        zk.sync("/", (code, path, context) -> {
            expect("sync", Code.get(code), Code.OK);
            done.countDown();
        }, null);
        done.await();
    }

    private static void readTree(ZooKeeper zk, String path, Map<String, ChildData> tree) throws Exception {
        Stat stat = new Stat();
        tree.put(path, new ChildData(path, stat, zk.getData(path, false, stat)));
        for (String child : zk.getChildren(path, false)) {
            readTree(zk, path + "/" + child, tree);
        }
    }

    /** Compares paths, values and mzxids. A cache does not renew the rest of a Stat when children change. */
    private static boolean holdsTree(CuratorCache cache, Map<String, ChildData> tree) {
        return cache.size() == tree.size() && cache.stream().allMatch(cached -> {
            ChildData real = tree.get(cached.getPath());
            return real != null
                    && real.getStat().getMzxid() == cached.getStat().getMzxid()
                    && Objects.deepEquals(real.getData(), cached.getData());
        });
    }

    private static String parent(String path) {
        return ZKPaths.getPathAndNode(path).getPath();
    }

    private static void waitUntil(String what, Callable<Boolean> condition) throws Exception {
        long begin = System.nanoTime();
        while (!condition.call()) {
            if (System.nanoTime() - begin > TimeUnit.SECONDS.toNanos(LIMIT_S)) {
                fail(new AssertionError("timed out waiting for " + what));
            }
            Thread.sleep(10);
        }
    }

    private static void expect(String what, Object found, Object expected) {
        if (!Objects.deepEquals(found, expected)) {
            fail(new AssertionError(what + ": found " + found + ", expected " + expected));
        }
    }

    /** Ends the program from any thread. The libraries would only log an exception that a callback throws. */
    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    /** Derives each znode's version and cversion from the events. A lost or repeated event makes one of them wrong. */
    private static final class EventHistory implements Watcher {
        private final Map<String, Stat> znodes = new HashMap<>();
        private long zxid;
        private int count;

        EventHistory(String root) {
            znodes.put(root, new Stat());
        }

        @Override
        public synchronized void process(WatchedEvent event) {
            expect("the state in an event", event.getState(), Event.KeeperState.SyncConnected);
            // No transaction here changes more than one znode.
            expect(event + " follows zxid " + zxid, event.getZxid() > zxid, true);
            zxid = event.getZxid();
            count++;
            String path = event.getPath();
            Stat znode = znodes.get(path);
            expect("the znode exists before " + event, znode != null, event.getType() != EventType.NodeCreated);
            if (event.getType() == EventType.NodeDataChanged) {
                znode.setVersion(znode.getVersion() + 1);
                return;
            }
            Stat parent = znodes.get(parent(path));
            expect("the parent exists before " + event, parent != null, true);
            parent.setCversion(parent.getCversion() + 1);
            if (event.getType() == EventType.NodeCreated) {
                znodes.put(path, new Stat());
            } else {
                expect("the event type", event.getType(), EventType.NodeDeleted);
                znodes.remove(path);
            }
        }

        synchronized void check(Map<String, ChildData> tree) {
            expect("znodes according to the events", znodes.keySet(), tree.keySet());
            tree.forEach((path, real) -> {
                expect("data events of " + path, znodes.get(path).getVersion(), real.getStat().getVersion());
                expect("child events of " + path, znodes.get(path).getCversion(), real.getStat().getCversion());
            });
        }
    }

    /** Keeps WINDOW rounds in flight. Callbacks and watchers run on one thread, in the order of their arrival. */
    private static final class Load extends Thread {
        private final ZooKeeper zk;
        private final String counter;
        private final String items;
        private final Semaphore freeRounds = new Semaphore(WINDOW);
        private volatile boolean isOver;
        private volatile int completed;
        private int events;
        private Stat written;

        Load(ZooKeeper zk, String home) throws Exception {
            this.zk = zk;
            counter = home + "/counter";
            items = home + "/items";
            for (String path : List.of(home, counter, items)) {
                zk.create(path, new byte[0], Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT);
            }
        }

        @Override
        public void run() {
            for (int n = 0; !isOver; n++) {
                freeRounds.acquireUninterruptibly();
                sendCounterRequests(n);
                sendItemRequests(n);
            }
            freeRounds.acquireUninterruptibly(WINDOW);
        }

        void finish() throws Exception {
            isOver = true;
            join();
            expect("final version", zk.exists(counter, false).getVersion(), completed);
            expect("items created and deleted", zk.exists(items, false).getCversion(), 2 * completed);
        }

        private void sendCounterRequests(int n) {
            byte[] value = Integer.toString(n).getBytes(StandardCharsets.UTF_8);
            Watcher watcher = event -> {
                expect("the type of " + event, event.getType(), EventType.NodeDataChanged);
                expect("earlier events", events++, n);
            };
            zk.getData(counter, watcher, (code, path, context, data, stat) -> {
                expect("get before the set", Code.get(code), Code.OK);
                expect("version before the set", stat.getVersion(), n);
            }, null);
            zk.setData(counter, new byte[0], n + 1, (code, path, context, stat) -> {
                expect("early set", Code.get(code), Code.BADVERSION);
                expect("events before the set", events, n);
            }, null);
            zk.setData(counter, value, n, (code, path, context, stat) -> {
                expect("set", Code.get(code), Code.OK);
                expect("version after the set", stat.getVersion(), n + 1);
                expect("events after the set", events, n + 1);
                written = stat;
            }, null);
            zk.getData(counter, false, (code, path, context, data, stat) -> {
                expect("get after the set", Code.get(code), Code.OK);
                expect("value after the set", data, value);
                expect("Stat after the set", stat, written);
            }, null);
        }

        private void sendItemRequests(int n) {
            String prefix = items + "/item-";
            String item = String.format("%s%010d", prefix, n);
            byte[] empty = new byte[0];
            CreateMode sequential = CreateMode.PERSISTENT_SEQUENTIAL;
            zk.create(prefix, empty, Ids.OPEN_ACL_UNSAFE, sequential, (code, path, context, name) -> {
                expect("sequential create", Code.get(code), Code.OK);
                expect("created item", name, item);
            }, null);
            zk.create(item, empty, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT,
                    (code, path, context, name) -> expect("second create", Code.get(code), Code.NODEEXISTS), null);
            zk.multi(List.of(Op.check(counter, n + 1), Op.delete(item, 0)),
                    (code, path, context, results) -> expect("multi", Code.get(code), Code.OK), null);
            zk.delete(item, -1, (code, path, context) -> expect("second delete", Code.get(code), Code.NONODE), null);
            zk.sync(counter, (code, path, context) -> {
                expect("sync", Code.get(code), Code.OK);
                completed = n + 1;
                freeRounds.release();
            }, null);
        }
    }
}
