package pipeline_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

func TestSmokeBackupAndRestore(t *testing.T) {
	testbed.Require(t)
	exe := testbed.Ottla(t)
	t.Run("one node", func(t *testing.T) { tryRestoreCommands(t, exe) })
	t.Run("three nodes under load", func(t *testing.T) { destroyAndRestore(t, exe) })
}

func awaitReady(t *testing.T, node *process.Process) {
	t.Helper()
	node.Await(t, "the node is ready", func() error {
		if !strings.Contains(node.Output(), "ready after") {
			return fmt.Errorf("it printed %q", node.Output())
		}
		return nil
	})
}

// tryRestoreCommands tries the forms of the restore command that the tutorial does not show.
func tryRestoreCommands(t *testing.T, exe string) {
	r := newReader(t, exe)
	expect := func(script, want string) {
		t.Helper()
		if got := r.run(script); !strings.Contains(got, want) {
			t.Errorf("%s printed %q, want %q", script, got, want)
		}
	}
	r.run("ottla serve\n")
	r.run("ottla topic create hello; printf 'deleted\nHello, Kafka\n' | ottla produce hello")
	r.run("ottla topic delete-records hello --before 1")
	r.run(`ottla config set cluster ottla.tier.url="file://$PWD/backups"; ottla backup`)
	r.stop()

	const restore = `ottla storage restore "file://$PWD/backups" `
	expect(restore, "--execute will fail: ")
	expect(restore+"--execute || echo refused", "A restore never overwrites data")
	expect(restore+"--verify", "is intact")
	expect(restore+"--verify -o json", `"topics":1,`)
	expect(restore+"-o json", `{"topic":"hello","partition":0,"start":1,"end":2,`)
	r.run("mv ottla-data lost-data\n" + restore + "--execute\nottla serve\n")
	expect("ottla consume hello --end -o '{offset} {value}'", "1 Hello, Kafka\n")

	copyTopic := restore + "--topic hello --as again --execute"
	expect(copyTopic+" -o json", `"start":1,"end":2,`)
	expect("ottla consume again --end -o '{offset} {value}'", "1 Hello, Kafka\n")
	expect(copyTopic+" || echo refused", "already exists")

	// A second run continues the topic that a loss has stopped.
	r.run("find backups -name '*.batches' -delete")
	expect(restore+"--verify -o json || true", `{"lost":"records","topic":"hello","partition":0,"start":1,"end":2,`)
	copyRest := `XDG_CACHE_HOME="$PWD/cache" ` + restore + "--topic hello --as rest --execute"
	expect(copyRest+" || true", "add --skip-damaged")
	expect(copyRest+" --skip-damaged", "this run continues that restore")
}

// site is three nodes. The first also runs a Connect worker, the schema registry and the views.
type site struct {
	*testing.T
	exe      string
	dir      string
	store    string
	connect  string
	registry string
	nodes    process.Cluster
}

func newSite(t *testing.T, exe string) *site {
	s := &site{T: t, exe: exe, dir: t.TempDir(), store: "file://" + t.TempDir()}
	s.connect = testbed.FreeAddr(t)
	s.registry = testbed.FreeAddr(t)
	s.nodes = testbed.NewCluster(t, 3)
	for i, n := range s.nodes {
		n.Data = filepath.Join(s.dir, "disks", strconv.Itoa(n.ID))
		n.Command = []string{exe, "serve", n.Properties}
		properties := s.nodes.Membership(
			n,
			"ottla.http.listener=",
			"ottla.tier.url="+s.store,
			"ottla.backup.key=the key of this test's backups",
			"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"super.users=User:ANONYMOUS",
			"default.replication.factor=3",
			"min.insync.replicas=2",
			"offsets.topic.num.partitions=3",
			"transaction.state.log.num.partitions=3",
			"group.initial.rebalance.delay.ms=0",
		)
		if i == 0 {
			properties = append(properties, s.serviceProperties()...)
		}
		s.check(n.Configure(properties...))
	}
	return s
}

