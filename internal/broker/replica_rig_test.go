package broker

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
)

// errUnfinished is the result of a write that the broker has neither acknowledged nor rejected.
var errUnfinished = errors.New("the write has not finished")

// replicaRig is a broker with node ID 1 that hosts partition 0 of the topic "t". The test plays the producers, the
// consumers, the followers and the controller. It runs in a synctest bubble, so it can tell that a request still waits.
type replicaRig struct {
	*fixture
	id model.UUID
	p  *Partition
}

// withReplica runs a test on a partition in leader epoch 0. All replicas are in the ISR, and the first is the leader.
func withReplica(t *testing.T, replicas []int32, test func(*testing.T, *replicaRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &replicaRig{fixture: newFixture(t, nil), id: model.UUID{9}}
		r.apply(topicRecord("t", r.id), partitionRecord(r.id, 0, replicas...))
		r.p = r.b.Topic("t").Partition(0)
		test(t, r)
	})
}

// settle lets the broker finish all work that does not depend on the test.
func settle() { bubble.Elapse(10 * time.Millisecond) }

// A pendingWrite is a write that may not have finished yet.
type pendingWrite struct {
	*Write
	done chan struct{}
}

// produce writes a batch, and returns once the write has finished or waits.
func (r *replicaRig) produce(acks int16, records []byte) pendingWrite {
	done := make(chan struct{})
	w := NewWrite(func(*Write) { close(done) })
	w.Acks = acks
	go r.p.Write(w, records, time.Now().UnixMilli())
	settle()
	return pendingWrite{w, done}
}

// wantResult checks the result of a write so far.
func (r *replicaRig) wantResult(w pendingWrite, want error) {
	r.t.Helper()
	settle()
	got := errUnfinished
	select {
	case <-w.done:
		got = w.Err
	default:
	}
	if !errors.Is(got, want) {
		r.t.Errorf("the write with acks=%d has the result %v, want %v", w.Acks, got, want)
	}
}

func (r *replicaRig) wantHigh(want model.Offset) {
	r.t.Helper()
	settle()
	if got := r.p.High(); got != want {
		r.t.Errorf("the high watermark is %d, want %d", got, want)
	}
}

// blockSyncs makes each sync of a file wait until resume is called.
func (r *replicaRig) blockSyncs() (resume func()) {
	resumed := make(chan struct{})
	r.mem.OnOp(func(op vfs.Op) {
		if op.Kind == vfs.OpSync {
			<-resumed
		}
	})
	resume = sync.OnceFunc(func() { close(resumed) })
	r.t.Cleanup(resume)
	return resume
}

// consumerRead returns the read of a consumer that sends no epochs.
func consumerRead(offset model.Offset) Read {
	return Read{
		Offset: offset, MaxBytes: 1 << 20, Replica: -1, Broker: -1, Epoch: model.NoEpoch, LastEpoch: model.NoEpoch,
	}
}

// followerRead returns the read of a follower that has all records below the offset.
func followerRead(follower model.NodeID, offset model.Offset) Read {
	read := consumerRead(offset)
	read.Replica = follower
	return read
}

// fetch returns the result of a read, and the base offsets of its batches.
func (r *replicaRig) fetch(read Read) (s Slice, offsets []model.Offset) {
	r.t.Helper()
	s = r.p.Read(read)
	if s.Err != nil || s.Diverges {
		return s, nil
	}
	defer s.Chunk.Close()
	data := make([]byte, s.Chunk.Len())
	if n, err := s.Chunk.ReadAt(data, 0); n != len(data) {
		r.t.Fatal(err)
	}
	for b, err := range batch.All(data) {
		if err != nil {
			r.t.Fatal(err)
		}
		offsets = append(offsets, b.BaseOffset())
	}
	return s, offsets
}

// change applies a change of the partition that the controller has committed.
func (r *replicaRig) change(edit func(*record.PartitionChangeRecord)) {
	r.t.Helper()
	change := record.NewPartitionChangeRecord()
	change.PartitionID = 0
	change.TopicID = r.id
	edit(change)
	r.apply(change)
}

func (r *replicaRig) setISR(isr ...int32) {
	r.t.Helper()
	r.change(func(c *record.PartitionChangeRecord) { c.ISR = isr })
}

// configure sets a config of the topic.
func (r *replicaRig) configure(name, value string) {
	r.t.Helper()
	r.apply(&record.ConfigRecord{ResourceType: int8(image.TopicConfig), ResourceName: "t", Name: name, Value: &value})
}

// batchOf returns a batch of one record.
func batchOf(t *testing.T, options batch.BuilderOptions) []byte {
	t.Helper()
	b := batch.NewCodecs().NewBuilder(options)
	b.Add(time.Now().UnixMilli(), nil, []byte("x"))
	records, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return records
}

// damaged changes the last byte of a batch, so that its CRC does not match.
func damaged(records []byte) []byte {
	records[len(records)-1]++
	return records
}
