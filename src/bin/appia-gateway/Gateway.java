import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import net.sf.appia.protocols.common.RegisterSocketEvent;

/** Lets the servers of a machine use Appia. See README.md. */
public final class Gateway {
    private static final String PORT = "[0-9]{1,5}";
    static final String ADDRESS = "[\\w.-]+:" + PORT;

    private Gateway() {}

    public static void main(String[] args) throws IOException {
        if (args.length != 3
                || !args[0].matches(PORT)
                || !args[1].matches(ADDRESS)
                || !args[2].matches(ADDRESS + "(," + ADDRESS + ")*")) {
            System.err.println("usage: Gateway PORT OWN_HOST:PORT GOSSIP_HOST:PORT[,...]");
            System.exit(2);
        }
        Thread.setDefaultUncaughtExceptionHandler((thread, cause) -> fail(cause));
        UdpLayer.host = InetAddress.getByName(args[1].split(":")[0]);
        Stack stack = new Stack(args[1], args[2]);
        Groups groups = new Groups(stack);
        stack.join(groups);
        InetAddress loopback = InetAddress.getByName("127.0.0.1");
        try (ServerSocket listener = new ServerSocket(Integer.parseInt(args[0]), 0, loopback)) {
            System.out.println("listening at 127.0.0.1:" + listener.getLocalPort());
            while (true) {
                new Thread(new Connection(listener.accept(), groups)).start();
            }
        }
    }

    /** Appia would go on without a socket. */
    static void checkBound(RegisterSocketEvent socket) {
        if (socket.error) {
            fail(new IOException("could not listen: the address is in use or is not one of this machine"));
        }
    }

    /** Appia does not recover from the loss of a thread. Servers notice an exit, but not a gateway that hangs. */
    static void fail(Throwable cause) {
        cause.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