func (s *site) serviceProperties() []string {
	worker := testbed.WriteProperties(s.T, map[string]string{
		"exactly.once.source.support": "enabled",
		"offset.storage.partitions":   "2",
		"status.storage.partitions":   "2",
	})
	return []string{
		"ottla.connect.enable=true",
		"ottla.connect.listener=" + s.connect,
		"ottla.connect.allowed.paths=" + s.lines(),
		"ottla.connect.config=" + worker,
		"ottla.registry.enable=true",
		"ottla.registry.listener=" + s.registry,
		"ottla.sql.enable=true",
		"ottla.sql.state.dir=" + filepath.Join(s.dir, "disks", "sql"),
	}
}

// lines returns the file that the connector reads. It is not on the nodes' disks.
func (s *site) lines() string { return filepath.Join(s.dir, "lines.txt") }

func (s *site) start() {
	testbed.StartNodes(s.T, s.nodes...)
	for _, node := range s.nodes {
		awaitReady(s.T, node.Process)
	}
}

func (s *site) command(args ...string) *exec.Cmd {
	cmd := exec.Command(s.exe, args...)
	cmd.Env = []string{"HOME=" + s.dir, "OTTLA_BOOTSTRAP_SERVER=" + strings.Join(s.nodes.Addrs(), ",")}
	return cmd
}

func (s *site) ottla(args ...string) string {
	s.Helper()
	return testbed.Run(s.T, s.command(args...))
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// await waits until a command prints the text.
func (s *site) await(want string, args ...string) {
	s.Helper()
	wait.Within(s.T, testbed.Timeout, strings.Join(args, " "), func() error {
		got, err := s.command(args...).Output()
		if err == nil && string(got) != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}

// settings returns the configs, ACLs, users, quotas, schemas and connectors as text.
func (s *site) settings() string {
	var schema, connector map[string]any
	wait.Within(s.T, testbed.Timeout, "the services", func() error {
		if err := s.rest(s.registry).Try("GET", "/subjects/debits-value/versions/1", nil, &schema); err != nil {
			return err
		}
		return s.rest(s.connect).Try("GET", "/connectors/lines/config", nil, &connector)
	})
	return fmt.Sprint(s.ottla("config", "describe", "topic", "debits"), s.ottla("acl", "list"), s.ottla("user", "list"),
		s.ottla("quota", "list"), schema, connector)
}

func (s *site) rest(address string) testbed.REST {
	return testbed.REST{TB: s.T, URL: "http://" + address}
}

func (s *site) configure() {
	admin := kadm.NewClient(testbed.Client(s.T, s.nodes[0].Addr))
	configs := map[string]*string{"retention.ms": new("123456789")}
	created, err := admin.CreateTopics(s.Context(), 3, 3, configs, "debits", "credits", "lines")
	s.check(err)
	s.check(created.Error())
	_, err = admin.CreateACLs(s.Context(), kadm.NewACLs().Allow("User:ann").Topics("debits").Operations(kadm.OpRead).
		ResourcePatternType(kadm.ACLPatternLiteral))
	s.check(err)
	user := kadm.UpsertSCRAM{User: "ann", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: testbed.Password}
	_, err = admin.AlterUserSCRAMs(s.Context(), nil, []kadm.UpsertSCRAM{user})
	s.check(err)
	_, err = admin.AlterClientQuotas(s.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("ann")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 987654}},
	}})
	s.check(err)
	s.check(os.WriteFile(s.lines(), nil, 0o644))
	wait.Within(s.T, testbed.Timeout, "the services", func() error {
		schema := map[string]string{"schema": `"long"`}
		if err := s.rest(s.registry).Try("POST", "/subjects/debits-value/versions", schema, nil); err != nil {
			return err
		}
		return s.rest(s.connect).Try("PUT", "/connectors/lines/config", map[string]string{
			"connector.class": "FileStreamSource",
			"file":            s.lines(),
			"topic":           "lines",
			"value.converter": "StringConverter",
		}, nil)
	})
	s.rest(s.connect).Do("PUT", "/connectors/copy/config", map[string]string{
		"connector.class": "FileStreamSink",
		"topics":          "lines",
		"value.converter": "StringConverter",
	}, nil)
	s.ottla("sql", "CREATE TABLE paid (n bigint) WITH (topic = 'credits', format = 'json');"+
		"CREATE MATERIALIZED VIEW total AS SELECT count(*) AS records, sum(n) AS amount FROM paid")
}

