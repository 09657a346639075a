import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;

/**
 * Runs Flink SQL in this process, with one task slot. Each line of standard input is a name and
 * statements, separated by semicolons. It prints "finished NAME" when the last statement has ended.
 * The argument is a directory for checkpoints.
 */
public final class Queries {
    private Queries() {}

    public static void main(String[] args) throws Exception {
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            Configuration config = new Configuration();
            config.setString("parallelism.default", "1");
            config.setString("table.local-time-zone", "UTC");
            config.setString("pipeline.object-reuse", "true");
            config.setString("execution.checkpointing.interval", "10s");
            config.setString("execution.checkpointing.dir", "file://" + args[0]);
            config.setString("restart-strategy.type", "none");
            config.setString("rest.bind-address", "127.0.0.1");
            config.setString("rest.bind-port", "0");
            TableEnvironment tables = TableEnvironment.create(config);
            String[] parts = line.split(";");
            for (int i = 1; i < parts.length; i++) {
                tables.executeSql(parts[i]).await();
            }
            System.out.println("finished " + parts[0]);
        }
    }
}
