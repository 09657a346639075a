package host

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/file"
	"ottla.dev/ottla/connect/schemaconvert"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// servingNode is a secured node that offers all services.
type servingNode struct {
	guardedNode
	embedded
	root *kgo.Client // of a super user
}

func startServingNode(t *testing.T, setup string) *servingNode {
	n := &servingNode{guardedNode: startGuardedNode(t, securities()[setup])}
	options, err := clientOptions(merged(n.client, Properties{"bootstrap.servers": n.Addr("L0")}))
	noError(t, err)
	n.root, err = kgo.NewClient(append(options, kgo.AllowAutoTopicCreation())...)
	noError(t, err)
	t.Cleanup(n.root.Close)
	return n
}

func (n *servingNode) offer(more Properties) {
	host := n.host
	host.Metrics = metric.New()
	var err error
	host.Settings, _, err = host.Settings.With(merged(more, Properties{
		"ottla.services.enable": "true",
		"ottla.sql.state.dir":   n.t.TempDir(),
	}))
	noError(n.t, err)
	table := Program{Registry: rest.NodeRegistry, Plugins: func() connect.Plugins {
		return convert.Plugins().With(file.Plugins()).With(schemaconvert.Plugins()).With(probePlugins())
	}}.table()
	for i := range table {
		table[i].listener.address = "127.0.0.1:0"
	}
	running, err := embed(n.t.Context(), host, table)
	noError(n.t, err)
	n.t.Cleanup(func() { running.Close(context.Background()) })
	n.embedded = running.(embedded)
	if len(n.missing) > 0 {
		n.t.Fatalf("services are off: %+v", n.missing)
	}
}

// probePlugins has a source whose validation reports what the worker lets it reach.
func probePlugins() connect.Plugins {
	reach := func(ctx context.Context, env connect.Env) error {
		if env.Config.String("reach") == "catalog" {
			_, err := env.Host.(interface {
				IcebergCatalog(ctx context.Context) (iceberg.Catalog, error)
			}).IcebergCatalog(ctx)
			return err
		}
		options, err := env.Host.KafkaOptions(env.Config.WithPrefix("client."))
		if err != nil {
			return err
		}
		cl, err := kgo.NewClient(options...)
		if err != nil {
			return err
		}
		defer cl.Close()
		return cl.Ping(ctx)
	}
	return connect.Plugins{Connectors: []connect.Connector{{
		Class:  "Probe",
		Config: connect.ConfigDef{{Name: "reach"}, {Name: "client.*"}},
		Source: func(ctx context.Context, env connect.Env, _ connect.SourceTask) error { return reach(ctx, env) },
		Validate: func(ctx context.Context, env connect.Env) []connect.Problem {
			if err := reach(ctx, env); err != nil {
				return []connect.Problem{{Property: "reach", Message: "unreachable: " + err.Error()}}
			}
			return nil
		},
	}}}
}

func (n *servingNode) user(name, password string) visitor {
	v := n.visitor("127.0.0.1", "")
	v.user = name
	v.password = password
	return v
}

func readersACLs(resources *kadm.ACLBuilder) *kadm.ACLBuilder {
	return resources.Allow("User:reader").AllowHosts("*").Operations(kadm.OpAll).
		ResourcePatternType(kadm.ACLPatternLiteral)
}

// grant gives the user reader all operations on resources.
func (n *servingNode) grant(resources ...*kadm.ACLBuilder) {
	for _, on := range resources {
		before := len(slices.Collect(n.Image().ACLs()))
		_, err := kadm.NewClient(n.root).CreateACLs(n.t.Context(), readersACLs(on))
		noError(n.t, err)
		wait.Until(n.t, "the ACL", func() bool { return len(slices.Collect(n.Image().ACLs())) > before })
	}
}

func (n *servingNode) produce(records ...*kgo.Record) {
	noError(n.t, n.root.ProduceSync(n.t.Context(), records...).FirstErr())
}

// send returns the status code and the body of a response, separated by a space.
func (v visitor) send(method, url string, body any) string {
	text, err := json.Marshal(body)
	noError(v.t, err)
	req, err := http.NewRequestWithContext(v.t.Context(), method, url, bytes.NewReader(text))
	noError(v.t, err)
	req.Header.Set("Content-Type", "application/json")
	if v.user != "" {
		req.SetBasicAuth(v.user, v.password)
	}
	resp, err := v.client.Do(req)
	noError(v.t, err)
	defer resp.Body.Close()
	text, err = io.ReadAll(resp.Body)
	noError(v.t, err)
	return fmt.Sprint(resp.StatusCode, " ", string(text))
}

