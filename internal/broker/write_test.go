package broker

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/storage/producer"
)

func TestAcksDetermineWhatAWriteWaitsFor(t *testing.T) {
	for name, c := range map[string]struct {
		acks                          int16
		beforeSync, beforeReplication error
	}{
		"acks=0":   {0, nil, nil},
		"acks=1":   {1, errUnfinished, nil},
		"acks=all": {AcksAll, errUnfinished, errUnfinished},
	} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{1, 2}, func(_ *testing.T, r *replicaRig) {
				r.write(r.p) // creates the files, which also needs syncs
				resume := r.blockSyncs()
				w := r.produce(c.acks, plainBatch())
				r.wantResult(w, c.beforeSync)
				resume()
				r.wantResult(w, c.beforeReplication)
				r.fetch(followerRead(2, 2))
				r.wantResult(w, nil)
			})
		})
	}
}

func TestHighWatermarkWaitsForTheLeadersSync(t *testing.T) {
	withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
		r.write(r.p)
		resume := r.blockSyncs()
		w := r.produce(AcksAll, plainBatch())
		if _, got := r.fetch(followerRead(2, 1)); !slices.Equal(got, []model.Offset{1}) {
			t.Errorf("before the leader's sync, the follower gets the offsets %v, want 1", got)
		}
		r.fetch(followerRead(2, 2))
		r.wantHigh(1)
		r.wantResult(w, errUnfinished)
		resume()
		r.wantHigh(2)
		r.wantResult(w, nil)
	})
}

func TestHighWatermarkFollowsTheSlowestMemberOfTheISR(t *testing.T) {
	withReplica(t, []int32{1, 2, 3}, func(_ *testing.T, r *replicaRig) {
		first := r.produce(AcksAll, plainBatch())
		second := r.produce(AcksAll, plainBatch())
		r.fetch(followerRead(2, 2))
		r.wantHigh(0)
		r.wantResult(first, errUnfinished)

		r.fetch(followerRead(3, 1))
		r.wantHigh(1)
		r.wantResult(first, nil)
		r.wantResult(second, errUnfinished)

		r.setISR(1, 2)
		r.wantHigh(2)
		r.wantResult(second, nil)
	})
}

func TestARejectedWriteAppendsNothing(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*replicaRig)
		records []byte
		want    error
	}{
		"another leader": {func(r *replicaRig) { r.lead(r.id, 2) }, plainBatch(), ErrNotLeader},
		"too few in-sync replicas": {func(r *replicaRig) {
			r.configure("min.insync.replicas", "2")
			r.setISR(1)
		}, plainBatch(), ErrNotEnoughReplicas},
		"too large":   {func(r *replicaRig) { r.configure("max.message.bytes", "64") }, plainBatch(), ErrTooLarge},
		"wrong CRC":   {func(*replicaRig) {}, damaged(plainBatch()), batch.ErrCorrupt},
		"two batches": {func(*replicaRig) {}, slices.Concat(plainBatch(), plainBatch()), batch.ErrInvalid},
	} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
				c.prepare(r)
				r.wantResult(r.produce(AcksAll, c.records), c.want)
				if end := r.p.Log().EndOffset(); end != 0 {
					t.Errorf("the log ends at %d, want 0", end)
				}
			})
		})
	}
}

func TestAWaitingWriteFailsWithTheLeadership(t *testing.T) {
	for name, c := range map[string]struct {
		happen func(*replicaRig)
		want   error
	}{
		"another leader": {func(r *replicaRig) { r.lead(r.id, 2) }, ErrNotLeader},
		"no leader":      {func(r *replicaRig) { r.lead(r.id, -1) }, ErrNotLeader},
		"deleted topic":  {func(r *replicaRig) { r.apply(&record.RemoveTopicRecord{TopicID: r.id}) }, ErrTopicDeleted},
	} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{1, 2}, func(_ *testing.T, r *replicaRig) {
				w := r.produce(AcksAll, plainBatch())
				r.wantResult(w, errUnfinished)
				c.happen(r)
				r.wantResult(w, c.want)
			})
		})
	}
}

// A producer that retries a batch must not learn of a success before the original batch is replicated.
func TestADuplicateIsAcknowledgedWithItsOriginal(t *testing.T) {
	withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
		send := func(sequence int32) pendingWrite {
			options := batch.BuilderOptions{Epoch: model.NoEpoch, Producer: model.Producer{ID: 7}, Sequence: sequence}
			return r.produce(AcksAll, batchOf(t, options))
		}
		send(0)
		later := send(1)
		duplicate := send(0)
		r.wantResult(duplicate, errUnfinished)
		r.wantResult(send(5), producer.ErrSequence)

		r.fetch(followerRead(2, 1))
		r.wantResult(duplicate, nil)
		r.wantResult(later, errUnfinished)
		if end := r.p.Log().EndOffset(); duplicate.Base != 0 || end != 2 {
			t.Errorf("the duplicate has the offset %d and the log ends at %d, want 0 and 2", duplicate.Base, end)
		}
	})
}
