import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.io.File;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicIntegerArray;

/** Requests through pools, for tests/build/pools.sh, which explains the arguments and the output. */
public class Pools {
    enum Outcome { DONE, FAILED, CUT, DOUBT }

    static final int THREADS = 2;

    static HikariDataSource pool(String url, long lifetimeMs) {
        HikariConfig config = new HikariConfig();
        config.setJdbcUrl(url);
        config.setUsername("postgres");
        config.setAutoCommit(false);
        config.setMaximumPoolSize(THREADS);
        HikariDataSource pool = new HikariDataSource(config);
        if (lifetimeMs > 0) {
            // Only a running pool takes less than 30 s.
            pool.getHikariConfigMXBean().setMaxLifetime(lifetimeMs);
            pool.getHikariPoolMXBean().softEvictConnections();
        }
        return pool;
    }

    static Outcome request(String name, HikariDataSource pool) throws InterruptedException {
        Outcome outcome = Outcome.FAILED;
        try (Connection session = pool.getConnection(); Statement statement = session.createStatement()) {
            statement.execute("SELECT 1");
            outcome = Outcome.CUT;
            Thread.sleep(30);
            statement.execute("INSERT INTO requests VALUES ('" + name + "')");
            outcome = Outcome.DOUBT;
            session.commit();
            outcome = Outcome.DONE;
        } catch (SQLException error) {
            System.err.println(name + " " + outcome + " " + error);
        }
        return outcome;
    }

    public static void main(String[] arguments) throws InterruptedException {
        File stop = new File(arguments[0]);
        Map<String, String> routes = Map.of(
            "balancer", "127.0.0.1/app",
            "hosts", arguments[2] + "/app?targetServerType=primary&loadBalanceHosts=true&hostRecheckSeconds=1");
        Map<String, Long> lifetimes = Map.of("manual", 1000 * Long.parseLong(arguments[1]), "default", 0L);
        Map<String, AtomicIntegerArray> tallies = new LinkedHashMap<>();
        List<Thread> threads = new ArrayList<>();
        routes.forEach((route, url) -> lifetimes.forEach((settings, lifetime) -> {
            String name = "HikariCP/" + route + "/" + settings;
            HikariDataSource pool = pool("jdbc:postgresql://" + url, lifetime);
            AtomicIntegerArray counts = new AtomicIntegerArray(Outcome.values().length);
            tallies.put(name, counts);
            for (int i = 0; i < THREADS; i++) {
                threads.add(new Thread(() -> {
                    try {
                        while (!stop.exists()) {
                            counts.incrementAndGet(request(name, pool).ordinal());
                            Thread.sleep(100);
                        }
                    } catch (InterruptedException error) {
                        throw new IllegalStateException(error);
                    }
                }));
            }
        }));
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
        tallies.forEach((name, counts) -> System.out.println(name + " " + counts.toString().replaceAll("[\\[\\],]", "")));
    }
}