func (v visitor) gets(want, method, url string, body any) {
	v.t.Helper()
	if got := v.send(method, url, body); !strings.HasPrefix(got, want[:3]) || !strings.Contains(got, want[3:]) {
		v.t.Fatalf("%s %s: got %s, want %s", method, url, got, want)
	}
}

func (n *servingNode) connector(name string) string {
	return n.find("connect").URL() + "/connectors/" + name
}

func (n *servingNode) awaitStatus(by visitor, name, text string) {
	n.t.Helper()
	wait.For(n.t, "the status of "+name, func() error {
		if got := by.send(http.MethodGet, n.connector(name)+"/status", nil); !strings.Contains(got, text) {
			return fmt.Errorf("%s lacks %q", got, text)
		}
		return nil
	})
}

// export returns the config of a sink that copies a topic to a file with the connector's name.
func (n *servingNode) export(name, topic string) Properties {
	return Properties{
		"name":            name,
		"connector.class": "FileStreamSink",
		"topics":          topic,
		"file":            filepath.Join(n.find("connect").files, name),
		"key.converter":   "StringConverter",
		"value.converter": "StringConverter",
	}
}

func (n *servingNode) exported(name string) string {
	text, _ := os.ReadFile(filepath.Join(n.find("connect").files, name))
	return string(text)
}

func (n *servingNode) awaitExport(name, text string) {
	n.t.Helper()
	wait.Until(n.t, "the export of "+text, func() bool { return strings.Contains(n.exported(name), text) })
}

func (n *servingNode) withAvro(config Properties) Properties {
	return merged(config, Properties{
		"value.converter":                     "AvroConverter",
		"value.converter.schema.registry.url": n.find("registry").URL(),
	})
}

// checkRegistryIsReached reads an Avro topic with a connector and with SQL, neither of which has a password for it.
func (n *servingNode) checkRegistryIsReached() {
	admin := n.user("service", "s")
	schema := `{"type":"record","name":"R","fields":[{"name":"n","type":"int"}]}`
	versions := n.find("registry").URL() + "/subjects/t-value/versions"
	admin.gets("200", http.MethodPost, versions, Properties{"schema": schema})
	n.produce(&kgo.Record{Topic: "t", Value: []byte{0, 0, 0, 0, 1, 14}})
	admin.gets("201", http.MethodPut, n.connector("avro")+"/config", n.withAvro(n.export("avro", "t")))
	n.awaitExport("avro", "7")

	conn, err := logInSQL(n.t, n.find("sql").postgres.server.Addr().String(), "service", "s", "require")
	noError(n.t, err)
	awaitRead(n.t, conn, "")
}

func TestServicesNeedNoCredentialsFile(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	n.visitor("127.0.0.1", "").walk(rejects, sitesOf(n.servers[:3])...)
	checkSQL(t, rejects, n.servers[3:], nil)
	n.checkRegistryIsReached()

	admin := n.user("service", "s")
	reader := n.user("reader", "r")
	namespaces := n.find(catalogName).URL() + "/v1/namespaces"
	reader.gets("403", http.MethodPost, namespaces, map[string][]string{"namespace": {"db"}})
	admin.gets("200", http.MethodPost, namespaces, map[string][]string{"namespace": {"db"}})
	reader.gets("403", http.MethodPost, n.find("registry").URL()+"/subjects/u-value/versions", nil)
	reader.gets("403", http.MethodPut, n.connector("avro")+"/config", n.export("avro", "t"))

	// The console calls the worker without its listener, and must still name the user.
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: n.clientTLS("")}
	b := consoletest.Open(t, strings.TrimSuffix(n.embedded.console.url, "/"), transport)
	b.Get("/login")
	b.Post("/login", "user", "service", "password", "s", "next", "/topics")
	admin.gets("204", http.MethodPut, n.connector("avro")+"/stop", nil)
	b.Await("/connectors/avro/offsets", `{"kafka_offset":1}`)
}

func TestServicesWithCredentialsReachTheRegistry(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	credentials := testbed.WriteProperties(t, n.client)
	n.offer(Properties{"ottla.connect.config": credentials, "ottla.sql.config": credentials})
	n.checkRegistryIsReached()
	if users := slices.Collect(n.Image().ScramUsers()); len(users) > 0 {
		t.Errorf("a worker with credentials has created the user %s", users[0].Name)
	}
}

func TestAServiceWithCredentialsKeepsTheNodesCertificate(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(Properties{
		"ottla.connect.config":   testbed.WriteProperties(t, n.client),
		"ottla.connect.listener": "https://" + testbed.FreeAddr(t),
	})
	connectors := n.find("connect").URL() + "/connectors"
	if !strings.HasPrefix(connectors, "https:") {
		t.Fatalf("the worker is at %s", connectors)
	}
	n.user("service", "s").gets("200", http.MethodGet, connectors, nil)
	n.visitor("127.0.0.1", "").gets("401", http.MethodGet, connectors, nil)
}

