package console_test

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/datagen"
	"ottla.dev/ottla/connect/iceberg"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/console"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/worker"
)

// desk is a console with a cluster, a worker and a registry, in fake time.
type desk struct {
	*consoletest.Browser
	t       *testing.T
	cluster *memcluster.Cluster
	server  *web.Server
	admin   *admin.Client
	kafka   *kgo.Client
	connect restclient.Connect
	applied actionCounter
}

// actionCounter counts the lines of the audit log that record a change, whether it has succeeded or not.
type actionCounter struct{ atomic.Int64 }

func (c *actionCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), `msg="console action`) {
		c.Add(1)
	}
	return len(line), nil
}

func newDesk(t *testing.T) *desk {
	c := memcluster.Start(t, 1, memcluster.Props{
		"authorizer.class.name":                     config.StandardAuthorizer,
		"super.users":                               "User:ANONYMOUS",
		"default.replication.factor":                "1",
		"offsets.topic.num.partitions":              "1",
		"transaction.state.log.num.partitions":      "1",
		"transaction.partition.verification.enable": "false", // for a hanging transaction
		"ottla.rebalance.load.enable":               "false",
		"ottla.rebalance.load.leader.delay.ms":      "60000",
	})
	// Broker 2 learns of each change a little later, so the page after a change could read the state before it.
	c.Net.SetDelay(func(from, to string) time.Duration {
		if from == "n1" && to == "n2" {
			return 5 * time.Millisecond
		}
		return 0
	})
	c.Start(c.Add(2, memcluster.Broker))
	d := &desk{t: t, cluster: c, kafka: c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))}
	d.admin = admin.New(d.kafka, admin.Options{})

	tables, err := catalog.Start(catalog.Config{
		Warehouse:     objstore.Location{URL: "file://" + t.TempDir()},
		ClientOptions: c.Client().Opts(),
	})
	d.must(err)
	t.Cleanup(func() { d.must(tables.Close(context.Background())) })
	w, err := worker.Open(t.Context(), worker.Config{
		Properties: map[string]string{
			"bootstrap.servers":         c.Node(1).BrokerAddr(),
			"offset.storage.partitions": "1",
			"status.storage.partitions": "1",
		},
		Plugins:       convert.Plugins().With(datagen.Plugins()).With(iceberg.Plugins()),
		Iceberg:       tables,
		ClientOptions: c.Client().Opts(),
	})
	d.must(err)
	t.Cleanup(func() { d.must(w.Close(context.Background())) })
	schemas, err := registry.Open(t.Context(), registry.Config{ClientOptions: c.Client().Opts()})
	d.must(err)
	t.Cleanup(func() { d.must(schemas.Close(context.Background())) })

	connect := &web.Service{URL: "http://localhost", Transport: handlerTransport{w.Handler()}}
	endpoint := restclient.Endpoint{URL: connect.URL, Transport: connect.Transport}
	d.connect = restclient.Connect{Call: endpoint.Call}
	dial := memcluster.Paced(c.Net.Dialer(memcluster.ClientHost))
	d.server = console.New(web.Config{
		Options:  []kgo.Opt{kgo.SeedBrokers(c.Node(1).BrokerAddr()), kgo.Dialer(dial)},
		Connect:  connect,
		Registry: &web.Service{URL: "http://localhost", Transport: handlerTransport{schemas.Handler()}},
		Audit:    slog.New(slog.NewTextHandler(&d.applied, nil)),
		Idle:     pause / 2, // so that a plan fails if it uses the clients of its preview
	})
	t.Cleanup(d.server.Close)
	d.Browser = consoletest.Open(t, "http://localhost", handlerTransport{d.server})
	return d
}

