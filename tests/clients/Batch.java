// Inserts a batch of rows through JDBC, and prints the round trips that it has cost its member.
//
// Batch PORT ROWS

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

final class Batch {
    private Batch() {}

    public static void main(String[] arguments) throws SQLException {
        String url = "jdbc:postgresql://127.0.0.1:" + arguments[0] + "/app?user=postgres";
        try (Connection connection = DriverManager.getConnection(url);
                PreparedStatement insert =
                        connection.prepareStatement("INSERT INTO batched (n) VALUES (?)");
                Statement query = connection.createStatement()) {
            connection.setAutoCommit(false);
            for (int n = 0; n < Integer.parseInt(arguments[1]); n++) {
                insert.setInt(1, n);
                insert.addBatch();
            }
            insert.executeBatch();
            connection.commit();
            try (ResultSet trips =
                    query.executeQuery(
                            "SELECT sum(session_round_trips) FROM pg_stat_replication_round_trips")) {
                trips.next();
                System.out.println(trips.getLong(1));
            }
        }
    }
}
