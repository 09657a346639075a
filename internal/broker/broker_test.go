package broker

import (
	"context"
	"encoding/binary"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
)

// fixture is a broker on an in-memory disk, whose metadata the test supplies.
type fixture struct {
	t   *testing.T
	b   *Broker
	img *image.Image
	mem *vfs.Mem
}

func newFixture(t *testing.T, props map[string]string) *fixture {
	t.Helper()
	return newFixtureWith(t, props, nil)
}

// newFixtureWith is like newFixture but uses the given transaction coordinator.
func newFixtureWith(t *testing.T, props map[string]string, txns TxnCoordinator) *fixture {
	t.Helper()
	all := config.Default()
	maps.Copy(all, props)
	settings, _, err := config.Load(all)
	if err != nil {
		t.Fatal(err)
	}
	w := &fixture{t: t, img: image.Empty(), mem: vfs.NewMem()}
	w.start(settings, txns)
	t.Cleanup(func() { _ = w.b.Close() })
	return w
}

// start creates the broker on the fixture's disk, and loads the fixture's image.
func (w *fixture) start(settings *config.Config, txns TxnCoordinator) {
	w.t.Helper()
	src := rand.New(rand.NewPCG(1, 2))
	f, err := storage.OpenLogDir(storage.LogDirConfig{
		FS: w.mem, Path: "/data", ClusterID: "any words", NodeID: 1,
		NewID: func() model.UUID { return model.RandomUUID(src.Uint64) },
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.b = New(Config{
		NodeID: 1, Settings: settings, LogDirs: []*storage.LogDir{f}, Codecs: batch.NewCodecs(),
		Rand: rand.New(rand.NewPCG(3, 4)), Txns: txns, Log: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
	})
	if err := w.b.Load(w.img); err != nil {
		w.t.Fatal(err)
	}
}

// apply applies the records to the broker as one metadata delta.
func (w *fixture) apply(recs ...record.Metadata) {
	w.t.Helper()
	next, delta, err := w.img.Apply(w.img.Offset()+1, 1, recs)
	if err != nil {
		w.t.Fatal(err)
	}
	w.img = next
	w.b.Apply(next, delta)
}

func topicRecord(name string, id model.UUID) record.Metadata {
	return &record.TopicRecord{Name: name, TopicID: id}
}

// partitionRecord returns a record for partition 0 with node 1 as its leader.
func partitionRecord(id model.UUID, epoch int32, replicas ...int32) record.Metadata {
	r := record.NewPartitionRecord()
	r.PartitionID = 0
	r.TopicID = id
	r.Replicas = replicas
	r.ISR = replicas
	r.Leader = replicas[0]
	r.LeaderEpoch = epoch
	r.PartitionEpoch = epoch
	r.Directories = make([]model.UUID, len(replicas))
	return r
}

// lead makes a node the leader of a topic's partition 0, in a new epoch.
func (w *fixture) lead(topic model.UUID, node int32) {
	w.t.Helper()
	change := record.NewPartitionChangeRecord()
	change.PartitionID = 0
	change.TopicID = topic
	change.Leader = node
	w.apply(change)
}

// write writes a record with acks=1.
func (w *fixture) write(p *Partition) {
	w.t.Helper()
	done := make(chan error, 1)
	wr := NewWrite(func(w *Write) { done <- w.Err })
	wr.Acks = 1
	p.Write(wr, plainBatch(), time.Now().UnixMilli())
	if err := <-done; err != nil {
		w.t.Fatal(err)
	}
}

func plainBatch() []byte {
	b := batch.NewCodecs().NewBuilder(batch.Plain(0, model.NoEpoch))
	b.Add(time.Now().UnixMilli(), nil, []byte("x"))
	out, err := b.Build()
	if err != nil {
		panic(err)
	}
	return out
}

// A broker that lags behind the metadata log gets a topic's deletion and the creation of another
// with the same name in one delta.
func TestATopicRecreatedInOneDeltaWorks(t *testing.T) {
	w := newFixture(t, nil)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1))
	for i := range 20 { // the topics of a delta are unordered
		next := model.UUID{10, byte(i)}
		w.apply(&record.RemoveTopicRecord{TopicID: id}, topicRecord("t", next), partitionRecord(next, 0, 1))
		id = next
		topic := w.b.Topic("t")
		if topic == nil || topic.ID != id {
			t.Fatalf("round %d: the name leads to %+v", i, topic)
		}
		if _, err := topic.Partition(0).Lead(model.NoEpoch); err != nil {
			t.Fatalf("round %d: %v", i, err)
		}
	}
}

