// The three kinds of client on one HikariCP pool. The argument is the pool's properties file.
import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;

public class Clients {
    public static void main(String[] arguments) {
        var configuration = new HikariConfig(arguments[0]);
        configuration.setUsername(System.getenv("PGUSER"));
        configuration.setPassword(System.getenv("PGPASSWORD"));
        configuration.setInitializationFailTimeout(-1);
        var pool = new HikariDataSource(configuration);
        for (String kind : new String[] {"busy", "waiting", "new"}) {
            new Thread(() -> run(pool, kind)).start();
        }
    }

    static void run(HikariDataSource pool, String kind) {
        while (true) {
            long pause = 50;
            try (var connection = pool.getConnection(); var statement = connection.createStatement()) {
                var row = statement.executeQuery("INSERT INTO beat DEFAULT VALUES RETURNING server");
                row.next();
                report(kind, row.getString(1));
                if (kind.equals("waiting")) statement.execute("SELECT pg_sleep(3600)");
                // The pool tests a connection that has been idle for this long.
                if (kind.equals("new")) pause = 1000;
            } catch (SQLException error) {
                report(kind, "error: " + error.getMessage().replace('\n', ' '));
            }
            java.util.concurrent.locks.LockSupport.parkNanos(pause * 1_000_000);
        }
    }

    static void report(String kind, String outcome) {
        System.out.println(kind + "|" + System.nanoTime() / 1e9 + "|" + outcome);
    }
}
