package copier_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A responseStall holds back the next response of a kind for as long as a test does something.
type responseStall struct {
	key  kmsg.Key
	next chan func()
}

func (s responseStall) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key != s.key.Int16() {
		return
	}
	select {
	case stall := <-s.next:
		stall()
	default:
	}
}

// withOldSource is withRig for a source before Kafka 3.1. From 2.8 on, its metadata has topic IDs.
func withOldSource(t *testing.T, hasIDs bool, test func(*rig)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 1)
		versions := kversion.Stable()
		// This version has no leader epoch either. Kafka starts those of a new topic at 0, but Ottla does not.
		versions.SetMaxKeyVersion(kmsg.Fetch.Int16(), 8)
		r.options = []kgo.Opt{kgo.MaxVersions(versions)}
		described := mirror.NewTopic{Name: topic, SourceID: topicID, Partitions: 1}
		r.src.mirror("elsewhere", described)
		if !hasIDs {
			described.SourceID = model.ZeroUUID
		}
		r.dst.mirror(r.src.Running().ClusterID(), described)
		test(r)
	})
}

// A copier that is stalled while the topic is missing gets no error.
func TestTopicRecreatedBetweenTwoFetchesByNameIsNotMixedWithItsCopy(t *testing.T) {
	for name, c := range map[string]struct {
		hasIDs bool
		values []string
		stall  time.Duration
		cause  mirror.Cause
	}{
		"with IDs":           {hasIDs: true, values: []string{"a", "other"}, cause: mirror.Recreated},
		"without IDs":        {values: []string{"b", "other"}, cause: mirror.Truncated},
		"of the same length": {values: []string{"b"}, stall: 3 * time.Second, cause: mirror.Truncated},
	} {
		t.Run(name, func(t *testing.T) {
			withOldSource(t, c.hasIDs, func(r *rig) {
				stall := responseStall{key: kmsg.Fetch, next: make(chan func())}
				r.options = append(r.options, kgo.WithHooks(stall))
				r.src.write(records(0, "a"))
				r.start()
				time.Sleep(5 * time.Second) // until the partition is in the tail fetcher
				recreated := make(chan struct{})
				stall.next <- func() { <-recreated }
				r.src.change(mirror.Change{Drop: []model.UUID{topicID}, Erase: true})
				r.src.change(mirror.Change{Create: []mirror.NewTopic{{Name: topic, Partitions: 1}}})
				for i, value := range c.values {
					r.src.write(records(model.Offset(i), value))
				}
				time.Sleep(c.stall)
				close(recreated)
				time.Sleep(time.Minute)
				if got := r.dst.read(fetch.ReadUncommitted); !slices.Equal(got, []string{"0:a"}) {
					r.t.Errorf("the mirror has %v", got)
				}
				stop := mirror.OfPartition(r.dst.Running().Image(), r.dst.leader().ID()).Stop
				if stop == nil || stop.Cause != c.cause {
					r.t.Errorf("stop = %+v", stop)
				}
			})
		})
	}
}

func TestFetchesByNameRepeatABatchOnlyWithoutOtherEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		hasIDs bool
		start  model.Offset
		times  int64 // that each batch is fetched
	}{
		"with IDs":       {hasIDs: true, times: 1},
		"a short log":    {times: 2},
		"a long history": {start: 1 << 30, times: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withOldSource(t, c.hasIDs, func(r *rig) {
				const count = 10
				value := strings.Repeat("x", 10_000)
				r.src.write(records(c.start, value))
				r.start()
				r.awaitCopy()
				r.received.Store(0)
				for i := range model.Offset(count) {
					r.src.write(records(c.start+1+i, value))
					r.awaitCopy()
				}
				if times := r.received.Load() / int64(count*len(records(0, value))); times != c.times {
					r.t.Errorf("each batch was fetched %d times", times)
				}
			})
		})
	}
}
