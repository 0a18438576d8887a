import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.nio.file.StandardOpenOption;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/**
 * Acquires a lock repeatedly, and writes "in" and "out" to a file each time. Usage: CuratorTurns host:port path file turns
 */
public final class CuratorTurns {
    private CuratorTurns() {}

    public static void main(String[] arguments) throws Exception {
        Path file = Paths.get(arguments[2]);
        try (CuratorFramework client =
                CuratorFrameworkFactory.newClient(arguments[0], 10_000, 10_000, new RetryNTimes(5, 200))) {
            client.start();
            InterProcessMutex lock = new InterProcessMutex(client, arguments[1]);
            for (int turn = 0; turn < Integer.parseInt(arguments[3]); turn++) {
                lock.acquire();
                try {
                    write(file, "in\n");
                    Thread.sleep(5);
                    write(file, "out\n");
                } finally {
                    lock.release();
                }
            }
        }
    }

    private static void write(Path file, String line) throws Exception {
        Files.write(file, line.getBytes(StandardCharsets.UTF_8), StandardOpenOption.APPEND);
    }
}
