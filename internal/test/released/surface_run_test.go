package released_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"google.golang.org/protobuf/encoding/protowire"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/wait"
)

const metricName = `^ottla_[a-z0-9_]*[a-z0-9]$`

// product runs ottla commands against a two-node cluster and records their JSON keys and exit
// codes.
type product struct {
	t       *testing.T
	found   *surface
	shapes  []shape
	node    *ottla.Node     // the node that has both the broker and controller roles
	printed map[string]bool // commands that have printed JSON
	store   string          // the URL of the object store
}

// runProduct runs a cluster and the CLI to collect the JSON keys, exit codes, metrics and HTTP
// routes that users depend on.
func runProduct(t *testing.T, m *module, found *surface) {
	p := &product{t: t, found: found, shapes: m.without("connect").shapes(), printed: map[string]bool{}}
	p.store = "file://" + t.TempDir()
	for _, name := range m.literals(`^OTTLA_[A-Z0-9_]+$`) {
		t.Setenv(name, "")
	}
	t.Setenv("HOME", t.TempDir()) // connection profiles are stored under HOME
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())

	p.node = p.open(`listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0
		listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
		sasl.enabled.mechanisms=SCRAM-SHA-512 delegation.token.secret.key=example ottla.audit.topic=audit
		authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:ANONYMOUS
		offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1 transaction.partition.verification.enable=false
		share.coordinator.state.topic.num.partitions=1`)
	p.records()
	p.security()
	p.telemetry()
	p.longTermStorage()
	p.cluster()
	core := m.without("connect|internal/worker|internal/registry|internal/sql|internal/iceberg|internal/restproxy")
	// An embedded node runs no standby or application. Package servicetopic has a header that is named like a metric,
	// and package cutover a table.
	served := core.without("internal/standby|internal/client/servicetopic|internal/client/cutover|streams")
	p.metrics("http://"+p.node.HTTPAddr(), served.literals(metricName))
	p.routes(core.firstArguments("Handle", "HandleFunc", "route"))
	p.routes(core.only("internal/node").literals(`^[A-Z]+ /`)) // these are the keys of a table
	p.standby(m)
	p.restProxy(m)
	p.streamMetrics(m)
	p.files()
	p.services(m)
	p.checkAllPrinted(cli.Tree(newHost()))
}

