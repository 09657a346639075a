package copier_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/copier"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	standby = "s"
	topic   = "t"
)

var (
	topicID = model.UUID{15: 77, 0: 1}
	first   = model.TopicIDPartition{ID: topicID}
)

// A site is a cluster whose topic is a mirror. In a source, that lets a test write any batches, and lose them.
type site struct {
	*memcluster.Cluster

	t *testing.T
}

func newSite(t *testing.T, nodes int, seed uint64) *site {
	c := tiertest.New(t, nodes, nil).Cluster
	c.Seed = seed
	c.Start(c.Nodes...)
	return &site{Cluster: c, t: t}
}

func (s *site) change(c mirror.Change) {
	s.t.Helper()
	c.Standby = standby
	wait.For(s.t, "the change", func() error { return s.Running().Broker().ChangeMirror(s.Context(), c) })
	for _, n := range s.Nodes {
		if n.Node != nil {
			wait.For(s.t, "the metadata", func() error { return n.CatchUp(s.Context()) })
		}
	}
}

func (s *site) mirror(of model.ClusterID, t mirror.NewTopic) {
	s.t.Helper()
	s.change(mirror.Change{
		Define: &mirror.Standby{
			Name: standby, SourceID: of, ReplicationFactor: int16(len(s.Nodes)),
			Client: map[string]string{"bootstrap.servers": "n1:9092"},
		},
		Create: []mirror.NewTopic{t},
	})
}

// leader returns the leader's replica of the first partition.
func (s *site) leader() (p *broker.Partition) {
	s.t.Helper()
	wait.Until(s.t, "a leader", func() bool {
		p = s.Leader(topic, 0).Broker().Topic(topic).Partition(0)
		return p.Role().Leading
	})
	return p
}

// write appends batches at their offsets, with placeholders between them.
func (s *site) write(batches ...batch.Batch) {
	s.t.Helper()
	p := s.leader()
	for _, b := range batches {
		holes := storage.AppendPlaceholders(nil, p.Log().EndOffset(), b.BaseOffset(), 0)
		var all []batch.Batch
		for hole := range slices.Chunk(holes, batch.HeaderSize) {
			all = append(all, hole)
		}
		copied, err := p.Copy(p.Role().Epoch, append(all, slices.Clone(b)))
		if err == nil {
			s.Leader(topic, 0).Broker().FlushJournals()
			err = <-copied.Committed
		}
		if err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *site) rewind(to model.Offset) {
	s.t.Helper()
	at := mirror.PartitionEpoch{TopicIDPartition: first, LeaderEpoch: s.leader().Role().Epoch}
	s.change(mirror.Change{Rewinds: []mirror.PartitionRewind{{PartitionEpoch: at, Offset: to}}})
	wait.Until(s.t, "the rewind", func() bool { return s.leader().Role().Epoch > at.LeaderEpoch })
}

func (s *site) deleteBelow(offset model.Offset) {
	s.t.Helper()
	if err := s.Leader(topic, 0).Broker().RaiseMirrorStart(s.Context(), s.leader(), offset); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) stored() mirror.Partition { return mirror.OfPartition(s.Running().Image(), first) }

// read returns the records of the first partition as "offset:value".
func (s *site) read(isolation fetch.Isolation) (records []string) {
	s.t.Helper()
	p := s.leader()
	cluster := fetch.Via(s.Client())
	cursor := fetch.NewCursor(topic, p.Topic.ID, 0, fetch.At(fetch.Earliest))
	for {
		requests := []fetch.Request{{Cursor: cursor, LeaderEpoch: int32(p.Role().Epoch)}}
		r := &cluster.Fetch(s.Context(), int32(p.Role().Leader), requests, fetch.Options{Isolation: isolation})[0]
		cluster.NewDecoder(1<<30).Decode(r, func(_ fetch.Kind, decoded []*kgo.Record) {
			for _, record := range decoded {
				records = append(records, fmt.Sprintf("%d:%s", record.Offset, record.Value))
			}
		})
		if r.Err != nil {
			s.t.Fatal(r.Err)
		}
		if !r.Advanced() {
			return records
		}
		cursor = r.Cursor
	}
}

// A rig is a source and a standby, whose copiers the test starts.
type rig struct {
	t        *testing.T
	src, dst *site
	// address is the cluster to which new connections of the copiers go.
	address  atomic.Pointer[site]
	saved    atomic.Pointer[copier.Saved]
	copiers  map[int32]*copier.Copier
	stop     func()
	options  []kgo.Opt    // of the copiers' clients
	received atomic.Int64 // bytes, by those clients
}

// withRig runs a test with two clusters of one node, which both have the topic.
func withRig(t *testing.T, configs map[string]string, test func(*rig)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 1)
		described := mirror.NewTopic{Name: topic, SourceID: topicID, Partitions: 1, Configs: configs}
		r.src.mirror("elsewhere", described)
		r.dst.mirror(r.src.Running().ClusterID(), described)
		test(r)
	})
}