func (d *desk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// open submits a form, given as its path and its fields, and returns a function that presses the button that makes the
// change. For a change without a preview, that is the button of the form.
func (d *desk) open(form []string, isImmediate bool) (preview *consoletest.Page, confirm func() *consoletest.Page) {
	d.t.Helper()
	if isImmediate {
		fields := slices.Concat(form[1:], []string{ui.OnceField, rand.Text()})
		return nil, func() *consoletest.Page { return d.Post(form[0], fields...) }
	}
	preview = d.Post(form[0], form[1:]...).Has("Nothing changes until you confirm")
	name := strings.Join(preview.Find(`To confirm, type ([^<]+)`), "")
	return preview, func() *consoletest.Page { return preview.Confirm(name) }
}

// do makes a change through the console, as another user would.
func (d *desk) do(path string, fields ...string) {
	d.t.Helper()
	before := d.applied.Load()
	page := d.Post(path, fields...)
	if d.applied.Load() == before {
		page = page.Confirm(strings.Join(page.Find(`To confirm, type ([^<]+)`), ""))
	}
	if d.applied.Load() != before+1 || page.Status != http.StatusOK || len(page.Find(`(name="_plan")`)) > 0 {
		d.t.Fatalf("%s has failed: %s", path, page.Text)
	}
	synctest.Sleep(100 * time.Millisecond) // until all brokers know
}

// topic creates a topic with records in each of its two partitions, and returns its path.
func (d *desk) topic(name string) string {
	d.cluster.CreateTopic(name, 2, nil)
	d.kafka.PurgeTopicsFromClient(name)
	d.produce(name, 0, 0, 0, 1)
	return "/topics/" + name
}

// produce writes a record to each of the listed partitions.
func (d *desk) produce(topic string, partitions ...int32) {
	d.t.Helper()
	for _, p := range partitions {
		record := &kgo.Record{Topic: topic, Partition: p, Value: []byte(`{"id":1}`)}
		d.must(d.kafka.ProduceSync(d.t.Context(), record).FirstErr())
	}
}

func (d *desk) recreateTopic(name string) {
	_, err := d.admin.Kadm().DeleteTopic(d.t.Context(), name)
	d.must(err)
	synctest.Sleep(100 * time.Millisecond)
	d.topic(name)
}

// group creates a topic and a group of the same name, which has committed only in partition 0, and returns its path.
func (d *desk) group(name string) string {
	d.topic(name)
	d.commit(name, 2)
	return "/groups/" + name
}

func (d *desk) commit(name string, offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(name, 0, offset, -1)
	d.must(d.admin.Kadm().CommitAllOffsets(d.t.Context(), name, offsets))
}

// shareGroup creates a topic and a share group of the same name.
func (d *desk) shareGroup(name string) {
	d.topic(name)
	spec := admin.ResetSpec{
		Group:      name,
		Share:      true,
		Strategy:   admin.ToEarliest,
		Partitions: admin.PartitionSet{name: nil},
	}
	changes, err := d.admin.PlanReset(d.t.Context(), spec)
	d.must(err)
	d.must(d.admin.ResetOffsets(d.t.Context(), name, changes))
}

// generator returns the config of a connector that writes three records.
func generator(name string) string {
	return `{"name":"` + name + `","connector.class":"DatagenConnector","kafka.topic":"generated",` +
		`"quickstart":"users","iterations":3,"max.interval":0,"value.converter":"JsonConverter"}`
}

// connector creates a connector, and returns its path once it has written its records.
func (d *desk) connector(name string) string {
	d.do("/new/connector-json", "other", generator(name))
	d.Await("/connectors/"+name, "Records 3")
	return "/connectors/" + name
}

func (d *desk) editConnector(name string) {
	d.must(d.connect.PatchConfig(d.t.Context(), name, map[string]string{"max.interval": "1"}))
}

// subject registers the next version of a subject, and returns its path.
func (d *desk) subject(name, avroType string) string {
	d.do("/new/schema", "subject", name, "type", "AVRO", "schema", `"`+avroType+`"`)
	return "/schemas/" + name
}

func newUser(name string) []string {
	return []string{"/new/user", "name", name, "mechanism", config.ScramSHA256, "password", "pw", "repeated", "pw"}
}

func newACL(principal, topic string) []string {
	return []string{
		"/new/acl", "principal", principal, "permission", "ALLOW", "type", "TOPIC", "pattern", "LITERAL", "name", topic,
		"operation", "READ",
	}
}

func (d *desk) submit(form []string) {
	d.t.Helper()
	d.do(form[0], form[1:]...)
}

// deadLetter writes a dead letter for the topic of that name to the topic with the suffix -failed.
func (d *desk) deadLetter(name, offset string) {
	record := &kgo.Record{Topic: name + "-failed", Value: []byte("v"), Headers: []kgo.RecordHeader{
		{Key: "__connect.errors.topic", Value: []byte(name)},
		{Key: "__connect.errors.partition", Value: []byte("0")},
		{Key: "__connect.errors.offset", Value: []byte(offset)},
	}}
	d.must(d.kafka.ProduceSync(d.t.Context(), record).FirstErr())
}

// begin opens a transaction as a new producer of a transactional ID, which ends that of the producer before it.
func (d *desk) begin(name string) {
	producer := d.cluster.Client(kgo.TransactionalID(name), kgo.TransactionTimeout(10*time.Minute))
	d.must(producer.BeginTransaction())
	d.must(producer.ProduceSync(d.t.Context(), &kgo.Record{Topic: name}).FirstErr())
}

// hang creates a topic whose first record is in a transaction that no coordinator knows.
func (d *desk) hang(topic string, producer int64) {
	d.cluster.CreateTopic(topic, 1, nil)
	var b batch.Builder
	b.Reset(batch.BuilderOptions{Producer: model.Producer{ID: producer}, Transactional: true})
	b.Add(time.Now().UnixMilli(), nil, nil)
	records, err := b.Build()
	d.must(err)
	req := &kmsg.ProduceRequest{TransactionID: new("unknown"), Acks: -1, TimeoutMillis: 60_000}
	req.Topics = []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}},
	}
	old := d.cluster.Client(kgo.MaxVersions(kversion.V3_7_0())) // a broker verifies every later version of Produce
	resp, err := req.RequestWith(d.t.Context(), old.Broker(int(d.cluster.Leader(topic, 0).ID)))
	d.must(err)
	d.must(kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
}

// endTasks leaves the brokers without a drain or a fill, and without running moves.
func (d *desk) endTasks() {
	d.must(d.admin.EndTasks(d.t.Context(), []int32{1, 2}))
	synctest.Sleep(10 * time.Second)
}

func (d *desk) setClusterConfig(name, value string) {
	of := admin.Resource{Type: kmsg.ConfigResourceTypeBroker}
	change := kadm.AlterConfig{Name: name, Value: &value}
	d.must(admin.AlterConfigsOf(d.t.Context(), d.kafka, admin.AlterOptions{}, of, change))
	synctest.Sleep(100 * time.Millisecond)
}