func (p *product) open(properties string) *ottla.Node {
	props := map[string]string{
		"log.dirs": p.t.TempDir(), "ottla.http.listener": "127.0.0.1:0", "ottla.rebalance.enable": "false",
		"log.flush.interval.messages":  "9223372036854775807",
		"broker.heartbeat.interval.ms": "100",
		"broker.session.timeout.ms":    "120000",

		"ottla.tier.url":                      p.store,
		"ottla.backup.omit":                   "secrets,warehouse",
		"ottla.security.open":                 "acls,metrics", // only the first node has an authorizer
		"remote.log.storage.system.enable":    "true",
		"remote.log.manager.task.interval.ms": "100",
	}
	for _, kv := range strings.Fields(properties) {
		key, value, _ := strings.Cut(kv, "=")
		props[key] = value
	}
	log := slog.New(slog.NewTextHandler(p.t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	n, err := ottla.Open(p.t.Context(), ottla.Config{Properties: props, Log: log})
	check(p.t, err)
	p.t.Cleanup(func() { p.close(n) })
	return n
}

func (p *product) close(n *ottla.Node) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	check(p.t, n.Close(ctx))
}

type result struct {
	command     string // full name of the command
	code        int
	out, errors string
}

// run runs a command line, against the cluster if the command uses one.
func (p *product) run(line string, more ...string) result {
	var out, errs bytes.Buffer
	h, command := p.host(line, more...)
	h.Out = &out
	h.Err = &errs
	code := cli.RunContext(p.t.Context(), h)
	return result{command, code, out.String(), errs.String()}
}

// host returns the host for a command line, without outputs, and the full name of the command.
func (p *product) host(line string, more ...string) (command.Host, string) {
	h := newHost()
	args := append(strings.Fields(line), more...)
	cmd, _, err := cli.Tree(h).Find(args)
	check(p.t, err)
	offline := cmd.Name() == "restore" // it uses a cluster only with --as
	if cmd.Flag("bootstrap-server") != nil && !offline && !slices.Contains(args, "-b") {
		args = append(args, "--bootstrap-server", p.node.Addr("PLAINTEXT"))
	}
	h.Args = args
	h.In = strings.NewReader(password + "\n")
	return h, cmd.CommandPath()
}

func (p *product) must(line string, more ...string) {
	p.t.Helper()
	if r := p.run(line, more...); r.code != 0 {
		p.t.Fatalf("ottla %s: exit code %d\n%s", line, r.code, r.errors)
	}
}

// exit runs a command and records its exit code, labelled with a description of the situation.
func (p *product) exit(situation, line string, more ...string) {
	r := p.run(line, more...)
	p.found.add("exit %s, %s: %d", r.command, situation, r.code)
}

// json records the JSON keys that a command prints. It repeats the command until there is output,
// because brokers learn of changes asynchronously.
func (p *product) json(line string, more ...string) {
	p.t.Helper()
	var r result
	line = strings.TrimSpace(line)
	wait.For(p.t, "the command's output", func() error {
		if r = p.run(line+" --output json", more...); r.out != "" {
			return nil
		}
		err := fmt.Errorf("ottla %s printed nothing; exit code %d\n%s", line, r.code, r.errors)
		if r.code == 2 {
			p.t.Fatal(err)
		}
		return err
	})
	p.printed[r.command] = true
	for dec := json.NewDecoder(strings.NewReader(r.out)); dec.More(); {
		var object map[string]any
		if err := dec.Decode(&object); err != nil {
			p.t.Fatalf("ottla %s: %v in\n%s", line, err, r.out)
		}
		kind := ""
		if is, ok := object["is"].(string); ok {
			kind = " is=" + is
		}
		for _, key := range keysOf(object, p.shapes) {
			p.found.add("json %s%s: %s", r.command, kind, key)
		}
	}
}

func (p *product) checkAllPrinted(cmd *cobra.Command) {
	if cmd.Name() == "sql" { // its keys are the query's columns
		return
	}
	f := cmd.Flag("output")
	if f != nil && strings.Contains(f.Usage, "json") && !cmd.HasSubCommands() && !p.printed[cmd.CommandPath()] {
		p.t.Errorf(
			"the JSON keys of %q are not guarded: add a call of p.json to surface_run_test.go or surface_services_test.go",
			cmd.CommandPath())
	}
	for _, sub := range cmd.Commands() {
		p.checkAllPrinted(sub)
	}
}

func (p *product) records() {
	// Without a stated factor, the topics would get a replica on the second broker before `cluster reassign` plans one.
	p.exit("success", "topic create orders hanging --partitions 2 --replication-factor 1 --config retention.ms=-1")
	p.exit("the topic exists", "topic create orders")
	p.exit("missing argument", "topic create")
	p.exit("unknown flag", "version --no-such-flag")
	p.exit("unknown command", "no-such-command")
	p.exit("missing file", "serve", filepath.Join(p.t.TempDir(), "missing"))

	c := newClient(p.t, kgo.SeedBrokers(p.node.Addr("PLAINTEXT")))
	c.produce("orders", 0, "\xff", "\xff")
	c.produce("orders", 0, "key", "value")
	member, generation := c.joinClassic("billing", "orders")
	c.commit("billing", member, generation, "orders", 1)
	c.commit("idle", "", -1, "orders", 0)
	c.begin("till").produce("orders", 1, "key", "open")
	hang(c, "hanging")
	p.must("quota set --client throttled producer_byte_rate=1")
	p.must("profile add test")
	p.must("group reset-offsets workers --share --topic orders --to-latest --execute")
	for line := range strings.Lines(`topic list
		topic describe orders
		config describe topic orders
		config list
		consume orders --end
		dead-letters list orders
		dead-letters return orders --to hanging
		group list
		group describe billing
		group explain idle --for 1ms
		group reset-offsets idle --topic orders --to-latest
		streams reset idle
		txn list
		txn describe till
		txn explain hanging-0
		txn find-hanging
		quota list
		profile list
		top --every 100ms
		bench produce --warmup 0s --time 50ms --rate 100
		bench latency --warmup 0s --time 50ms --rate 100
		bench consume orders --warmup 0s --time 50ms
		topic delete-records orders:0 --before 1
		cluster events --class expected`) {
		p.json(line)
	}
	throttled := c.with(kgo.ClientID("throttled"))
	throttled.produce("orders", 0, "key", strings.Repeat("x", 100))
}

// hang creates a hanging transaction by writing a transactional batch that no coordinator knows
// about.
func hang(c *client, topic string) {
	var b batch.Builder
	b.Reset(batch.BuilderOptions{Producer: model.Producer{ID: 4711}, Transactional: true})
	b.Add(1_700_000_000_000, nil, []byte("lost"))
	records, err := b.Build()
	check(c.t, err)
	req := kmsg.NewPtrProduceRequest()
	req.TransactionID = new("unknown")
	req.Acks = -1
	req.TimeoutMillis = 60_000
	req.Topics = []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}},
	}
	resp, err := req.RequestWith(c.ctx, c.with(kgo.MaxVersions(kversion.V3_7_0())).kgo) // with later request versions, the broker always verifies the transaction
	check(c.t, err)
	c.checkCode("Produce", resp.Topics[0].Partitions[0].ErrorCode)
}

