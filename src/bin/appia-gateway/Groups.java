import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/**
 * The clients of all gateways, and their groups.
 *
 * <p>A gateway multicasts the list of its clients when that changes, and in each view. With FIFO order the others know
 * a client before its messages. No method waits.
 */
final class Groups {
    // Types of messages between gateways.
    private static final byte CLIENTS = 1;
    private static final byte MESSAGE = 2;

    record Client(long id, int node, String group) {}

    private final Stack stack;
    private final Map<Client, Connection> local = new LinkedHashMap<>();
    /** Has an entry for each gateway of the view. That of this one stays empty. */
    private final Map<String, List<Client>> remote = new HashMap<>();
    private String me = "";

    Groups(Stack stack) {
        this.stack = stack;
    }

    synchronized void install(String own, List<String> gateways) {
        me = own;
        remote.keySet().retainAll(gateways);
        gateways.forEach(gateway -> remote.putIfAbsent(gateway, List.of()));
        announce();
    }

    synchronized void join(Client client, Connection connection) {
        local.put(client, connection);
        announce();
    }

    synchronized void leave(Client client) {
        local.remove(client);
        announce();
    }

    synchronized void multicast(Client from, ByteBuffer data) {
        ByteBuffer out = ByteBuffer.allocate(1 + Long.BYTES + data.remaining());
        stack.multicast(out.put(MESSAGE).putLong(from.id()).put(data.duplicate()).array());
        deliver(from, data);
    }

    /** Handles a message of another gateway. */
    synchronized void received(ByteBuffer in) {
        if (in.get() == MESSAGE) {
            long id = in.getLong();
            clients().filter(client -> client.id() == id).findAny().ifPresent(from -> deliver(from, in));
            return;
        }
        String gateway = getText(in);
        List<Client> clients = new ArrayList<>();
        while (in.hasRemaining()) {
            clients.add(new Client(in.getLong(), in.getInt(), getText(in)));
        }
        remote.replace(gateway, clients);
        showViews();
    }

    private Stream<Client> clients() {
        return Stream.concat(local.keySet().stream(), remote.values().stream().flatMap(List::stream));
    }

    private void deliver(Client from, ByteBuffer data) {
        local.forEach((to, connection) -> {
            if (to.id() != from.id() && to.group().equals(from.group())) {
                connection.deliver(from, data.duplicate());
            }
        });
    }

    private void announce() {
        int bytes = local.keySet().stream().mapToInt(c -> Long.BYTES + Integer.BYTES + size(c.group())).sum();
        ByteBuffer out = ByteBuffer.allocate(1 + size(me) + bytes);
        putText(out.put(CLIENTS), me);
        local.keySet().forEach(client -> putText(out.putLong(client.id()).putInt(client.node()), client.group()));
        stack.multicast(out.array());
        showViews();
    }

    private void showViews() {
        local.forEach((to, connection) -> connection.show(clients().filter(c -> c.group().equals(to.group())).toList()));
    }

    private static int size(String text) {
        return Short.BYTES + text.length();
    }

    private static void putText(ByteBuffer out, String text) {
        out.putShort((short) text.length()).put(text.getBytes(ISO_8859_1));
    }

    private static String getText(ByteBuffer in) {
        byte[] text = new byte[in.getShort()];
        in.get(text);
        return new String(text, ISO_8859_1);
    }
}
