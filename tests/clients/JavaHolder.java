import java.util.Scanner;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/**
 * Holds an ephemeral znode. Usage: JavaHolder host:port znode
 *
 * <p>For each line of its input, waits for a connection, and prints whether its session owns the znode.
 */
public final class JavaHolder {
    private static final int TIMEOUT_MS = 120_000;

    private JavaHolder() {}

    public static void main(String[] arguments) throws Exception {
        String path = arguments[1];
        ZooKeeper client = new ZooKeeper(arguments[0], TIMEOUT_MS, event -> {});
        exists(client, "/");
        client.create(path, new byte[0], ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);

        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            input.nextLine();
            Stat stat = exists(client, path);
            boolean isOwned = stat != null && stat.getEphemeralOwner() == client.getSessionId();
            System.out.println(isOwned ? "owned" : "lost");
        }
        client.close();
    }

    /** Waits for a connection, and returns the stat of the znode, or null. */
    private static Stat exists(ZooKeeper client, String path) throws Exception {
        while (true) {
            try {
                return client.exists(path, false);
            } catch (KeeperException.ConnectionLossException lost) {
                // The client reconnects by itself.
            }
        }
    }
}
