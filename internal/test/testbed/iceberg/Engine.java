import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.BaseTable;
import org.apache.iceberg.CatalogUtil;
import org.apache.iceberg.FileScanTask;
import org.apache.iceberg.Schema;
import org.apache.iceberg.StaticTableOperations;
import org.apache.iceberg.Table;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.expressions.Expression;
import org.apache.iceberg.io.ResolvingFileIO;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.apache.iceberg.types.Types;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

/** Runs the tests' requests in Iceberg's Java library. iceberg.go in the parent directory describes them. */
public final class Engine {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final Configuration hadoop = new Configuration();
    private final Map<Map<String, String>, RESTCatalog> catalogs = new HashMap<>();

    public static void main(String[] args) throws IOException {
        Engine engine = new Engine();
        // The default file system would leave a checksum file next to each file.
        engine.hadoop.set("fs.file.impl", "org.apache.hadoop.fs.RawLocalFileSystem");

        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (OutputStream responses = new FileOutputStream("/dev/fd/3")) {
            for (String line = requests.readLine(); line != null; line = requests.readLine()) {
                responses.write(JSON.writeValueAsBytes(engine.respond(JSON.readTree(line))));
                responses.write('\n');
            }
        }
        System.exit(0);
    }

    private Map<String, Object> respond(JsonNode request) {
        try {
            return Map.of("rows", run(request));
        } catch (Exception | AssertionError | LinkageError e) {
            StringWriter trace = new StringWriter();
            e.printStackTrace(new PrintWriter(trace));
            return Map.of("error", String.join("\n", trace.toString().lines().limit(12).toList()));
        }
    }

    private List<?> run(JsonNode request) throws Exception {
        switch (request.get("op").asText()) {
            case "serve" -> serve(strings(request.path("catalog")), strings(request.path("properties")));
            case "create" -> create(request);
            case "rename" -> catalog(request).renameTable(name(request), TableIdentifier.parse(request.get("to").asText()));
            case "drop" -> catalog(request).dropTable(name(request), false);
            default -> {
                return runOnTable(load(request), request);
            }
        }
        return List.of();
    }

    private static List<?> runOnTable(Table table, JsonNode request) throws IOException {
        Expression filter = Values.filter(table.schema(), request.get("filter"));
        return switch (request.get("op").asText()) {
            case "read" -> read(table, filter).stream().map(row -> Values.json(table.schema().asStruct(), row)).toList();
            case "describe" -> List.of(describe(table));
            case "audit" -> List.of(new Audit(table).run());
            case "files" -> List.copyOf(Audit.reachableFiles(table));
            case "plan" -> plan(table, filter);
            default -> {
                change(table, request, filter);
                yield List.of();
            }
        };
    }

    private static void change(Table table, JsonNode request, Expression filter) throws IOException {
        String op = request.get("op").asText();
        Changes changes = new Changes(table);
        switch (op) {
            case "append" -> changes.append(Values.records(table.schema(), request.get("rows")));
            case "double" -> changes.append(read(table, filter));
            case "delete" -> changes.deletePositions(filter);
            case "delete-equal" -> changes.deleteEqual(request.get("filter").get("value").asLong());
            case "rewrite" -> changes.rewrite();
            case "expire" -> table.expireSnapshots().expireOlderThan(Long.MAX_VALUE).retainLast(1).commit();
            case "add-column" -> table.updateSchema().addColumn(request.get("column").asText(), Types.StringType.get()).commit();
            default -> throw new IllegalArgumentException("unknown operation " + op);
        }
    }

    static List<Record> read(Table table, Expression filter) throws IOException {
        List<Record> rows = new ArrayList<>();
        try (var scan = IcebergGenerics.read(table).where(filter).build()) {
            scan.forEach(rows::add);
        }
        return rows;
    }

    private static List<String> plan(Table table, Expression filter) throws IOException {
        List<String> files = new ArrayList<>();
        try (var tasks = table.newScan().filter(filter).planFiles()) {
            for (FileScanTask task : tasks) {
                files.add(task.file().location());
            }
        }
        return files;
    }

    private static Map<String, Object> describe(Table table) {
        return Map.of(
            "columns", table.schema().columns().stream().map(Values::describe).toList(),
            "identifiers", table.schema().identifierFieldNames().stream().sorted().toList(),
            "partitions", table.spec().fields().stream().map(field -> field.name() + " " + field.transform()).toList(),
            "location", table.location(),
            "properties", table.properties());
    }

    private void create(JsonNode request) {
        RESTCatalog catalog = catalog(request);
        TableIdentifier name = name(request);
        if (!catalog.namespaceExists(name.namespace())) {
            catalog.createNamespace(name.namespace());
        }
        Schema schema = new Schema(
            Types.NestedField.required(1, "id", Types.LongType.get()),
            Types.NestedField.optional(2, "name", Types.StringType.get()));
        catalog.buildTable(name, schema).withProperties(strings(request.path("properties"))).create();
    }

    private Table load(JsonNode request) {
        Map<String, String> properties = strings(request.path("catalog"));
        if (properties.containsKey("uri")) {
            return catalog(request).loadTable(name(request));
        }
        var io = CatalogUtil.loadFileIO(ResolvingFileIO.class.getName(), properties, hadoop);
        return new BaseTable(new StaticTableOperations(request.get("table").asText(), io), "static");
    }

    private RESTCatalog catalog(JsonNode request) {
        return catalogs.computeIfAbsent(strings(request.path("catalog")), properties -> {
            RESTCatalog catalog = new RESTCatalog();
            catalog.setConf(hadoop);
            catalog.initialize("lake", properties);
            return catalog;
        });
    }

    private void serve(Map<String, String> properties, Map<String, String> options) throws Exception {
        properties.put("uri", "jdbc:sqlite:" + options.get("database"));
        properties.put("io-impl", ResolvingFileIO.class.getName());
        properties.put("jdbc.schema-version", "V1");
        properties.put("clients", "1"); // SQLite has one writer
        JdbcCatalog backend = new JdbcCatalog();
        backend.setConf(hadoop);
        backend.initialize("backend", properties);

        ServletContextHandler handler = new ServletContextHandler(ServletContextHandler.NO_SESSIONS);
        handler.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(backend))), "/*");
        URI address = URI.create("http://" + options.get("address"));
        Server server = new Server(new InetSocketAddress(address.getHost(), address.getPort()));
        server.setHandler(handler);
        server.start();
    }

    private static TableIdentifier name(JsonNode request) {
        return TableIdentifier.parse(request.get("table").asText());
    }

    private static Map<String, String> strings(JsonNode object) {
        Map<String, String> strings = new HashMap<>();
        object.properties().forEach(entry -> strings.put(entry.getKey(), entry.getValue().asText()));
        return strings;
    }
}