func newRig(t *testing.T, sourceNodes, standbyNodes int) *rig {
	r := &rig{t: t, src: newSite(t, sourceNodes, 1), dst: newSite(t, standbyNodes, 2)}
	r.address.Store(r.src)
	return r
}

// start starts new copiers, which know nothing of earlier ones.
func (r *rig) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	r.stop = func() {
		cancel()
		running.Wait()
	}
	r.t.Cleanup(r.stop)
	r.create()
	for _, c := range r.copiers {
		running.Go(func() { c.Run(ctx) })
	}
}

// create creates copiers that do not run.
func (r *rig) create() {
	r.copiers = map[int32]*copier.Copier{}
	for _, n := range r.dst.Nodes {
		c := copier.New(copier.Config{
			Broker: n.Broker(), Codecs: n.Codecs(), Metrics: n.Metrics(), Log: slog.New(slog.DiscardHandler),
			Connect: r.connect,
			Saved: func(string, model.TopicIDPartition) (copier.Saved, bool) {
				if saved := r.saved.Load(); saved != nil {
					return *saved, true
				}
				return copier.Saved{}, false
			},
		})
		n.WatchMetadata(c.MetadataChanged)
		r.copiers[n.ID] = c
	}
}

func (r *rig) connect(_ mirror.Standby, opts ...kgo.Opt) (*kgo.Client, error) {
	var seeds []string
	for _, n := range r.src.Nodes {
		seeds = append(seeds, n.BrokerAddr())
	}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := r.address.Load().Net.Dialer(copierHost)(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return countedConn{conn, &r.received}, nil
	}
	own := []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.Dialer(dial), kgo.DisableClientMetrics()}
	return kgo.NewClient(slices.Concat(own, r.options, opts)...)
}

const copierHost = "standby"

type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

// report returns that of the first partition.
func (r *rig) report() copier.Report {
	for _, report := range r.copiers[r.dst.Leader(topic, 0).ID].Reports(standby) {
		if report.ID.Partition == 0 {
			return report
		}
	}
	return copier.Report{}
}

// awaitCopy waits until the first partition has all that the source has.
func (r *rig) awaitCopy() (report copier.Report) {
	r.t.Helper()
	wait.For(r.t, "the copy", func() error {
		report = r.report()
		end := r.src.leader().High()
		if !report.Validated || report.High != end || report.SourceEnd != end || report.Problem != "" {
			return fmt.Errorf("the source ends at %d, and the report is %+v", end, report)
		}
		return nil
	})
	return report
}

func (r *rig) awaitStop(cause mirror.Cause, agreed model.Offset) {
	r.t.Helper()
	wait.Within(r.t, 2*time.Minute, "the stop", func() error {
		if r.dst.stored().Stop == nil {
			return fmt.Errorf("%+v", r.report())
		}
		return nil
	})
	if stop := r.dst.stored().Stop; stop.Cause != cause || stop.Agreed != agreed {
		r.t.Fatalf("the stop is %+v, want %s with agreed offset %d", stop, cause, agreed)
	}
	if report := r.report(); report.Validated {
		r.t.Errorf("the report of a stopped partition is %+v", report)
	}
}

func (r *rig) wantEqual() {
	r.t.Helper()
	for _, isolation := range []fetch.Isolation{fetch.ReadCommitted, fetch.ReadUncommitted} {
		if got, want := r.dst.read(isolation), r.src.read(isolation); !slices.Equal(got, want) || len(want) == 0 {
			r.t.Errorf("at isolation level %d, the mirror has %v and the source %v", isolation, got, want)
		}
	}
}

func (r *rig) verify() standbyop.Verification {
	r.t.Helper()
	req := standbyop.VerifyRequest{Name: standby, Topic: topic, To: model.NoOffset}
	v, err := r.copiers[r.dst.Leader(topic, 0).ID].Verify(r.dst.Context(), req)
	if err != nil || v.Next < v.To {
		r.t.Fatalf("Verify = %+v, %v", v, err)
	}
	return v
}

// records returns a batch with a record for each value, which is also its key.
func records(base model.Offset, values ...string) batch.Batch {
	return build(batch.Plain(base, 0), values)
}

func transaction(producer int64, base model.Offset, values ...string) batch.Batch {
	return build(batch.BuilderOptions{Base: base, Producer: model.Producer{ID: producer}, Transactional: true}, values)
}

func marker(producer int64, offset model.Offset, commit bool) batch.Batch {
	b := batch.EndTxnMarker(model.Producer{ID: producer}, commit, 0, timestamp)
	b.SetBaseOffset(offset)
	return b
}

// timestamp is a second before a synctest bubble starts.
const timestamp = 946684799000

func build(opts batch.BuilderOptions, values []string) batch.Batch {
	var builder batch.Builder
	builder.Reset(opts)
	for _, value := range values {
		builder.Add(timestamp, []byte(value), []byte(value))
	}
	b, err := builder.Build()
	if err != nil {
		panic(err)
	}
	return b
}