func (p *product) security() {
	p.must("user create alice")
	p.must("acl add --principal User:alice --operation read --topic orders")
	p.json("user list")
	p.json("acl list")
	p.json("acl explain --principal User:alice --operation read --topic orders")
	p.apply()
	p.must("config set cluster ottla.acl.groups.enable=true")
	p.must("acl add --principal Group:writers --operation write --topic orders")
	p.must("role add writers alice")
	p.json("role list")
	p.json("acl explain --principal User:alice --operation write --topic orders")

	file := filepath.Join(p.t.TempDir(), "client.properties")
	check(p.t, os.WriteFile(file, fmt.Appendf(nil, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"alice\" password=%q;\n", password),
		0o600))
	p.json("token create", "-b", p.node.Addr("SASL_PLAINTEXT"), "--command-config", file)
	p.json("token list", "-b", p.node.Addr("SASL_PLAINTEXT"), "--command-config", file)
}

// telemetry pushes a gauge and a counter, as a client does for a subscription.
func (p *product) telemetry() {
	p.must("config set client-metrics all metrics=*")
	field := func(number protowire.Number, content ...byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), content)
	}
	gauge := field(2, slices.Concat(field(1, 'g'), field(5, field(1)...))...)
	counter := field(2, slices.Concat(field(1, 'c'), field(7, append(field(1), 0x10, 2, 0x18, 1)...))...) // cumulative and monotonic
	c := newClient(p.t, kgo.SeedBrokers(p.node.Addr("PLAINTEXT")), kgo.DisableClientMetrics())
	order, err := kmsg.NewPtrGetTelemetrySubscriptionsRequest().RequestWith(c.ctx, c.kgo)
	check(p.t, err)
	push := &kmsg.PushTelemetryRequest{
		ClientInstanceID: order.ClientInstanceID,
		SubscriptionID:   order.SubscriptionID,
		Metrics:          field(1, field(2, slices.Concat(gauge, counter)...)...),
	}
	resp, err := push.RequestWith(c.ctx, c.kgo)
	check(p.t, err)
	c.checkCode("PushTelemetry", resp.ErrorCode)
}

// longTermStorage runs the commands of tiered storage, backup and undelete.
func (p *product) longTermStorage() {
	p.must("topic create archive --config remote.storage.enable=true")
	p.await("topic describe archive -o json", `"uploads":"ok"`)
	for _, backup := range []string{"backup", "cluster backup"} {
		p.json(backup)
		p.json(backup + " --list")
	}
	p.json("topic describe archive")
	for _, restore := range []string{"restore", "storage restore"} {
		p.json(restore+" --list", p.store)
		p.json(restore+" --verify", p.store)
		p.json(restore+" --set log.dirs="+p.t.TempDir(), p.store)
	}

	p.must("topic create mistake")
	p.must("topic delete mistake")
	p.json("topic list --deleted")
	p.must("topic undelete mistake")
	p.erasure()
}

// erasure erases a key of a compacted topic, whose tombstone keeps the receipt pending.
func (p *product) erasure() {
	p.must("topic create people --config cleanup.policy=compact --replication-factor 1")
	newClient(p.t, kgo.SeedBrokers(p.node.Addr("PLAINTEXT"))).produce("people", 0, "key", "value")
	p.json("erase people --key key")
	p.json("erase people --key key --execute")
	p.json("erase --list")
	p.exit("the erasure is pending", "erase --receipt", strings.TrimSpace(p.run("erase --list -o {erasure}").out))
	p.must("topic delete people --erase")
}

// cluster adds a second broker and stops it, which leaves a partition below its minimum ISR.
func (p *product) cluster() {
	second := p.open(
		"process.roles=broker node.id=2 listeners=PLAINTEXT://127.0.0.1:0 controller.quorum.bootstrap.servers=" +
			p.node.Addr("CONTROLLER"))
	p.await("broker list -o {broker}={state}", "2=live")
	p.must("topic create pair --replication-factor 2 --config min.insync.replicas=2")
	p.await("broker list -o {broker}={replicas}", "2=1")
	for line := range strings.Lines(`broker list
		broker describe 1
		cluster status
		cluster feature list
		cluster feature set group.version=1
		cluster voter list
		cluster add 2
		cluster rebalance
		cluster drain 1
		cluster reassign orders --replication-factor 2`) {
		p.json(line)
	}
	p.must("cluster reassign pair --to 1,2 --execute")
	p.must("cluster elect pair --execute")
	p.must("cluster reassign pair --to 2,1 --execute")
	p.json("cluster elect pair")
	// The elastic topics may have grown onto the second broker, and only the balancer moves their replicas away.
	p.must("config set cluster ottla.rebalance.enable=true")
	p.exit("replicas cannot be moved", "cluster drain 2 --execute")
	p.close(second)
	p.await("topic describe pair -o json", `"in_sync":[1]`)
	p.json("cluster health --all")
	for line, more := range map[string][]string{
		"cluster health": nil, "cluster restart-check 1": nil, "doctor --for 0s": {p.t.TempDir()},
	} {
		p.json(line, more...)
		p.exit("a partition is below its minimum ISR", line, more...)
	}
}