// A request may time out while its batch is being written. The timeout then applies to the wait for
// replication that follows.
func TestAWriteAbandonedDuringItsAppendFinishes(t *testing.T) {
	w := newFixture(t, nil)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1, 2)) // node 2 never fetches
	p := w.b.Topic("t").Partition(0)
	done := make(chan error, 2)
	wr := NewWrite(func(w *Write) { done <- w.Err })
	wr.Acks = AcksAll
	wr.Written = func(w *Write) { w.Abandon(ErrTimeout) } // not parked yet
	p.Write(wr, plainBatch(), time.Now().UnixMilli())
	select {
	case err := <-done:
		if err != ErrTimeout {
			t.Fatal(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("the write waits for ever")
	}
	wr.Written = nil // the Write can be reused
	p.Write(wr, plainBatch(), time.Now().UnixMilli())
	wr.Abandon(ErrTimeout)
	if err := <-done; err != ErrTimeout {
		t.Fatal(err)
	}
	if len(done) != 0 {
		t.Fatal("finished twice")
	}
}

// A fetch that reads before a leader change and parks after it must be woken immediately.
func TestParkingAfterARoleChangeFiresAtOnce(t *testing.T) {
	w := newFixture(t, nil)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1, 2))
	p := w.b.Topic("t").Partition(0)
	saw := p.Read(Read{MaxBytes: 1, Replica: -1, Epoch: model.NoEpoch, LastEpoch: model.NoEpoch})
	change := record.NewPartitionChangeRecord()
	change.PartitionID = 0
	change.TopicID = id
	change.Leader = 2
	w.apply(change)
	fired := make(chan struct{})
	p.Park(&Poll{Fire: func() { close(fired) }}, &saw, false)
	select {
	case <-fired:
	default:
		t.Fatal("the poll is parked, although its answer is another by now")
	}
}

// If part of a coordinator's append fails, the coordinator gets the error and no commit callback.
func TestACoordinatorsAppendThatFailsInPartIsNotCommitted(t *testing.T) {
	w := newFixture(t, nil)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1))
	p := w.b.Topic("t").Partition(0)
	var written []error
	log := shardLog{p}
	log.Append([]batch.Batch{{1, 2, 3}, plainBatch()}, 0,
		func(_ model.Offset, err error) { written = append(written, err) },
		func(error) { t.Error("told that it is committed") })
	if err := p.Log().Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	landed := make(chan error, 1) // completes after all earlier waiters
	log.Append([]batch.Batch{plainBatch(), plainBatch()}, 0, func(model.Offset, error) {}, func(err error) {
		landed <- err
	})
	if err := <-landed; err != nil {
		t.Fatal(err)
	}
	if len(written) != 1 || written[0] == nil {
		t.Fatalf("written: %v, want one error", written)
	}
}

