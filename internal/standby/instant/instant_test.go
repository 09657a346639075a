package instant

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

type offsets = map[string]model.Offset

func withSource(t *testing.T, test func(*testing.T, *source)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newSource(t)) })
}

// check takes an instant, and compares its offsets.
func (s *source) check(want offsets) *State {
	s.t.Helper()
	state, err := s.follower.Take(s.t.Context(), []string{orders})
	if err != nil {
		s.t.Fatal(err)
	}
	got := offsets{}
	state.EachOffset(func(key Key, c Commit) { got[key.Group] = c.Offset })
	if !maps.Equal(got, want) {
		s.t.Errorf("got the offsets %v, want %v", got, want)
	}
	return state
}

func (s *source) checkUnavailable(reason string) {
	s.t.Helper()
	_, err := s.follower.Take(s.t.Context(), []string{orders})
	if !errors.As(err, new(*UnavailableError)) || !strings.Contains(err.Error(), reason) {
		s.t.Fatalf("got %v, want an UnavailableError with %q", err, reason)
	}
}

func TestNothingBeyondTheCutCounts(t *testing.T) {
	withSource(t, func(t *testing.T, s *source) {
		s.commit("a", 1)
		s.commitIn(1, "b", 1)
		s.decide(1, ongoing)
		s.afterCut = func() {
			s.commit("a", 2)
			s.decide(1, prepareCommit)
		}
		if state := s.check(offsets{"a": 1}); len(state.Committing) > 0 {
			t.Errorf("committing: %v", state.Committing)
		}
		s.check(offsets{"a": 2, "b": 1})
	})
}

func TestPendingOffsetsCountIfAndOnlyIfTheirTransactionCommits(t *testing.T) {
	withSource(t, func(t *testing.T, s *source) {
		for producer, group := range []string{"open", "aborting", "committing", "aborted", "committed", "overtaken"} {
			s.commit(group, 1)
			s.commitIn(int64(producer), group, 2)
		}
		s.decide(0, ongoing)
		s.decide(1, prepareAbort)
		s.decide(2, prepareCommit)
		s.marker(3, false)
		s.marker(4, true)
		s.commit("overtaken", 3)
		s.decide(5, prepareCommit)
		want := offsets{"open": 1, "aborting": 1, "committing": 2, "aborted": 1, "committed": 2, "overtaken": 3}
		state := s.check(want)
		if got := state.Committing[model.TopicPartition{Topic: orders}]; !slices.Equal(got, []int64{2, 5}) {
			t.Errorf("the committing producers are %v", got)
		}

		s.marker(2, true)
		s.marker(5, true)
		s.decide(3, prepareCommit) // its next transaction
		s.check(want)
	})
}

func TestDeletedOffsetsAndTopicsLeaveNothing(t *testing.T) {
	withSource(t, func(_ *testing.T, s *source) {
		s.commit("kept", 1)
		s.commit("deleted", 1)
		s.commitIn(1, "deleted", 2)
		s.check(offsets{"kept": 1, "deleted": 1})
		s.delete("deleted")
		s.marker(1, true)
		s.check(offsets{"kept": 1})
		s.ordersID = model.UUID{10}
		s.check(offsets{})
	})
}

func TestACutIsVoidIfCompactionCanHaveRemovedWhatItNeeds(t *testing.T) {
	for name, restarted := range map[string]bool{"in a first read": true, "in a later read": false} {
		t.Run(name, func(t *testing.T) {
			withSource(t, func(_ *testing.T, s *source) {
				if restarted {
					s.follower.logs.shards = nil
				}
				s.commit("a", 1)
				s.commit("b", 1)
				s.afterCut = func() {
					s.commit("a", 2)
					s.compact(0)
				}
				s.check(offsets{"a": 2, "b": 1})
			})
		})
	}
}

func TestATombstoneThatWasRemovedUnreadIsNotMissed(t *testing.T) {
	withSource(t, func(_ *testing.T, s *source) {
		s.commit("a", 1)
		s.check(offsets{"a": 1})
		s.delete("a")
		s.commit("b", 1)
		s.compact(0, 1)
		s.check(offsets{"b": 1})
	})
}

func TestATruncatedPartitionIsReadAgain(t *testing.T) {
	withSource(t, func(_ *testing.T, s *source) {
		s.commit("a", 1)
		s.commit("lost", 1)
		s.check(offsets{"a": 1, "lost": 1})
		s.truncate(1)
		s.commit("b", 1) // the log ends where it did
		s.check(offsets{"a": 1, "b": 1})
		s.truncate(1)
		s.check(offsets{"a": 1})
	})
}

func TestACutIsVoidAfterAnElection(t *testing.T) {
	withSource(t, func(_ *testing.T, s *source) {
		s.commit("lost", 1)
		s.afterCut = func() {
			s.truncate(0)
			s.commit("a", 1)
			s.commit("b", 1)
		}
		s.check(offsets{"a": 1, "b": 1})
	})
}

func TestALongFirstReadContinuesInTheBackground(t *testing.T) {
	withSource(t, func(t *testing.T, s *source) {
		s.follower.logs.shards = nil
		s.delay = 100 * time.Millisecond
		for offset := range int64(600) {
			s.commit("a", offset)
		}
		s.cuts = 0
		began := time.Now()
		s.checkUnavailable("still reading")
		s.checkUnavailable("still reading")
		if took := time.Since(began); took > firstReadWait || s.cuts != 1 {
			t.Errorf("it took %v and %d cuts", took, s.cuts)
		}
		time.Sleep(time.Minute)
		s.check(offsets{"a": 599})
	})
}

func TestAnUnreadableDecisionGivesNoInstant(t *testing.T) {
	withSource(t, func(_ *testing.T, s *source) {
		s.write(model.TxnTopic, -1, transactionKey(1), []byte{0, 99})
		s.checkUnavailable("cannot decode the state of transactional ID")
	})
}
