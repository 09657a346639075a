package pipeline_test

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// namedWithin is how soon health must name a fault.
const namedWithin = 30 * time.Second

// The list of what should run comes from the cluster, so a new kind of part fails this test until it has a fault here.
func TestHealthNamesEachPartThatBreaks(t *testing.T) {
	c := startSecured(t)
	c.addWork()
	c.awaitClean()

	faults := partFaults()
	var entries []string
	kinds := map[condition.PartKind]bool{}
	for _, p := range c.parts() {
		kinds[p.Kind] = true
		if entry := string(p.Kind) + " " + p.Name; !slices.Contains(entries, entry) {
			entries = append(entries, entry)
		}
	}
	for _, kind := range condition.PartKinds() {
		// A standby needs a second cluster. The tests of internal/standby break that part.
		// The authorizer is listed only while it has a problem, which the tests of internal/node cause.
		if !kinds[kind] && kind != condition.Standby && kind != condition.Authorizer {
			t.Errorf("the cluster has no %s", kind)
		}
	}
	for entry := range faults {
		if !slices.Contains(entries, entry) {
			t.Errorf("the cluster does not list %s", entry)
		}
	}

	for _, entry := range entries {
		if !t.Run(entry, func(t *testing.T) { c.in(t).breakAndRepair(entry, faults[entry]) }) {
			c.awaitClean() // or else the other faults would prove nothing
		}
	}
}

// A partFault breaks one part.
type partFault struct {
	inject func(*secured) (repair func())
	// names matches the line of `ottla cluster health`. By default, that is the entry with the cause.
	names, cause string
}

func (c *secured) breakAndRepair(entry string, f partFault) {
	if f.inject == nil {
		c.Fatal("partFaults has no way to break this part")
	}
	if f.names == "" {
		f.names = regexp.QuoteMeta(entry) + ": .*" + f.cause
	}
	repair := f.inject(c)
	broken := time.Now()
	isNamed := func() error { return c.matches(c.health(), "^(bad|warn)\t.*"+f.names) }
	if err := wait.Every(c.Context(), time.Second, namedWithin, isNamed); err != nil {
		c.Error(err)
	} else {
		c.Logf("named after %v", time.Since(broken).Round(time.Second))
	}
	repair()
	c.awaitClean()
}

const (
	tableName = "default.lines"
	tableSink = "iceberg-" + tableName
)

func partFaults() map[string]partFault {
	const denied = "AUTHORIZATION_FAILED"
	faults := map[string]partFault{
		"listener CLIENTS":    {inject: leak(func(m member) string { return m.Addr }), cause: "connections"},
		"listener INTERNAL":   {inject: leak(func(m member) string { return m.internal }), cause: "connections"},
		"listener CONTROLLER": {inject: leak(func(m member) string { return m.Controller }), cause: "connections"},
		"listener http":       {inject: leakHTTP(func(m member) string { return m.http }), cause: "connections"},
		"listener connect":    {inject: leakHTTP(func(m member) string { return m.connect }), cause: "connections"},
		"listener registry":   {inject: leakHTTP(func(m member) string { return m.registry }), cause: "connections"},
		"listener iceberg":    {inject: leakHTTP(func(m member) string { return m.iceberg }), cause: "connections"},
		"listener rest":       {inject: leakHTTP(func(m member) string { return m.rest }), cause: "connections"},
		"listener postgres":   {inject: (*secured).leakSession, cause: "connections"},

		"certificate CN=ca": {inject: (*secured).ageCA, cause: "expires at"},

		"login INTERNAL": {
			inject: misconfigure("super.users=User:admin;User:CN=n1;User:CN=n2;User:CN=n3"),
			cause:  "ClusterAction",
		},
		"login CONTROLLER": {inject: (*secured).distrustController, cause: "certificate"},

		"coordinator group":       {inject: loseTopic("__consumer_offsets"), names: "the group coordinator is"},
		"coordinator transaction": {inject: loseTopic("__transaction_state"), names: "the transaction coordinator is"},
		"coordinator share": {
			inject: misconfigure("share.coordinator.state.topic.replication.factor=4"),
			names:  "the share coordinator is unavailable",
		},

		"service registry": {inject: (*secured).loseSchemas, cause: "_schemas"},
		"service iceberg":  {inject: deny("connect", "all", "--topic", "__ottla_iceberg"), cause: denied},
		"service connect":  {inject: deny("connect", "read", "--group", "connect-cluster"), cause: "group"},
		"service sql":      {inject: deny("sql", "read", "--topic", "_ottla_sql"), cause: "_ottla_sql"},
		"service rest":     {inject: misconfigure("ottla.rest.config=missing.properties"), cause: "missing.properties"},
		"service console": {
			inject: misconfigure("ottla.console.oidc.issuer=https://127.0.0.1"),
			cause:  "requires OAUTHBEARER",
		},

		"view tally":         {inject: deny("sql", "read", "--topic", "lines"), cause: denied},
		"table " + tableName: {inject: (*secured).hideTable, cause: "lake/default/lines"},
		"backup_schedule backups": {
			inject: func(c *secured) func() { return c.replaceWithFile(c.path("backups")) },
			names:  "scheduled backups are failing",
		},
	}
	for i := range nodeCount {
		faults[fmt.Sprint("certificate CN=n", i+1)] = partFault{inject: ageCertificate(i), cause: "expires at"}
	}
	for _, name := range []string{"importer", tableSink} {
		faults["connector "+name] = partFault{inject: restartWithoutSettings(name), cause: "settings"}
		faults["task "+name+"-0"] = partFault{inject: restartWithoutSettings(name, "--task", "0"), cause: "settings"}
	}
	return faults
}

