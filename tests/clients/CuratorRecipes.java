import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicInteger;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.barriers.DistributedBarrier;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.framework.recipes.nodes.GroupMember;
import org.apache.curator.retry.RetryNTimes;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;
import org.apache.curator.x.discovery.UriSpec;

/**
 * Runs Curator recipe operations on request. Usage: CuratorRecipes host:port
 *
 * <p>Each line of standard input is a request of space-separated words, and produces one line of output. A lease or membership
 * that a request acquires is held until another request releases it, or until the input ends.
 */
public final class CuratorRecipes {
    /** Timeout in seconds, long enough that only a hang reaches it. */
    private static final long LIMIT = 60;

    /** Timeout in milliseconds for attempts that are expected to fail. */
    private static final long SOON = 300;

    private final CuratorFramework client;
    private final Map<String, AutoCloseable> held = new HashMap<>();
    private final Map<String, ServiceDiscovery<String>> discoveries = new HashMap<>();
    private DistributedDoubleBarrier doubleBarrier;

    private CuratorRecipes(CuratorFramework client) {
        this.client = client;
    }

    public static void main(String[] arguments) throws Exception {
        RetryNTimes retries = new RetryNTimes(100, 200);
        try (CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], 10_000, 10_000, retries);
                BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))) {
            client.start();
            CuratorRecipes recipes = new CuratorRecipes(client);
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                String[] words = line.split(" ");
                System.out.println(recipes.answer(words[0], Arrays.copyOfRange(words, 1, words.length)));
            }
            for (AutoCloseable one : recipes.held.values()) {
                one.close();
            }
            for (ServiceDiscovery<String> discovery : recipes.discoveries.values()) {
                discovery.close();
            }
        }
    }

    private Object answer(String request, String[] words) throws Exception {
        switch (request) {
            case "semaphore-take": {
                InterProcessSemaphoreV2 semaphore =
                        new InterProcessSemaphoreV2(client, words[0], Integer.parseInt(words[1]));
                Lease lease = semaphore.acquire(SOON, TimeUnit.MILLISECONDS);
                return lease != null && held.put("semaphore", lease) == null;
            }
            case "semaphore-release":
                held.remove("semaphore").close();
                return "released";
            case "barrier-close":
                new DistributedBarrier(client, words[0]).setBarrier();
                return "closed";
            case "barrier-open":
                new DistributedBarrier(client, words[0]).removeBarrier();
                return "open";
            case "barrier-wait":
                return new DistributedBarrier(client, words[0]).waitOnBarrier(SOON, TimeUnit.MILLISECONDS);
            case "double-enter":
                doubleBarrier = new DistributedDoubleBarrier(client, words[0], Integer.parseInt(words[1]));
                return doubleBarrier.enter(LIMIT, TimeUnit.SECONDS);
            case "double-leave":
                return doubleBarrier.leave(LIMIT, TimeUnit.SECONDS);
            case "counter-add":
                if (words[2].equals("int")) {
                    return new DistributedAtomicInteger(client, words[0], new RetryNTimes(10, 10))
                            .add(Integer.valueOf(words[1]))
                            .postValue();
                }
                return new DistributedAtomicLong(client, words[0], new RetryNTimes(10, 10))
                        .add(Long.valueOf(words[1]))
                        .postValue();
            case "latch": {
                LeaderLatch latch = new LeaderLatch(client, words[0], "curator");
                latch.start();
                held.put("latch", latch);
                // The latch creates its znode in the background, and later requests expect it to exist.
                long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(LIMIT);
                while (latch.getOurPath() == null) {
                    if (System.nanoTime() > deadline) throw new AssertionError("the latch created no znode");
                    Thread.sleep(10);
                }
                return latch.await(SOON, TimeUnit.MILLISECONDS);
            }
            case "latch-leads":
                return ((LeaderLatch) held.get("latch")).await(LIMIT, TimeUnit.SECONDS);
            case "latch-close":
                held.remove("latch").close();
                return "closed";
            case "group-join": {
                GroupMember member = new GroupMember(client, words[0], words[1], "here".getBytes(StandardCharsets.UTF_8));
                member.start();
                held.put(words[1], member);
                return "joined";
            }
            case "group-list":
                return String.join(" ", new TreeSet<>(client.getChildren().forPath(words[0])));
            case "service-register": {
                ServiceInstance<String> instance = ServiceInstance.<String>builder()
                        .name(words[1])
                        .id(words[2])
                        .address("10.0.0.1")
                        .port(Integer.parseInt(words[3]))
                        .uriSpec(new UriSpec("{scheme}://{address}:{port}"))
                        .build();
                discovery(words[0]).registerService(instance);
                return "registered";
            }
            case "service-list": {
                List<String> found = new ArrayList<>();
                for (ServiceInstance<String> instance : discovery(words[0]).queryForInstances(words[1])) {
                    found.add(instance.getId() + "=" + instance.buildUriSpec());
                }
                found.sort(null);
                return String.join(" ", found);
            }
            default:
                throw new IllegalArgumentException(request);
        }
    }

    private ServiceDiscovery<String> discovery(String base) throws Exception {
        ServiceDiscovery<String> known = discoveries.get(base);
        if (known == null) {
            known = ServiceDiscoveryBuilder.builder(String.class).client(client).basePath(base).build();
            known.start();
            discoveries.put(base, known);
        }
        return known;
    }
}
