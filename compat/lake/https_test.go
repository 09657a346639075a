package lake_test

import (
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

func TestCatalogOverHTTPS(t *testing.T) {
	testbed.Require(t)
	broker := testbed.FreeAddr(t)
	connect := testbed.FreeAddr(t)
	uri := "https://" + testbed.FreeAddr(t)
	term := newTerminal(t, testbed.Ottla(t), broker, connect)
	term.run(t, "ottla tls init tls")
	authority := filepath.Join(term.dir, "tls", "ca.pem")
	term.env = append(term.env, "SSL_CERT_FILE="+authority, "REQUESTS_CA_BUNDLE="+authority)
	worker := testbed.WriteProperties(t, map[string]string{
		"listeners.https.ssl.keystore.type":     "PEM",
		"listeners.https.ssl.keystore.location": filepath.Join(term.dir, "tls", "node.pem"),
	})
	properties := append(localWarehouse(t).servedAt(uri),
		"ottla.connect.enable=true", "ottla.connect.listener="+connect, "ottla.connect.config="+worker)
	flags := strings.Join(testbed.NodeFlags(t, broker), " ")
	term.serve(t, "ottla serve "+flags+" --set "+strings.Join(properties, " --set "))

	const order = `{"id":1,"item":"tea"}`
	term.run(t, "ottla topic create orders; echo '"+order+"' | ottla produce orders")
	for _, options := range []string{"", "--table rest.orders --set iceberg.catalog.uri=" + uri} {
		printed := term.run(t, "ottla topic table orders --commit-interval 100ms "+options)
		if got := term.python(t, snippet(t, printed, "pyiceberg")); !strings.Contains(got, `"tea"`) {
			t.Errorf("the snippet for pyiceberg printed:\n%s", got)
		}
		query := "SET ca_cert_file = '" + authority + "';\n" + snippet(t, printed, "DuckDB")
		expectRead(t, testbed.StartDuckDB(t), testbed.IcebergRequest{Op: "sql", SQL: query}, []string{order})
	}
}