func TestConnectorHasTheRightsOfItsOwner(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	admin := n.user("service", "s")
	reader := n.user("reader", "r")
	n.grant(kadm.NewACLs().Clusters(), kadm.NewACLs().Groups("*"), kadm.NewACLs().Topics("open"))
	n.produce(&kgo.Record{Topic: "open", Value: []byte("news")}, &kgo.Record{Topic: "secret", Value: []byte("pay")})
	reader.gets("201", http.MethodPut, n.connector("open")+"/config", n.export("open", "open"))
	reader.gets("201", http.MethodPut, n.connector("secret")+"/config", n.export("secret", "secret"))
	n.awaitExport("open", "news")
	n.awaitStatus(reader, "secret", "TOPIC_AUTHORIZATION_FAILED")
	if got := n.exported("secret"); got != "" {
		t.Errorf("the connector has read %q", got)
	}
	admin.gets("200", http.MethodPut, n.connector("secret")+"/config", n.export("secret", "secret"))
	n.awaitExport("secret", "pay")

	// A client that names brokers or credentials gets nothing from the node, not even for the node's own address.
	probe := func(want string, more Properties) {
		t.Helper()
		config := merged(Properties{"connector.class": "Probe"}, more)
		reader.gets(want, http.MethodPut, n.connector("probe")+"/config", config)
	}
	probe("400 unreachable", Properties{"client.bootstrap.servers": n.host.InterBrokerAddress()})
	probe("400 also needs bootstrap.servers", Properties{"client.security.protocol": "PLAINTEXT"})
	probe("400 also needs bootstrap.servers", Properties{"admin.override.security.protocol": "PLAINTEXT"})
	probe("201", nil)

	// The catalog has no ACLs for a connector, so its owner must still be an administrator.
	probe("200", Properties{"reach": "catalog"})
	_, err := kadm.NewClient(n.root).DeleteACLs(t.Context(), readersACLs(kadm.NewACLs().Clusters()))
	noError(t, err)
	wait.Until(t, "the removal of the ACL", func() bool { return len(slices.Collect(n.Image().ACLs())) == 2 })
	admin.gets("202", http.MethodPost, n.connector("probe")+"/restart?includeTasks=true", nil)
	n.awaitStatus(admin, "probe", "User:reader is not authorized")
}

// lastRecord returns the last record with a key in the config topic, without its position.
func (n *servingNode) lastRecord(key string) (last *kgo.Record) {
	_, err := statetopic.Read(n.t.Context(), n.root, "connect-configs", wait.Limit, func(r *kgo.Record) {
		if string(r.Key) == key {
			last = &kgo.Record{Topic: "connect-configs", Key: []byte(key), Value: bytes.Clone(r.Value)}
			for _, h := range r.Headers {
				own := kgo.RecordHeader{Key: strings.Clone(h.Key), Value: bytes.Clone(h.Value)}
				last.Headers = append(last.Headers, own)
			}
		}
	})
	noError(n.t, err)
	return last
}

func TestConnectorWithoutAValidOwnerDoesNotRun(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	admin := n.user("service", "s")
	n.produce(&kgo.Record{Topic: "open", Value: []byte("news")}, &kgo.Record{Topic: "secret", Value: []byte("pay")})
	for _, name := range []string{"config", "tasks"} {
		admin.gets("201", http.MethodPut, n.connector(name)+"/config", n.export(name, "open"))
		n.awaitExport(name, "news")
	}
	changed := func(key string) *kgo.Record {
		r := n.lastRecord(key)
		r.Value = bytes.Replace(r.Value, []byte(`"open"`), []byte(`"secret"`), 1)
		return r
	}
	old, err := json.Marshal(map[string]any{"properties": n.export("old", "secret")})
	noError(t, err)
	n.produce(
		changed("connector-config"),
		changed("task-tasks-0"),
		n.lastRecord("commit-tasks"),
		&kgo.Record{Topic: "connect-configs", Key: []byte("connector-old"), Value: old},
	)
	for _, name := range []string{"config", "tasks", "old"} {
		n.awaitStatus(admin, name, "has no valid owner")
		if strings.Contains(n.exported(name), "pay") {
			t.Errorf("connector %s has run", name)
		}
	}
	admin.gets("409", http.MethodPatch, n.connector("old")+"/config", Properties{"tasks.max": "1"})
	admin.gets("409", http.MethodGet, n.connector("old")+"/offsets", nil)

	admin.gets("200", http.MethodPut, n.connector("old")+"/config", n.export("old", "secret"))
	n.awaitExport("old", "pay")

	// Another worker verifies what this one has signed, and replaces the changed task configs.
	noError(t, n.embedded.Close(t.Context()))
	n.offer(nil)
	n.produce(&kgo.Record{Topic: "open", Value: []byte("more")})
	n.awaitExport("tasks", "more")
}