// leak opens idle connections to a listener of the last node, until it is near its limit.
func leak(address func(member) string) func(*secured) func() {
	return func(c *secured) func() { return c.hold(address(c.last()), maxConnections*9/10, "") }
}

// leakHTTP fills an HTTP listener of the last node. That keeps an idle connection only after its first request.
func leakHTTP(address func(member) string) func(*secured) func() {
	const request = "OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n"
	return func(c *secured) func() { return c.hold(address(c.last()), listener.MaxConnections, request) }
}

// hold opens n connections, and sends a request on each.
func (c *secured) hold(address string, n int, request string) (release func()) {
	var conns []net.Conn
	for range n {
		conn, err := net.Dial("tcp", address)
		c.check(err)
		conns = append(conns, conn)
		_, err = conn.Write([]byte(request))
		c.check(err)
	}
	return func() {
		for _, conn := range conns {
			conn.Close()
		}
	}
}

// leakSession takes the only session of the last node's PostgreSQL listener.
func (c *secured) leakSession() (repair func()) {
	conn, err := pgx.Connect(c.Context(), "postgres://admin:"+testbed.Password+"@"+c.last().postgres+"/ottla")
	c.check(err)
	return func() { c.check(conn.Close(c.Context())) }
}

func ageCertificate(node int) func(*secured) func() {
	return func(c *secured) func() {
		c.issue(c.members[node], time.Now().Add(-lifetime*19/20))
		return func() { c.issue(c.members[node], time.Now()) }
	}
}

