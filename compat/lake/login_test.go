package lake_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/text/human"
)

const plainLogin = `org.apache.kafka.common.security.plain.PlainLoginModule required ` +
	`username="%[1]s" password="%[1]s-password"`

// startWithLogin starts a node whose users have the password NAME-password. The terminal and the
// worker are administrators, and alice and bob have no rights. It returns the catalog's URI.
func startWithLogin(t *testing.T, w warehouse) (terminal, string) {
	t.Helper()
	testbed.Require(t)
	broker := testbed.FreeAddr(t)
	controller := testbed.FreeAddr(t)
	connect := testbed.FreeAddr(t)
	catalog := testbed.FreeAddr(t)
	admin := testbed.WriteProperties(t, map[string]string{
		"security.protocol": "SASL_PLAINTEXT",
		"sasl.mechanism":    "PLAIN",
		"sasl.jaas.config":  fmt.Sprintf(plainLogin, "admin") + ";",
	})
	users := fmt.Sprintf(plainLogin, "node")
	for _, name := range []string{"node", "admin", "alice", "bob"} {
		users += fmt.Sprintf(` user_%[1]s="%[1]s-password"`, name)
	}

	term := newTerminal(t, testbed.Ottla(t), broker, connect)
	term.env = append(term.env,
		"OTTLA_COMMAND_CONFIG="+admin,
		"AWS_ACCESS_KEY_ID="+w.access["s3.access-key-id"],
		"AWS_SECRET_ACCESS_KEY="+w.access["s3.secret-access-key"],
	)
	serve := "ottla serve"
	for _, property := range append([]string{
		"node.id=1",
		"controller.quorum.voters=1@" + controller,
		"listeners=SASL_PLAINTEXT://" + broker + ",CONTROLLER://" + controller,
		"listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name=SASL_PLAINTEXT",
		"sasl.enabled.mechanisms=PLAIN",
		"sasl.mechanism.inter.broker.protocol=PLAIN",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config=" + users + ";",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:node;User:admin;User:ANONYMOUS", // the controller's listener has no authentication
		"ottla.http.listener=" + testbed.FreeAddr(t),
		"ottla.services.enable=false",
		"ottla.connect.enable=true",
		"ottla.connect.listener=" + connect,
		"ottla.connect.config=" + admin,
	}, w.servedAt(catalog)...) {
		serve += " --set " + human.ShellWord(property)
	}
	term.serve(t, serve)
	return term, "http://" + catalog
}

func TestEnginesAuthenticate(t *testing.T) {
	w := s3Warehouse(t)
	term, uri := startWithLogin(t, w)
	table := func(name, credential string) testbed.IcebergTable {
		catalog := merged(w.access, map[string]string{"uri": uri})
		if credential != "" {
			catalog["credential"] = credential
		}
		return testbed.IcebergTable{Name: name, Catalog: catalog}
	}
	const alice = "alice:alice-password"
	const order = `{"id":1,"item":"tea"}`
	printed := term.run(t, `
		ottla topic create orders
		echo '`+order+`' | ottla produce orders
		ottla acl add --principal User:alice --operation read --topic orders
		ottla acl add --principal User:alice --operation all --topic iceberg.sales. --prefix
		ottla topic table orders --commit-interval 100ms`)

	expectSnippets(t, term, strings.NewReplacer(
		"USER", "alice",
		"PASSWORD", "alice-password",
		"'KEY'", "'"+w.access["s3.access-key-id"]+"'",
		"'SECRET'", "'"+w.access["s3.secret-access-key"]+"'",
	).Replace(printed), order)

	e := startEngines(t)
	e.expect(t, table("default.orders", alice), []string{order})
	for _, engine := range e.all() {
		t.Run(engine.Name, func(t *testing.T) {
			for _, denied := range []testbed.IcebergRequest{
				{Op: "read", IcebergTable: table("default.orders", "")},
				{Op: "read", IcebergTable: table("default.orders", "alice:wrong")},
				{Op: "read", IcebergTable: table("default.orders", "bob:bob-password")},
				{Op: "double", IcebergTable: table("default.orders", alice)},
				{Op: "drop", IcebergTable: table("default.orders", alice)},
				{Op: "create", IcebergTable: table("default.other", alice)},
			} {
				if _, err := engine.Try(denied); err == nil {
					t.Errorf("%s %s succeeded as %q", denied.Op, denied.Name, denied.Catalog["credential"])
				}
			}
			e.testLifeOfTable(t, engine, table("sales."+engine.Name, alice))
		})
	}
	e.expect(t, table("default.orders", alice), []string{order})
}

func (e engines) testLifeOfTable(t *testing.T, engine *testbed.IcebergEngine, table testbed.IcebergTable) {
	renamed := testbed.IcebergTable{Name: table.Name + "_renamed", Catalog: table.Catalog}
	for _, request := range []testbed.IcebergRequest{
		{Op: "create"},
		{Op: "append", Rows: []map[string]any{{"id": 1, "name": "a"}, {"id": 2, "name": "b"}}},
		{Op: "delete", Filter: &testbed.IcebergFilter{Column: "id", Op: "=", Value: 1}},
		{Op: "add-column", Column: "note"},
		{Op: "rename", To: renamed.Name},
	} {
		request.IcebergTable = table
		engine.Do(t, request)
	}
	e.expect(t, renamed, []string{`{"id":2,"name":"b","note":null}`})

	engine.Do(t, testbed.IcebergRequest{Op: "drop", IcebergTable: renamed})
	for _, dropped := range []testbed.IcebergTable{table, renamed} {
		if _, err := engine.Try(testbed.IcebergRequest{Op: "read", IcebergTable: dropped}); err == nil {
			t.Errorf("%s still exists", dropped.Name)
		}
	}
}
