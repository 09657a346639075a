package checkpoint_test

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/wait"
)

// sample returns a checkpoint of the present time, in which each group has an offset in each partition.
func sample(partitions int32, groups int) *checkpoint.Checkpoint {
	bubble.Elapse(time.Second)
	random := rand.New(rand.NewPCG(1, 2))
	c := &checkpoint.Checkpoint{
		Time:       time.Now().UTC(),
		Partitions: map[model.TopicIDPartition]checkpoint.Partition{},
		Groups:     map[string]checkpoint.Group{},
	}
	for group := range groups {
		c.Groups[strconv.Itoa(group)] = checkpoint.Group{Offsets: offsets{}}
	}
	for index := range partitions {
		id := model.TopicIDPartition{ID: model.UUID{1}, Partition: index}
		c.Partitions[id] = ends(0, 1<<60, 1<<60)
		for _, g := range c.Groups {
			g.Offsets[id] = checkpoint.Offset{Offset: model.Offset(random.Int64N(1 << 60))}
		}
	}
	return c
}

// stored returns the committed records of the topic.
func (r *rig) stored() (records []*kgo.Record) {
	r.t.Helper()
	_, err := statetopic.Read(r.Context(), r.client, model.StandbyTopic, time.Minute, func(record *kgo.Record) {
		records = append(records, record)
	})
	r.must(err)
	return records
}

func (r *rig) liveKeys() map[string]bool {
	keys := map[string]bool{}
	for _, record := range r.stored() {
		keys[string(record.Key)] = true
		if record.Value == nil {
			delete(keys, string(record.Key))
		}
	}
	return keys
}

func (r *rig) checkLast(s *checkpoint.Store, standby string, want *checkpoint.Checkpoint) {
	r.t.Helper()
	r.must(s.Sync(r.Context()))
	if got := s.Last(standby); !reflect.DeepEqual(got, want) {
		r.t.Errorf("standby %s has another checkpoint than the one that was saved last (none: %v)", standby, got == nil)
	}
}

func TestALargeCheckpointIsStoredInPartsAndOnlyOnce(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		s := r.store()
		large := sample(10_000, 10)
		r.must(s.Save(r.Context(), "dr", large))
		r.checkLast(r.store(), "dr", large)
		before := len(r.stored())

		unchanged := *large
		unchanged.Time = large.Time.Add(time.Second)
		unchanged.Instant = true
		r.must(s.Save(r.Context(), "dr", &unchanged))
		r.checkLast(s, "dr", &unchanged)
		if added := r.stored()[before:]; before < 5 || len(added) != 1 || len(added[0].Value) > 200 {
			t.Errorf("the checkpoint took %d records, and its repetition %d", before, len(added))
		}

		bubble.Elapse(time.Second)
		r.must(s.Save(r.Context(), "dr", sample(1, 1)))
		if keys := r.liveKeys(); len(keys) != 2 {
			t.Errorf("a small checkpoint leaves the keys %v", keys)
		}
	})
}

func TestACrashWhileSavingLeavesThePreviousCheckpoint(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		first := sample(2, 1)
		r.must(r.store().Save(r.Context(), "dr", first))
		crashed := r.begin(model.StandbyTopic)
		part := &kgo.Record{Topic: model.StandbyTopic, Key: []byte("checkpoint.0:dr"), Value: []byte("half")}
		r.must(crashed.ProduceSync(r.Context(), part).FirstErr())

		next := r.store()
		r.checkLast(next, "dr", first)
		second := sample(3, 1)
		r.must(next.Save(r.Context(), "dr", second))
		r.checkLast(r.store(), "dr", second)
	})
}

func TestAStaleCoordinatorCannotReplaceANewerCheckpoint(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		stale := r.store()
		current := r.store()
		r.must(stale.Save(r.Context(), "dr", sample(1, 0)))
		r.must(current.Sync(r.Context()))
		older := sample(2, 0)
		newer := sample(3, 0)
		r.must(current.Save(r.Context(), "dr", newer))
		for _, s := range []*checkpoint.Store{stale, current} {
			if err := s.Save(r.Context(), "dr", older); !errors.Is(err, checkpoint.ErrStale) {
				t.Errorf("got %v, want ErrStale", err)
			}
			r.checkLast(s, "dr", newer)
		}

		// A clock that is ahead does not lock the other brokers out.
		ahead := sample(4, 0)
		ahead.Time = ahead.Time.Add(time.Hour)
		r.must(current.Save(r.Context(), "dr", ahead))
		r.must(stale.Sync(r.Context()))
		r.must(stale.Save(r.Context(), "dr", sample(5, 0)))
	})
}

func TestACheckpointMayBeReadBeforeThePreviousOneIsSaved(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		s := r.store()
		first := sample(1, 0)
		second := sample(2, 0)
		bubble.Elapse(time.Second)
		r.must(s.Save(r.Context(), "dr", first))
		r.must(s.Save(r.Context(), "dr", second))
	})
}

func TestStandbysShareTheTopic(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		s := r.store()
		other := r.store()
		kept := sample(1, 1)
		r.must(s.Save(r.Context(), "a.b:c", kept))
		<-other.Changed()
		r.must(s.Save(r.Context(), "a", sample(2, 1)))
		r.must(s.Settings("a").Save(r.Context(), []byte("its ACLs")))
		readBefore := sample(3, 1)
		bubble.Elapse(time.Second)
		r.must(s.Discard(r.Context(), "a"))
		if err := s.Save(r.Context(), "a", readBefore); !errors.Is(err, checkpoint.ErrStale) || s.Last("a") != nil {
			t.Errorf("a checkpoint from before the last one was discarded: got %v, want ErrStale", err)
		}
		if got, err := other.Settings("a").Load(r.Context()); err != nil || string(got) != "its ACLs" {
			t.Errorf("got %q, %v", got, err)
		}
		r.must(other.Delete(r.Context(), "a"))
		r.checkLast(s, "a", nil)
		r.checkLast(s, "a.b:c", kept)
		if got, err := s.Settings("a").Load(r.Context()); err != nil || got != nil || len(r.liveKeys()) != 2 {
			t.Errorf("got %q, %v and the keys %v", got, err, r.liveKeys())
		}
	})
}

func TestTheStoreStartsAgainAfterItsTopicIsDeleted(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		s := r.store()
		r.must(s.Save(r.Context(), "dr", sample(1, 1)))
		_, err := r.admin.DeleteTopic(r.Context(), model.StandbyTopic)
		r.must(err)
		wait.Until(t, "the loss is noticed", func() bool { return s.Last("dr") == nil })
		next := sample(1, 1)
		r.must(s.Save(r.Context(), "dr", next))
		r.checkLast(r.store(), "dr", next)
	})
}
