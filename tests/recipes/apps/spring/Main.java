import com.zaxxer.hikari.HikariDataSource;
import java.util.Scanner;
import java.util.concurrent.locks.LockSupport;
import org.springframework.core.NestedRuntimeException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

public class Main {
    static void work(JdbcTemplate jdbc, TransactionTemplate transaction, int times) {
        for (int i = 0; i < times; i++) {
            try {
                transaction.execute(status -> {
                    int n = jdbc.queryForObject("SELECT n FROM counter", Integer.class);
                    LockSupport.parkNanos(2_000_000);
                    return jdbc.update("UPDATE counter SET n = ?", n + 1);
                });
                System.out.println("ok");
            } catch (NestedRuntimeException error) {
                System.out.println("failed: " + error.getMessage());
            }
        }
    }

    public static void main(String[] arguments) {
        // PRINTED 1
        var jdbc = new JdbcTemplate(source);
        if (arguments[0].equals("migrate")) {
            jdbc.execute("CREATE TABLE counter(id INTEGER PRIMARY KEY, n INTEGER)");
            System.out.println("Spring " + org.springframework.core.SpringVersion.getVersion()
                + ", sqlite-jdbc " + org.sqlite.SQLiteJDBCLoader.getVersion());
            return;
        }
        var transaction = new TransactionTemplate(new DataSourceTransactionManager(source));
        jdbc.queryForObject("SELECT n FROM counter", Integer.class);
        System.out.println("ready");
        int times = new Scanner(System.in).nextInt();
        for (int i = 0; i < 4; i++) {
            new Thread(() -> work(jdbc, transaction, times)).start();
        }
    }
}
