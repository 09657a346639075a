import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.catalog.CatalogTests;
import org.apache.iceberg.catalog.Namespace;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.rest.RESTCatalog;
import org.junit.jupiter.api.AfterEach;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs Iceberg's CatalogTests against the REST catalog that the system properties uri and warehouse
 * describe. It prints a line for each test: its status, its name and its error.
 */
public class CatalogSuite extends CatalogTests<RESTCatalog> {
    private final RESTCatalog catalog = initCatalog("suite", Map.of());

    public static void main(String[] args) {
        var request = LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClass(CatalogSuite.class));
        LauncherFactory.create().execute(request.build(), new TestExecutionListener() {
            @Override
            public void executionFinished(TestIdentifier test, TestExecutionResult result) {
                if (test.isTest() && test.getSource().orElseThrow() instanceof MethodSource method) {
                    String error = result.getThrowable().map(Throwable::toString).orElse("").replaceAll("\\s+", " ");
                    System.out.printf("%s %s %.500s%n", result.getStatus(), method.getMethodName(), error);
                }
            }
        });
        System.exit(0);
    }

    @Override
    protected RESTCatalog catalog() {
        return catalog;
    }

    @Override
    protected RESTCatalog initCatalog(String name, Map<String, String> additional) {
        // The tests of default and overriding table properties expect these.
        Map<String, String> properties = new HashMap<>(Map.of(
            "uri", System.getProperty("uri"),
            "table-default.default-key1", "catalog-default-key1",
            "table-default.default-key2", "catalog-default-key2",
            "table-default.override-key3", "catalog-default-key3",
            "table-override.override-key3", "catalog-override-key3",
            "table-override.override-key4", "catalog-override-key4"));
        properties.putAll(additional);
        Configuration hadoop = new Configuration();
        hadoop.set("fs.file.impl", "org.apache.hadoop.fs.RawLocalFileSystem");
        RESTCatalog client = new RESTCatalog();
        client.setConf(hadoop);
        client.initialize(name, properties);
        return client;
    }

    @AfterEach
    void dropEverything() throws IOException {
        catalog.listNamespaces().forEach(this::drop);
        catalog.close();
    }

    private void drop(Namespace namespace) {
        catalog.listNamespaces(namespace).forEach(this::drop);
        catalog.listTables(namespace).forEach(table -> catalog.dropTable(table, false));
        catalog.dropNamespace(namespace);
    }

    @Override
    protected String baseTableLocation(TableIdentifier table) {
        return System.getProperty("warehouse") + "/chosen/" + table.namespace() + "/" + table.name();
    }

    @Override
    protected boolean requiresNamespaceCreate() {
        return true;
    }

    @Override
    protected boolean supportsNestedNamespaces() {
        return true;
    }

    @Override
    protected boolean supportsServerSideRetry() {
        return true;
    }
}
