import java.net.InetAddress;
import net.sf.appia.core.Event;
import net.sf.appia.core.Session;
import net.sf.appia.protocols.common.RegisterSocketEvent;
import net.sf.appia.protocols.udpsimple.UdpSimpleLayer;
import net.sf.appia.protocols.udpsimple.UdpSimpleSession;

/** UDP for gossip, at a given address. Appia would choose one itself, and prefers a public one. */
public final class UdpLayer extends UdpSimpleLayer {
    /** Static, because Appia creates this layer by its name and gives it no parameters. */
    static volatile InetAddress host;

    @Override
    public Session createSession() {
        return new UdpSimpleSession(this) {
            @Override
            public void handle(Event event) {
                if (event instanceof RegisterSocketEvent socket) {
                    socket.localHost = host;
                    super.handle(socket);
                    Gateway.checkBound(socket);
                } else {
                    super.handle(event);
                }
            }
        };
    }
}