// transfers is the load. Each transaction writes a number to a partition of both debits and credits, and
// appends a line to the connector's file. Every fifth one is aborted.
type transfers struct {
	*site
	next      atomic.Int64
	mu        sync.Mutex
	committed []int64
}

func aborts(n int64) bool { return n%5 == 0 }

func (l *transfers) producer(id string) *kgo.Client {
	return testbed.Client(l.T, l.nodes[0].Addr, kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

// write starts the transaction with the next number.
func (l *transfers) write(ctx context.Context, client *kgo.Client, n int64) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	value := fmt.Appendf(nil, `{"n":%d}`, n)
	// The second write waits for the first, so that a point can fall between them.
	for i, topic := range []string{"debits", "credits"} {
		record := &kgo.Record{Topic: topic, Partition: int32(n+int64(i)) % 3, Value: value}
		if err := client.ProduceSync(ctx, record).FirstErr(); err != nil {
			return err
		}
	}
	return nil
}

func (l *transfers) transfer(ctx context.Context, client *kgo.Client) error {
	n := l.next.Add(1)
	if err := l.write(ctx, client, n); err != nil {
		return err
	}
	if err := clienttest.End(ctx, client, kgo.TransactionEndTry(!aborts(n))); err != nil || aborts(n) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.committed = append(l.committed, n)
	file, err := os.OpenFile(l.lines(), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = fmt.Fprintln(file, len(l.committed))
	return err
}

// run keeps several producers busy until the returned function is called.
func (l *transfers) run() (stop func()) {
	ctx, cancel := context.WithCancel(l.Context())
	var producers sync.WaitGroup
	var clients []*kgo.Client
	for i := range 4 {
		client := l.producer(fmt.Sprint("transfer-", i))
		clients = append(clients, client)
		producers.Go(func() {
			for l.transfer(ctx, client) == nil {
			}
		})
	}
	return func() {
		cancel()
		for _, client := range clients {
			client.Close()
		}
		producers.Wait()
	}
}

// acknowledged waits for some more commits, and returns all so far.
func (l *transfers) acknowledged(more int) (numbers []int64) {
	snapshot := func() []int64 {
		l.mu.Lock()
		defer l.mu.Unlock()
		return slices.Clone(l.committed)
	}
	want := len(snapshot()) + more
	wait.Within(l.T, testbed.Timeout, "commits", func() error {
		if numbers = snapshot(); len(numbers) < want {
			return fmt.Errorf("%d of %d", len(numbers), want)
		}
		return nil
	})
	return numbers
}

// read returns the committed numbers of a topic, with the partition and offset of each.
func (s *site) read(topic string) map[int64]string {
	s.Helper()
	out, err := s.command("consume", topic, "--end", "--read-committed",
		"-o", "{partition}@{offset} {value}").Output()
	s.check(err)
	places := map[int64]string{}
	for line := range strings.Lines(string(out)) {
		var place string
		var n int64
		_, err := fmt.Sscanf(line, "%s {\"n\":%d}", &place, &n)
		s.check(err)
		if places[n] != "" || aborts(n) {
			s.Errorf("%s has %d at %s, which is aborted or a duplicate", topic, n, place)
		}
		places[n] = place
	}
	return places
}

func destroyAndRestore(t *testing.T, exe string) {
	s := newSite(t, exe)
	s.start()
	s.configure()
	load := &transfers{site: s}
	stop := load.run()
	testbed.Consume(t, s.nodes[0].Addr, "total", 1) // the view and the connector are running
	testbed.Consume(t, s.nodes[0].Addr, "lines", 1)
	settings := s.settings()
	admin := kadm.NewClient(testbed.Client(t, s.nodes[0].Addr))
	var offsets kadm.Offsets
	offsets.AddOffset("debits", 1, 2, -1)
	s.check(admin.CommitAllOffsets(t.Context(), "billing", offsets))
	s.ottla("cluster", "backup") // so that the next one is incremental
	load.acknowledged(20)
	debitsBefore := s.read("debits")
	const neverEnds = 1_000_000
	s.check(load.write(t.Context(), load.producer("open"), neverEnds+1))
	acknowledged := load.acknowledged(20)
	s.ottla("cluster", "backup")
	load.acknowledged(20)

	s.nodes.Kill()
	stop()
	s.check(os.RemoveAll(filepath.Join(s.dir, "disks")))
	began := time.Now()
	var restores sync.WaitGroup
	for _, node := range s.nodes {
		restores.Go(func() {
			out, err := s.command("storage", "restore", s.store, "--config", node.Properties, "--execute").
				CombinedOutput()
			t.Logf("%s", out)
			if err != nil {
				t.Error(err)
			}
		})
	}
	restores.Wait()
	s.start()
	t.Logf("restored and started in %v", time.Since(began))

	debits := s.read("debits")
	credits := s.read("credits")
	numbers := slices.Sorted(maps.Keys(debits))
	if other := slices.Sorted(maps.Keys(credits)); !slices.Equal(numbers, other) || debits[neverEnds+1] != "" {
		t.Fatalf("half a transaction: the debits are %d, the credits %d", numbers, other)
	}
	for _, n := range acknowledged {
		if before := debitsBefore[n]; debits[n] == "" || before != "" && before != debits[n] {
			t.Errorf("transfer %d was acknowledged before the backup; it was at %q, and is at %q", n, before, debits[n])
		}
	}
	if got := s.settings(); got != settings || strings.Count(got, "ann") < 3 {
		t.Errorf("the settings are\n%s\nwant\n%s", got, settings)
	}
	fetched, err := kadm.NewClient(testbed.Client(t, s.nodes[0].Addr)).FetchOffsets(t.Context(), "billing")
	s.check(err)
	if offset, _ := fetched.Lookup("debits", 1); offset.At != 2 {
		t.Errorf("the group has the offset %+v, want 2", offset)
	}

	// The producers, the view and the connector continue, and count everything once.
	producer := load.producer("transfer-0")
	s.check(load.write(t.Context(), producer, neverEnds+2))
	s.check(clienttest.End(t.Context(), producer, kgo.TryCommit))
	sum := int64(neverEnds + 2)
	for _, n := range numbers {
		sum += n
	}
	s.await(fmt.Sprintf("%d\t%d\n", len(numbers)+1, sum), "sql", "SELECT records, amount FROM total")
	lines := len(load.committed)
	s.await(fmt.Sprintf("%d\t%d\n", lines, lines), "sql", "SELECT count(*), count(DISTINCT _value) FROM lines")

	if !s.mayBeAhead("copy") || s.mayBeAhead("lines") {
		t.Error("exactly the sink should warn that its target may be ahead")
	}
	s.awaitRestoreWarning(true)
	s.rest(s.connect).Do("POST", "/connectors/copy/restart", nil, nil)
	if s.mayBeAhead("copy") {
		t.Error("the warning has outlasted a restart of the connector")
	}
	s.awaitRestoreWarning(false)
}

// awaitRestoreWarning waits until health has, or no longer has, the warning in the sink's status.
func (s *site) awaitRestoreWarning(want bool) {
	wait.Within(s.T, testbed.Timeout, "health to agree with the connector's status", func() error {
		report, _ := s.command("cluster", "health").CombinedOutput()
		if strings.Contains(string(report), "connector copy: the cluster was restored") != want {
			return fmt.Errorf("health reports: %s", report)
		}
		return nil
	})
}

func (s *site) mayBeAhead(connector string) bool {
	var status map[string]any
	s.rest(s.connect).Do("GET", "/connectors/"+connector+"/status", nil, &status)
	return strings.Contains(fmt.Sprint(status), "may be ahead")
}
