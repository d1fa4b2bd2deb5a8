import java.io.IOException;
import java.net.InetAddress;
import net.sf.appia.gossip.GossipServer;

/** Appia's gossip server, at a given address. Gateways find each other through it. */
public final class Gossip {
    private Gossip() {}

    public static void main(String[] args) throws IOException {
        if (args.length != 1 || !args[0].matches(Gateway.ADDRESS)) {
            System.err.println("usage: Gossip OWN_HOST:PORT");
            System.exit(2);
        }
        Thread.setDefaultUncaughtExceptionHandler((thread, cause) -> Gateway.fail(cause));
        String[] address = args[0].split(":");
        UdpLayer.host = InetAddress.getByName(address[0]);
        GossipServer.main(new String[] {"-solo", "-udp", UdpLayer.class.getName(), "-port", address[1]});
    }
}