// ageCA replaces the CA in the truststore by a certificate with the same key that expires soon.
func (c *secured) ageCA() (repair func()) {
	text, err := c.ca.KeyPEM()
	c.check(err)
	block, _ := pem.Decode(text)
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	c.check(err)
	old := *c.ca.Certificate
	old.NotBefore = time.Now().Add(-lifetime * 19 / 20)
	old.NotAfter = old.NotBefore.Add(lifetime)
	der, err := x509.CreateCertificate(rand.Reader, &old, &old, old.PublicKey, key)
	c.check(err)
	c.replace("tls/ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	return func() { c.replace("tls/ca.pem", c.ca.CertificatePEM()) }
}

// loseTopic moves all replicas of a topic to the last node, and stops that.
func loseTopic(topic string) func(*secured) func() {
	return func(c *secured) func() {
		c.ottla("cluster", "reassign", topic, "--to", "3", "--execute")
		testbed.Stop(c.T, c.last().Process)
		return func() {
			c.start(c.last())
			c.awaitClean()
			c.ottla("cluster", "reassign", topic, "--to", "3,1,2", "--execute")
		}
	}
}

// misconfigure restarts the last node with another property.
func misconfigure(property string) func(*secured) func() {
	return func(c *secured) func() {
		restart := func(flags ...string) {
			testbed.Stop(c.T, c.last().Process)
			c.start(c.last(), flags...)
		}
		restart("--set", property)
		return func() { restart() }
	}
}

// deny takes a resource from the principal of a service.
func deny(user, operation string, resource ...string) func(*secured) func() {
	return func(c *secured) func() {
		acl := append([]string{"--principal", "User:" + user, "--operation", operation, "--deny"}, resource...)
		c.ottla(append([]string{"acl", "add"}, acl...)...)
		return func() { c.ottla(append([]string{"acl", "remove"}, acl...)...) }
	}
}

func (c *secured) loseSchemas() (repair func()) {
	c.ottla("topic", "delete", "_schemas")
	return func() {
		c.poll("the schemas are restored", func() error { return c.registry().Try("POST", "/restore", nil, nil) })
	}
}

// restartWithoutSettings restarts a connector or task while a file that its config refers to is missing.
func restartWithoutSettings(connector string, flags ...string) func(*secured) func() {
	return func(c *secured) func() {
		restart := append([]string{"connect", "restart", connector}, flags...)
		c.check(os.Rename(c.path(settingsFile), c.path("away")))
		c.ottla(restart...)
		return func() {
			c.check(os.Rename(c.path("away"), c.path(settingsFile)))
			c.ottla(restart...)
		}
	}
}

func (c *secured) hideTable() (repair func()) {
	dirs, err := filepath.Glob(c.path("files/lake/default/lines*"))
	if err != nil || len(dirs) != 1 {
		c.Fatalf("the table's directories are %q (%v)", dirs, err)
	}
	repair = c.replaceWithFile(dirs[0])
	c.produce("lines", `{"who":"bob"}`)
	return repair
}

// replaceWithFile makes a directory unusable, also for root.
func (c *secured) replaceWithFile(dir string) (repair func()) {
	away := c.path("away")
	c.check(os.Rename(dir, away))
	c.poll("a file has the directory's name", func() error { // a writer may create the directory again
		c.check(os.RemoveAll(dir))
		return os.WriteFile(dir, nil, 0o600)
	})
	return func() {
		c.poll("the directory is back", func() error {
			c.check(os.RemoveAll(dir))
			return os.Rename(away, dir)
		})
	}
}

const (
	nodeCount      = 3
	maxConnections = 1000 // of each listener
	lifetime       = 100 * 24 * time.Hour
	settingsFile   = "files/settings"
)

// secured is a cluster with TLS, passwords, ACLs and every service in each node. Each service has a principal.
type secured struct {
	*operator
	owner   *testing.T // of the processes
	ca      *cert.CA
	members []member
}

type member struct {
	*process.Node
	internal, http, connect, registry, iceberg, postgres, rest string
}

func (c *secured) last() member { return c.members[nodeCount-1] }

// in returns the cluster for a subtest.
func (c *secured) in(t *testing.T) *secured {
	o := *c.operator
	o.T = t
	sub := *c
	sub.operator = &o
	return &sub
}

func plainLogin(user string) string {
	return fmt.Sprintf(`org.apache.kafka.common.security.plain.PlainLoginModule required username=%q password=%q`,
		user, testbed.Password)
}

// credentials writes the file of a client, and returns its path.
func (c *secured) credentials(user, prefix string, more ...string) string {
	for _, line := range []string{
		"security.protocol=SASL_SSL", "sasl.mechanism=PLAIN", "sasl.jaas.config=" + plainLogin(user) + ";",
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + c.path("tls/clients-ca.pem"),
	} {
		more = append(more, prefix+line)
	}
	return c.write(user+".properties", more...)
}

func startSecured(t *testing.T) *secured {
	c := &secured{operator: newOperator(t), owner: t}
	var err error
	c.ca, err = cert.NewCA("ca", time.Now(), 10*lifetime)
	c.check(err)
	c.write("tls/ca.pem", string(c.ca.CertificatePEM()))
	c.write("tls/clients-ca.pem", string(c.ca.CertificatePEM()))
	c.write(settingsFile, "log=true")
	c.check(os.Mkdir(c.path("backups"), 0o755))

	nodes := testbed.NewCluster(t, nodeCount)
	shared := slices.Concat(c.securityProperties(), c.serviceProperties(), []string{
		"default.replication.factor=3", "min.insync.replicas=2", "leader.imbalance.check.interval.seconds=1",
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
		"group.initial.rebalance.delay.ms=0",
		"ottla.tier.url=file://" + c.path("backups"), "ottla.backup.interval.ms=5000", "ottla.backup.omit=warehouse",
		"ottla.backup.key=the key of this test's backups", "remote.log.storage.system.enable=true",
	})
	for _, n := range nodes {
		m := member{Node: n}
		for _, address := range []*string{
			&m.internal, &m.http, &m.connect, &m.registry, &m.iceberg, &m.postgres, &m.rest,
		} {
			*address = testbed.FreeAddr(t)
		}
		c.members = append(c.members, m)
		c.check(n.Configure(append(nodes.Membership(n, shared...),
			"listeners=CLIENTS://"+m.Addr+",INTERNAL://"+m.internal+",CONTROLLER://"+m.Controller,
			"ssl.keystore.location="+c.issue(m, time.Now()),
			"ottla.http.listener="+m.http,
			"ottla.connect.listener="+m.connect,
			"ottla.registry.listener="+m.registry,
			"ottla.iceberg.listener="+m.iceberg,
			"ottla.sql.listener="+m.postgres,
			"ottla.rest.listener="+m.rest,
			"ottla.sql.state.dir="+filepath.Join(n.Dir, "sql"),
		)...))
		c.start(m)
	}
	c.env = []string{
		"OTTLA_BOOTSTRAP_SERVER=" + strings.Join(nodes.Addrs(), ","),
		"OTTLA_COMMAND_CONFIG=" + c.credentials("admin", ""),
		"OTTLA_CONNECT_URL=http://admin:" + testbed.Password + "@" + c.members[0].connect,
		"OTTLA_REGISTRY_URL=" + c.registry().URL,
	}
	for _, n := range nodes {
		awaitReady(t, n.Process)
	}
	for _, user := range []string{"connect", "registry", "sql"} {
		for _, resource := range []string{"--topic", "--group", "--transactional-id"} {
			c.ottla("acl", "add", "--principal", "User:"+user, "--operation", "all", resource, "*")
		}
	}
	return c
}

func (c *secured) securityProperties() []string {
	users := plainLogin("node")
	for _, name := range []string{"node", "admin", "connect", "registry", "sql"} {
		users += fmt.Sprintf(" user_%s=%q", name, testbed.Password)
	}
	lines := []string{
		"listener.security.protocol.map=CLIENTS:SASL_SSL,INTERNAL:SASL_SSL,CONTROLLER:SSL",
		"inter.broker.listener.name=INTERNAL",
		"sasl.enabled.mechanisms=PLAIN",
		"sasl.mechanism.inter.broker.protocol=PLAIN",
		"listener.name.clients.plain.sasl.jaas.config=" + users + ";",
		"listener.name.internal.plain.sasl.jaas.config=" + users + ";",
		"listener.name.controller.ssl.client.auth=required",
		"ssl.keystore.type=PEM",
		"ssl.truststore.type=PEM",
		"ssl.truststore.location=" + c.path("tls/ca.pem"),
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:node;User:admin;User:CN=n1;User:CN=n2;User:CN=n3",
	}
	for _, name := range []string{"clients", "internal", "controller"} {
		lines = append(lines, fmt.Sprintf("listener.name.%s.max.connections=%d", name, maxConnections))
	}
	return lines
}

func (c *secured) serviceProperties() []string {
	return []string{
		"ottla.services.enable=true",
		"ottla.connect.config=" + c.credentials("connect", "", "ottla.restart.backoff.max.ms=2000"),
		"ottla.connect.allowed.paths=" + c.path("files"),
		"ottla.iceberg.warehouse=file://" + c.path("files/lake"),
		"ottla.registry.config=" + c.credentials("registry", "kafkastore."),
		"ottla.sql.config=" + c.credentials("sql", "", "ottla.sql.listener.max.connections=1"),
	}
}

// issue writes the keystore of a node, and returns its path.
func (c *secured) issue(m member, from time.Time) string {
	name := fmt.Sprint("n", m.ID)
	keystore, err := c.ca.Issue(pkix.Name{CommonName: name}, []string{"127.0.0.1"}, from, lifetime)
	c.check(err)
	return c.replace("tls/"+name+".pem", keystore)
}

// replace writes a file that a node may be reading, and returns its path.
func (c *secured) replace(name string, content []byte) string {
	c.check(os.Rename(c.write(name+".new", string(content)), c.path(name)))
	return c.path(name)
}

func (c *secured) start(m member, flags ...string) {
	m.Command = append([]string{c.exe, "serve", m.Properties}, flags...)
	testbed.StartNodes(c.owner, m.Node)
}

func (c *secured) registry() testbed.REST {
	return testbed.REST{TB: c.T, URL: "http://admin:" + testbed.Password + "@" + c.members[0].registry}
}

// addWork creates a schema, a connector, a view and a table.
func (c *secured) addWork() {
	c.poll("a schema is registered", func() error {
		return c.registry().Try("POST", "/subjects/names-value/versions", map[string]string{"schema": `"string"`}, nil)
	})
	setting := "errors.log.enable=${file:" + c.path(settingsFile) + ":log}"
	c.importLines(c.write("files/lines", `{"who":"ann"}`), setting)
	c.ottla("sql", createTally)
	c.await([]string{"sql", "SELECT n FROM tally"}, "^1$")
	c.await([]string{"topic", "table", "lines", "--commit-interval", "1s", "--set", setting}, "is up to date")
}

// poll waits for something that costs a process or a TLS handshake to check.
func (c *secured) poll(what string, try func() error) {
	c.Helper()
	if err := wait.Every(c.Context(), time.Second, wait.Limit, try); err != nil {
		c.Fatalf("%s: %v", what, err)
	}
}

// health returns the command's arguments. It avoids the listener that the services use, which a fault may fill.
func (c *secured) health(flags ...string) []string {
	return append([]string{"cluster", "health", "-b", c.members[0].internal}, flags...)
}

// parts returns the list of what should run.
func (c *secured) parts() (parts []condition.Part) {
	out, _ := c.command(c.health("--all", "-o", "json")...).Output() // it exits with 3 for a problem
	for line := range strings.Lines(string(out)) {
		var p condition.Part
		c.check(json.Unmarshal([]byte(line), &p))
		parts = append(parts, p)
	}
	return parts
}

// awaitClean waits until health has no finding, and has seen each part work. One that is starting may still fail.
func (c *secured) awaitClean() {
	c.Helper()
	c.poll("health is clean", func() error {
		if err := c.matches(c.health(), healthy); err != nil {
			return err
		}
		seen := map[condition.PartKind]bool{}
		for _, p := range c.parts() {
			if p.State != condition.Working && p.State != condition.Idle {
				return fmt.Errorf("%s %s is %s: %s", p.Kind, p.Name, p.State, p.Detail)
			}
			seen[p.Kind] = true
		}
		if !seen[condition.Task] || !seen[condition.View] || !seen[condition.Table] {
			return fmt.Errorf("the list has only %v", slices.Sorted(maps.Keys(seen)))
		}
		return nil
	})
}

// distrustController gives the controller listener of one node a truststore without the cluster's CA.
func (c *secured) distrustController() (repair func()) {
	foreign, err := cert.NewCA("foreign", time.Now(), lifetime)
	c.check(err)
	truststore := c.write("tls/controller-ca.pem", string(c.ca.CertificatePEM()))
	repair = misconfigure("listener.name.controller.ssl.truststore.location=" + truststore)(c)
	c.awaitClean()
	c.replace("tls/controller-ca.pem", foreign.CertificatePEM())
	return repair
}
