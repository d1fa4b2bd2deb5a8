import net.sf.appia.core.Event;
import net.sf.appia.core.Session;
import net.sf.appia.jgcs.protocols.top.JGCSGroupEvent;
import net.sf.appia.jgcs.protocols.top.TOPLayer;
import net.sf.appia.jgcs.protocols.top.TOPSession;
import net.sf.appia.protocols.common.RegisterSocketEvent;

/** The layer of jGCS, with workarounds for Appia 4.1.2. */
public final class TopLayer extends TOPLayer {
    @Override
    public Session createSession() {
        return new TOPSession(this) {
            @Override
            public void handle(Event event) {
                if (event instanceof JGCSGroupEvent message) {
                    // What arrives during a view change is delivered after it, with the sender's old rank. That may
                    // be out of range then. Messages name their senders themselves.
                    message.orig = 0;
                } else if (event instanceof RegisterSocketEvent socket) {
                    Gateway.checkBound(socket);
                }
                super.handle(event);
            }
        };
    }
}
