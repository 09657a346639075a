package statetopic_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

const topic = "t"

// A state is the values that a follower has applied. A test locks gate to stall the follower.
type state struct {
	*statetopic.Follower
	t      *testing.T
	gate   sync.Mutex
	stalls chan struct{} // receives before each wait for gate
	values []string

	isolation fetch.Isolation // of Sync
}

func follow(t *testing.T, bootstrap string) *state {
	s := &state{t: t, stalls: make(chan struct{}, 100), isolation: fetch.ReadUncommitted}
	var err error
	s.Follower, err = statetopic.Follow(statetopic.Config{
		Topic:   topic,
		Options: []kgo.Opt{kgo.SeedBrokers(bootstrap), kgo.MetadataMinAge(10 * time.Millisecond)},
		Apply: func(records []*kgo.Record) {
			s.stalls <- struct{}{}
			s.gate.Lock()
			defer s.gate.Unlock()
			for _, r := range records {
				s.values = append(s.values, string(r.Value))
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func (s *state) sync() error {
	ctx, cancel := context.WithTimeout(s.t.Context(), testbed.Timeout)
	defer cancel()
	return s.Sync(ctx, s.isolation)
}

func (s *state) expect(want ...string) {
	s.t.Helper()
	if err := s.sync(); err != nil {
		s.t.Fatal(err)
	}
	s.gate.Lock()
	defer s.gate.Unlock()
	if !slices.Equal(s.values, want) {
		s.t.Fatalf("got %q, want %q", s.values, want)
	}
}

func (s *state) expectLoss(cause string) {
	s.t.Helper()
	if err := s.sync(); !errors.As(err, new(*statetopic.LostError)) || !strings.Contains(err.Error(), cause) {
		s.t.Fatalf("got %v, want a loss with %q", err, cause)
	}
	<-s.Done()
}

func records(values ...string) (all []*kgo.Record) {
	for _, v := range values {
		all = append(all, &kgo.Record{Topic: topic, Key: []byte(v), Value: []byte(v)})
	}
	return all
}

func TestSyncEndsAtMarkersAndAbortedRecords(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	testbed.Produce(t, bootstrap, records("a")...)
	s := follow(t, bootstrap)
	testbed.Transact(t, bootstrap, kgo.TryCommit, records("b")...)
	s.expect("a", "b")
	testbed.Transact(t, bootstrap, kgo.TryAbort, records("c")...)
	s.expect("a", "b")
}

func TestSyncEndsAtACompactionGap(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t, ottlatest.Property("log.cleaner.backoff.ms", "20")).Bootstrap()[0]
	testbed.EndInGap(t, bootstrap, records("a")[0])
	s := follow(t, bootstrap)
	s.isolation = fetch.ReadCommitted
	s.expect("a")
}

func TestRecreatedTopicIsALoss(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	testbed.Produce(t, bootstrap, records("a")...)
	s := follow(t, bootstrap)
	s.expect("a")
	testbed.Recreate(t, bootstrap, topic, "compact")
	testbed.Produce(t, bootstrap, records("b")...) // the same end offset and leader epoch
	s.expectLoss("the topic was deleted")
}

func TestOnlyUnreadDeletedRecordsAreALoss(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	testbed.Produce(t, bootstrap, records("a")...)
	s := follow(t, bootstrap)
	s.expect("a")
	<-s.stalls
	s.gate.Lock()
	testbed.Produce(t, bootstrap, records("b")...)
	<-s.stalls
	testbed.Produce(t, bootstrap, records("c", "d")...)
	admin := kadm.NewClient(testbed.Client(t, bootstrap))
	_, err := admin.DeleteRecords(t.Context(), kadm.Offsets{topic: {0: {Topic: topic, At: 3}}})
	s.gate.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	s.expectLoss("offsets 2 to 2 were deleted")
	follow(t, bootstrap).expect("d")
}

func TestRemovedRecordsThatLaterOnesReplaceAreNoLoss(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	testbed.Produce(t, bootstrap, records("a", "b", "a")...)
	s := follow(t, bootstrap)
	s.expect("a", "b", "a")
	admin := kadm.NewClient(testbed.Client(t, bootstrap))
	verifyFrom := func(offset int64) error {
		before := kadm.Offsets{topic: {0: {Topic: topic, At: offset}}}
		if _, err := admin.DeleteRecords(t.Context(), before); err != nil {
			t.Fatal(err)
		}
		return s.Verify(t.Context())
	}
	if err := verifyFrom(1); err != nil {
		t.Fatal(err)
	}
	if err := verifyFrom(2); !statetopic.IsLost(err) || !strings.Contains(err.Error(), "offsets 1 to 1") {
		t.Errorf("got %v, want the loss of offset 1", err)
	}
}

func TestSyncDoesNotSucceedAfterATruncation(t *testing.T) {
	testbed.Require(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t, ottlatest.Nodes(testbed.UncleanNodes))
	bootstrap := cluster.Bootstrap()[0]
	unclean := testbed.CreateUncleanTopic(t, cluster, testbed.Client(t, bootstrap), topic, "compact")
	testbed.Produce(t, bootstrap, records("a")...)
	s := follow(t, bootstrap)
	s.expect("a")
	<-s.stalls
	unclean.StopFollower()
	testbed.Produce(t, bootstrap, records("lost")...)
	s.expect("a", "lost")
	<-s.stalls

	// The follower is stalled at the offset where the new leader's log will end, so only Sync can notice.
	s.gate.Lock()
	release := sync.OnceFunc(s.gate.Unlock)
	defer release()
	testbed.Produce(t, bootstrap, records("also lost")...)
	<-s.stalls
	unclean.ElectFollower()
	testbed.Produce(t, bootstrap, records("b")...)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if s.Sync(ctx, fetch.ReadUncommitted) == nil {
		t.Error("Sync has succeeded with a record that the topic has lost")
	}
	release()
	s.expectLoss("log truncation")
}
