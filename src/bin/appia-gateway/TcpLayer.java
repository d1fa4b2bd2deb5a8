import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketException;
import java.util.Hashtable;
import net.sf.appia.core.Channel;
import net.sf.appia.core.Session;
import net.sf.appia.protocols.tcpcomplete.SocketInfoContainer;
import net.sf.appia.protocols.tcpcomplete.TcpCompleteLayer;
import net.sf.appia.protocols.tcpcomplete.TcpCompleteSession;

/** TCP between gateways. Appia sets TCP_NODELAY only at the end that dials, so the other end would wait for delayed ACKs. */
public final class TcpLayer extends TcpCompleteLayer {
    @Override
    public Session createSession() {
        return new TcpCompleteSession(this) {
            @Override
            protected SocketInfoContainer addSocket(
                    Hashtable<InetSocketAddress, SocketInfoContainer> sockets, InetSocketAddress peer, Socket socket, Channel channel) {
                try {
                    socket.setTcpNoDelay(true);
                } catch (SocketException e) {
                    // The socket is broken, which Appia's reader reports.
                }
                return super.addSocket(sockets, peer, socket, channel);
            }
        };
    }
}