// await repeats a command until its output contains the substring want.
func (p *product) await(line, want string) {
	p.t.Helper()
	wait.For(p.t, "the command's output", func() error {
		r := p.run(line)
		if r.code == 2 {
			p.t.Fatalf("ottla %s: %s", line, r.errors)
		}
		if !strings.Contains(r.out, want) {
			return fmt.Errorf("ottla %s printed no %q:\n%s%s", line, want, r.out, r.errors)
		}
		return nil
	})
}

// files runs the commands that read a data directory, on intact and on corrupt data.
func (p *product) files() {
	dir, _ := extract(p.t, format1Archive, "clean")
	data := filepath.Join(dir, "data")
	p.json("dump --records", data)
	p.exit("intact data", "dump --verify", data)
	p.exit("intact data", "log check", filepath.Join(data, "codecs-0"))

	segment := filepath.Join(data, "codecs-0", "00000000000000000000.log")
	content, err := os.ReadFile(segment)
	check(p.t, err)
	content[100] ^= 1
	check(p.t, os.WriteFile(segment, content, 0o644))
	p.json("dump", segment)
	p.exit("a corrupt batch", "dump", segment)
	p.exit("a corrupt batch", "log check", data)
	p.json("log check --all --repair --cut", data)

	dir, _ = extract(p.t, format1Archive, "killed")
	data = filepath.Join(dir, "data")
	f, err := os.OpenFile(filepath.Join(data, "codecs-0", "00000000000000000000.log"), os.O_APPEND|os.O_WRONLY, 0)
	check(p.t, err)
	_, err = f.Write(content[:30])
	check(p.t, errors.Join(err, f.Close()))
	p.json("log check --all", data)
	p.exit("a torn write after a crash", "log check", filepath.Join(data, "codecs-0"))
}

// metrics records the names of the Ottla metrics that a listener serves. Every metric named in the
// source code must be served, so that none is missed because it has no series in this cluster.
func (p *product) metrics(url string, inSource []string) {
	var served []string
	wait.For(p.t, "the metrics", func() error {
		_, page := p.request(http.MethodGet, url+"/metrics")
		for dec := expfmt.NewDecoder(bytes.NewReader(page), expfmt.NewFormat(expfmt.TypeTextPlain)); ; {
			var family dto.MetricFamily
			err := dec.Decode(&family)
			if errors.Is(err, io.EOF) {
				break
			}
			check(p.t, err)
			if name := family.GetName(); strings.HasPrefix(name, "ottla_") || slices.Contains(inSource, name) {
				served = append(served, name)
				p.found.add("metric %s %s", name, strings.ToLower(family.GetType().String()))
				for _, label := range family.GetMetric()[0].GetLabel() {
					p.found.add("metric %s label %s", name, label.GetName())
				}
			}
		}
		if missing := difference(inSource, served); len(missing) > 0 {
			return fmt.Errorf(
				"the source names metrics that are not served: %v; give them a series in surface_run_test.go or surface_services_test.go",
				missing)
		}
		return nil
	})
}

// routes records the HTTP route patterns that the source code registers, after checking that the
// node serves them.
func (p *product) routes(patterns []string) {
	for _, pattern := range patterns {
		method, path, ok := strings.Cut(pattern, " ")
		if !ok {
			method = http.MethodGet
			path = pattern
		}
		if strings.HasPrefix(path, "/login") { // served only with TLS and an identity provider; the console's tests request them
			p.found.add("route %s", pattern)
			continue
		}
		status, _ := p.request(method, "http://"+p.node.HTTPAddr()+path)
		hasWildcard := strings.Contains(path, "{")
		if status == http.StatusMethodNotAllowed || status == http.StatusNotFound && !hasWildcard {
			p.t.Errorf(
				"the source registers %q, and the node responds with status %d; enable the route in surface_run_test.go",
				pattern, status)
			continue
		}
		p.found.add("route %s", pattern)
	}
}

func (p *product) request(method, url string) (status int, body []byte) {
	req, err := http.NewRequestWithContext(p.t.Context(), method, url, nil)
	check(p.t, err)
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	check(p.t, err)
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	check(p.t, err)
	return resp.StatusCode, body
}
