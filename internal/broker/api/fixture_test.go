package api

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memnet"
)

// fixture is a Server on a broker (node 1) that leads the only partition of one topic.
type fixture struct {
	t   *testing.T
	s   *Server
	b   *broker.Broker
	img *image.Image
	dir *storage.LogDir

	client *wire.Client // connected to s
	conn   *wire.Conn   // the server's end of client
}

var fixtureTopic = model.UUID{3}

func newFixture(t *testing.T, topic string, machines map[string]func() coord.Machine, replicas ...int32) *fixture {
	t.Helper()
	props := config.Default()
	props["offsets.commit.timeout.ms"] = "1"                     // how long the group coordinator waits for replication
	props["transaction.partition.verification.enable"] = "false" // there is no transaction coordinator
	settings, _, err := config.Load(props)
	if err != nil {
		t.Fatal(err)
	}
	logDir, err := storage.OpenLogDir(storage.LogDirConfig{
		FS:        vfs.NewMem(),
		Path:      "/data",
		ClusterID: "any words",
		NodeID:    1,
		NewID:     func() model.UUID { return model.UUID{2} },
	})
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	w := &fixture{t: t, dir: logDir, img: image.Empty(), b: broker.New(broker.Config{
		NodeID: 1, Settings: settings, LogDirs: []*storage.LogDir{logDir}, Codecs: batch.NewCodecs(),
		Rand: rand.New(rand.NewPCG(1, 2)), Machines: machines, Log: log,
	})}
	if err := w.b.Load(w.img); err != nil {
		t.Fatal(err)
	}
	w.s = NewServer(Config{
		Settings: settings,
		Current:  func() *config.Config { return settings },
		Broker:   w.b,
		Image:    w.b.Image,
		Log:      log,
	})
	network := memnet.New()
	listener, err := network.Listen("node:9092")
	if err != nil {
		t.Fatal(err)
	}
	authenticator := NewAuthenticator(AuthenticatorConfig{Backend: w.s, Log: log})
	opened := func(c *wire.Conn) error {
		w.conn = c
		return authenticator.Opened(c)
	}
	server := wire.NewServer(wire.Config{Listener: listener, Handler: w.s, Opened: opened})
	served := make(chan error, 1)
	go func() { served <- server.Serve(context.Background()) }()
	if w.client, err = wire.Dial(t.Context(), network.Dialer("client"), "node:9092", wire.ClientConfig{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		w.client.Close()
		w.s.Close()
		server.Close()
		<-served
		_ = w.b.Close()
	})
	w.apply(&record.TopicRecord{Name: topic, TopicID: fixtureTopic}, fixturePartition(0, replicas...))
	return w
}

// fixturePartition returns a partition of the fixture's topic that node 1 leads.
func fixturePartition(index int32, replicas ...int32) *record.PartitionRecord {
	part := record.NewPartitionRecord()
	part.PartitionID = index
	part.TopicID = fixtureTopic
	part.Replicas = replicas
	part.ISR = replicas
	part.Directories = make([]model.UUID, len(replicas))
	part.Leader = 1
	part.LeaderEpoch = 0
	part.PartitionEpoch = 0
	return part
}

// request sends a request in the version set on it and returns the response.
func (w *fixture) request(req kmsg.Request) kmsg.Response {
	w.t.Helper()
	resp, err := w.client.Do(w.t.Context(), req)
	if err != nil {
		w.t.Fatalf("%s version %d: %v", kmsg.NameForKey(req.Key()), req.GetVersion(), err)
	}
	return resp
}

// apply applies metadata records to the broker as one update.
func (w *fixture) apply(recs ...record.Metadata) {
	w.t.Helper()
	next, delta, err := w.img.Apply(w.img.Offset()+1, 1, recs)
	if err != nil {
		w.t.Fatal(err)
	}
	w.img = next
	w.b.Apply(next, delta)
}

// lead makes a node the partition's leader in a new epoch.
func (w *fixture) lead(node int32) {
	w.t.Helper()
	change := record.NewPartitionChangeRecord()
	change.PartitionID = 0
	change.TopicID = fixtureTopic
	change.Leader = node
	w.apply(change)
}