// A leader whose log was truncated since its previous leadership wakes its followers for every
// append, not only for those beyond its former log end offset.
func TestFollowersOfATruncatedLeaderAreWoken(t *testing.T) {
	w := newFixture(t, nil)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1, 2))
	p := w.b.Topic("t").Partition(0)
	for range 5 {
		w.write(p)
	}
	w.lead(id, 2)
	if err := p.Log().Truncate(p.Role().Epoch, 1, destructive.Truncation.Because("a test")); err != nil {
		t.Fatal(err)
	}
	w.lead(id, 1)
	saw := p.Read(Read{Offset: 1, MaxBytes: 1, Replica: 2, Broker: -1, Epoch: model.NoEpoch, LastEpoch: model.NoEpoch})
	if saw.Err != nil || saw.End != 1 {
		t.Fatalf("%v, end %d", saw.Err, saw.End)
	}
	fired := make(chan struct{})
	p.Park(&Poll{Fire: func() { close(fired) }}, &saw, true)
	w.write(p)
	select {
	case <-fired:
	default:
		t.Fatal("a follower sleeps on although there is a record for it")
	}
}

// A follower's fetch may be blocked on the disk while the leadership moves away and back. The
// follower may have truncated its log since, so the fetch offset must be ignored.
func TestAFetchOfAnEarlierEpochIsIgnored(t *testing.T) {
	w := newFixture(t, nil)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1, 2))
	p := w.b.Topic("t").Partition(0)
	w.write(p)
	role := p.Role()
	w.lead(id, 2)
	w.lead(id, 1)
	p.fetched(&Read{Replica: 2, Offset: 1, Broker: -1}, role, time.Now())
	if p.High() != 0 {
		t.Errorf("the high watermark is %d; in this epoch the follower has said nothing yet", p.High())
	}
	p.fetched(&Read{Replica: 2, Offset: 1, Broker: -1}, p.Role(), time.Now())
	if p.High() != 1 {
		t.Errorf("the high watermark is %d", p.High())
	}
}

// A change of the replica set bumps the leader epoch without changing the leader. Appended writes
// stay in the log, and are acknowledged once the new ISR has them.
func TestWritesOutliveANewEpochOfTheSameLeader(t *testing.T) {
	w := newFixture(t, nil)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1, 2)) // node 2 never fetches
	done := make(chan error, 1)
	wr := NewWrite(func(w *Write) { done <- w.Err })
	wr.Acks = AcksAll
	w.b.Topic("t").Partition(0).Write(wr, plainBatch(), time.Now().UnixMilli())
	change := record.NewPartitionChangeRecord()
	change.PartitionID = 0
	change.TopicID = id
	change.Leader = 1
	change.Replicas = []int32{1}
	change.ISR = []int32{1}
	change.Directories = make([]model.UUID, 1)
	w.apply(change)
	select {
	case err := <-done:
		if err != nil {
			t.Fatalf("%v: its producer writes the record again", err)
		}
	case <-time.After(time.Minute):
		t.Fatal("the write waits for ever")
	}
}

// A leader may accept a batch of any size up to socket.request.max.bytes. A follower must accept
// the Fetch response that contains such a batch, or replication would never get past the batch.
func TestAFollowerAcceptsResponsesOfAnySize(t *testing.T) {
	w := newFixture(t, nil)
	ours, leaders := net.Pipe()
	w.b.cfg.Dial = func(context.Context, string, string) (net.Conn, error) { return ours, nil }
	leader := &record.RegisterBrokerRecord{
		BrokerID:  2,
		EndPoints: []record.BrokerEndpoint{{Name: w.b.cfg.Settings.InterBroker(), Host: "leader", Port: 9092}},
	}
	id := model.UUID{9}
	w.apply(leader)
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 2, 1))
	if _, err := leaders.Read(make([]byte, 4<<10)); err != nil { // the follower's Fetch request
		t.Fatal(err)
	}
	if _, err := leaders.Write(binary.BigEndian.AppendUint32(nil, 200<<20)); err != nil {
		t.Fatal(err)
	}
	if _, err := leaders.Write(make([]byte, 4<<10)); err != nil {
		t.Errorf("the beginning of an answer of 200 MiB: %v", err)
	}
	leaders.Close()
}
