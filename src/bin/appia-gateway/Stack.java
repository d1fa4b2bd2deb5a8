import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import net.sf.appia.jgcs.AppiaGroup;
import net.sf.appia.jgcs.AppiaProtocolFactory;
import net.sf.jgcs.DataSession;
import net.sf.jgcs.Message;
import net.sf.jgcs.Protocol;
import net.sf.jgcs.membership.BlockSession;
import net.sf.jgcs.membership.Membership;
import net.sf.jgcs.membership.MembershipListener;
import org.apache.log4j.BasicConfigurator;
import org.apache.log4j.Level;
import org.apache.log4j.Logger;

/** The one Appia group of all gateways, by jGCS. A session for each client would leak Appia's threads. */
final class Stack {
    private final DataSession data;
    private final BlockSession control;

    Stack(String address, String gossips) throws IOException {
        if (!Logger.getRootLogger().getAllAppenders().hasMoreElements()) {
            BasicConfigurator.configure();
            Logger.getRootLogger().setLevel(Level.ERROR);
        }
        // jGCS takes a configuration only as a file.
        Path file = Files.createTempFile("appia", ".xml");
        try (InputStream template = Stack.class.getResourceAsStream("stack.xml")) {
            Objects.requireNonNull(template, "stack.xml is not on the class path");
            String text = new String(template.readAllBytes(), UTF_8);
            Files.writeString(file, text.replace("@ADDRESS@", address).replace("@GOSSIPS@", gossips));
            AppiaGroup group = new AppiaGroup();
            group.setGroupName("postgres-r-gateways-" + Connection.VERSION);
            group.setManagementMBeanID("postgres-r");
            group.setConfigFileName(file.toString());
            Protocol protocol = new AppiaProtocolFactory().createProtocol();
            data = protocol.openDataSession(group);
            control = (BlockSession) protocol.openControlSession(group);
        } finally {
            Files.delete(file);
        }
    }

    void join(Groups groups) throws IOException {
        data.setExceptionListener(Gateway::fail);
        data.setMessageListener(message -> {
            groups.received(ByteBuffer.wrap(message.getPayload()));
            return null;
        });
        // Appia keeps what is sent from then on for the next view.
        control.setBlockListener(() -> unchecked(control::blockOk));
        control.setMembershipListener(new MembershipListener() {
            @Override
            public void onMembershipChange() {
                unchecked(() -> {
                    Membership view = control.getMembership();
                    List<String> gateways = view.getMembershipList().stream().map(Stack::name).toList();
                    System.out.println("gateways: " + gateways);
                    groups.install(gateways.get(view.getLocalRank()), gateways);
                });
            }

            @Override
            public void onExcluded() {
                Gateway.fail(new IOException("Appia has put this gateway out of the group"));
            }
        });
        control.join();
    }

    /** Sends to the other gateways, without waiting. */
    void multicast(byte[] payload) {
        unchecked(() -> {
            Message message = data.createMessage();
            message.setPayload(payload);
            data.multicast(message, null, null);
        });
    }

    private static String name(SocketAddress gateway) {
        InetSocketAddress address = (InetSocketAddress) gateway;
        return address.getAddress().getHostAddress() + ":" + address.getPort();
    }

    private interface Call {
        void run() throws IOException;
    }

    private static void unchecked(Call call) {
        try {
            call.run();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
