import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;

/** The protocol with one client. One thread reads and one writes, so a slow client holds up no other. */
final class Connection implements Runnable {
    static final int VERSION = 1;
    /** "PGRA" */
    private static final int MAGIC = 0x50475241;

    // Types of frames.
    private static final byte JOIN = 1;
    private static final byte VIEW = 2;
    private static final byte MESSAGE = 3;

    private static final int GROUP_BYTES_MAX = 128;
    private static final int MESSAGE_BYTES_MAX = 64 << 10;
    private static final int UNSENT_BYTES_MAX = 64 << 20;
    private static final int JOIN_MS = 10_000;

    private final long id = new SecureRandom().nextLong();
    private final Socket socket;
    private final Groups groups;
    private final BlockingQueue<byte[]> unsent = new LinkedBlockingQueue<>();
    private final Semaphore room = new Semaphore(UNSENT_BYTES_MAX);
    /** Guarded by the lock of {@code groups}. */
    private List<Groups.Client> shown = List.of();

    Connection(Socket socket, Groups groups) {
        this.socket = socket;
        this.groups = groups;
    }

    @Override
    public void run() {
        try {
            socket.setTcpNoDelay(true);
            DataInputStream in = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
            serve(logIn(in), in);
        } catch (IOException e) {
            close(e);
        }
    }

    private Groups.Client logIn(DataInputStream in) throws IOException {
        socket.setSoTimeout(JOIN_MS);
        int magic = in.readInt();
        int version = in.readInt();
        socket.getOutputStream().write(ByteBuffer.allocate(2 * Integer.BYTES).putInt(MAGIC).putInt(VERSION).array());
        if (magic != MAGIC || version != VERSION) {
            throw new ProtocolException("it speaks another protocol or another version");
        }
        ByteBuffer join = read(in, JOIN, Integer.BYTES + 1, Integer.BYTES + GROUP_BYTES_MAX);
        socket.setSoTimeout(0);
        return new Groups.Client(id, join.getInt(), ISO_8859_1.decode(join).toString());
    }

    private void serve(Groups.Client client, DataInputStream in) throws IOException {
        Thread writer = new Thread(this::write);
        writer.start();
        groups.join(client, this);
        try {
            while (true) {
                groups.multicast(client, read(in, MESSAGE, 0, MESSAGE_BYTES_MAX));
            }
        } finally {
            groups.leave(client);
            writer.interrupt();
        }
    }

    private static ByteBuffer read(DataInputStream in, byte type, int bytesMin, int bytesMax) throws IOException {
        int bytes = in.readInt() - 1;
        if (bytes < bytesMin || bytes > bytesMax || in.readByte() != type) {
            throw new ProtocolException("it has sent a frame of a wrong size or type");
        }
        byte[] body = new byte[bytes];
        in.readFully(body);
        return ByteBuffer.wrap(body);
    }

    void show(List<Groups.Client> view) {
        if (!view.equals(shown)) {
            shown = view;
            ByteBuffer frame = frame(VIEW, Long.BYTES + view.size() * (Long.BYTES + Integer.BYTES)).putLong(id);
            view.forEach(client -> frame.putLong(client.id()).putInt(client.node()));
            queue(frame);
        }
    }

    void deliver(Groups.Client from, ByteBuffer data) {
        queue(frame(MESSAGE, Long.BYTES + data.remaining()).putLong(from.id()).put(data));
    }

    private static ByteBuffer frame(byte type, int bytes) {
        return ByteBuffer.allocate(Integer.BYTES + 1 + bytes).putInt(1 + bytes).put(type);
    }

    private void queue(ByteBuffer frame) {
        if (room.tryAcquire(frame.capacity())) {
            unsent.add(frame.array());
        } else {
            close(new IOException("it does not read"));
        }
    }

    private void write() {
        try {
            while (true) {
                byte[] frame = unsent.take();
                socket.getOutputStream().write(frame);
                room.release(frame.length);
            }
        } catch (IOException e) {
            close(e);
        } catch (InterruptedException e) {
            // The client has left.
        }
    }

    private void close(IOException cause) {
        if (!socket.isClosed() && !(cause instanceof EOFException)) {
            System.err.println("dropped the client at port " + socket.getPort() + ": " + cause.getMessage());
        }
        try {
            socket.close();
        } catch (IOException e) {
            // The descriptor is released anyway.
        }
    }
}
