import java.io.ByteArrayInputStream;
import java.util.Properties;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.imps.EnsembleTracker;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.server.quorum.flexible.QuorumMaj;

/**
 * Prints the servers that Curator takes from the member list. Usage: CuratorServers host:port
 *
 * <p>The line is empty if Curator keeps its connect string.
 */
public final class CuratorServers {
    private CuratorServers() {}

    public static void main(String[] arguments) throws Exception {
        try (CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], new RetryOneTime(0))) {
            client.start();
            client.blockUntilConnected();
            Properties list = new Properties();
            list.load(new ByteArrayInputStream(client.getConfig().forEnsemble()));
            System.out.println(EnsembleTracker.configToConnectionString(new QuorumMaj(list)));
        }
    }
}