func TestSignatureNeedsAKeyOfTheCluster(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	owners := &nodeOwners{node: n.host}
	content := []byte("config")
	ann := httpauth.Actor{
		Principal: model.Principal{Type: model.UserPrincipal, Name: "CN=Ann Lee"},
		Address:   netip.MustParseAddr("192.0.2.1"),
	}
	signature, err := owners.Sign(t.Context(), ann, content)
	noError(t, err)
	if got, err := owners.Verify(signature, content); got != ann || err != nil {
		t.Fatalf("got %v, %v", got, err)
	}

	user := kadm.UpsertSCRAM{User: "ann", Mechanism: ownerKeyMechanism, Iterations: ownerKeyIterations, Password: "a"}
	_, err = kadm.NewClient(n.root).AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user})
	noError(t, err)
	wait.Until(t, "the user", func() bool { return len(slices.Collect(n.Image().ScramUsers())) == 2 })
	annsKey, _ := n.Image().ScramUser("ann", int8(ownerKeyMechanism))
	const root = "192.0.2.1 User:node"
	for name, invalid := range map[string]string{
		"another principal": strings.Replace(signature, "CN=Ann Lee", "node", 1),
		"another address":   strings.Replace(signature, "192.0.2.1", "192.0.2.2", 1),
		"a lost key":        strings.Replace(signature, apply.OwnerKeyPrefix, apply.OwnerKeyPrefix+"x", 1),
		"a user's own key":  "ann " + ownerMAC(annsKey, root, content) + " " + root,
		"no fields":         "x",
	} {
		if got, err := owners.Verify(invalid, content); err == nil {
			t.Errorf("a signature with %s is valid for %v", name, got)
		}
	}
}

func TestServicesWithoutFilesKnowCallersByCertificate(t *testing.T) {
	for _, setup := range []string{"SSL required", "SSL requested with ACLs"} {
		t.Run(setup, func(t *testing.T) {
			n := startServingNode(t, setup)
			n.offer(nil)
			n.visitor("127.0.0.1", "").walk(rejects, sitesOf(n.servers[:3])...)
			n.produce(&kgo.Record{Topic: "t", Value: []byte("news")})
			admin := n.visitor("127.0.0.1", "service")
			admin.gets("201", http.MethodPut, n.connector("c")+"/config", n.export("c", "t"))
			n.awaitExport("c", "news")
			if got := string(n.lastRecord("connector-c").Headers[0].Value); !strings.HasSuffix(got, " User:service") {
				t.Errorf("the signature is %q", got)
			}
		})
	}
}

func TestServicesWithoutFilesUseTLSWithoutAuthentication(t *testing.T) {
	n := startServingNode(t, "SSL")
	n.offer(nil)
	n.visitor("127.0.0.1", "").gets("200", http.MethodGet, n.find("registry").URL()+"/config", nil)
}

func TestConverterHasOnlyItsPrincipalsRightsInTheRegistry(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	respond := func(code int) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) })
	}
	const (
		local  = http.StatusOK
		remote = http.StatusAccepted
	)
	registry := &localRegistry{node: n.host, urls: []string{"http://127.0.0.1:1"}, handler: respond(local)}
	writesMine := &httpauth.Sender{Rights: func(context.Context, []string) (httpauth.Rights, error) {
		return httpauth.Rights{Topics: map[string]int32{"mine": 1 << kadm.OpWrite}}, nil
	}}
	transport := registry.route()(InProcess{respond(remote)}, writesMine) // nothing is dialed
	cases := map[string]int{
		"http://127.0.0.1:1/subjects/mine-value/versions":     local,
		"http://localhost:1/subjects/mine-value/versions":     local,
		"http://127.0.0.1:1/subjects/other-value/versions":    http.StatusForbidden,
		"http://u:p@127.0.0.1:1/subjects/mine-value/versions": remote,
		"http://127.0.0.1:2/subjects/mine-value/versions":     remote,
		"http://127.0.0.2:1/subjects/mine-value/versions":     remote,
	}
	for _, address := range slices.Sorted(maps.Keys(cases)) {
		u, err := url.Parse(address)
		noError(t, err)
		resp, err := (&http.Client{Transport: transport}).Do(&http.Request{Method: http.MethodPost, URL: u})
		noError(t, err)
		noError(t, resp.Body.Close())
		if resp.StatusCode != cases[address] {
			t.Errorf("%s: got %d, want %d", address, resp.StatusCode, cases[address])
		}
	}
}
