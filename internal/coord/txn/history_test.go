package txn

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// replayEndings replays a transaction for each letter of script: c commits and a aborts. Compaction has removed the
// records of those in upper case.
func replayEndings(version int16, script string) outcomeHistory {
	m := New(Config{})
	t := transaction{id: "t", producer: 1, next: none, version: version}
	var offset model.Offset
	write := func(s state, removed bool) {
		t.state = s
		if !removed {
			m.Replay(offset, 0, model.NoProducer, coord.Record{Key: appendKey(t.id), Value: appendValue(&t, bumps)})
		}
		offset++
	}
	write(empty, false)
	for _, letter := range script {
		removed := letter == 'A' || letter == 'C'
		prepared, complete := outcome(letter == 'c' || letter == 'C')
		write(ongoing, removed)
		if version >= bumps {
			t.epoch++
		}
		write(prepared, removed)
		write(complete, removed)
	}
	return m.all[t.id].history
}

func TestTheHistoryProvesOnlyWhatItHasSeen(t *testing.T) {
	for _, c := range []struct {
		version int16
		script  string
		epoch   int16
		want    Outcome
	}{
		{0, "ccc", 0, Committed},
		{0, "aa", 0, Aborted},
		{0, "cac", 0, Unknown},
		{0, "cAc", 0, Unknown},
		{bumps, "ccacc", 1, Committed},
		{bumps, "ccacc", 2, Aborted},
		{bumps, "ccacc", 5, Unknown},
		{bumps, "cAc", 1, Unknown},
		{bumps, "cAc", 2, Committed},
		{bumps, "a" + strings.Repeat("c", 10*maxSpans), 0, Aborted},
		{bumps, strings.Repeat("ca", maxSpans), 0, Unknown},
		{bumps, strings.Repeat("ca", maxSpans), maxSpans, Committed},
	} {
		h := replayEndings(c.version, c.script)
		if got := outcomeOf(h.of(c.epoch), false); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// A restore replaces a producer ID and aborts its open transaction without a record of the outcome. The earlier commits
// of that epoch then prove nothing about records without a marker.
func TestAProducerIDThatIsReplacedInATransactionLeavesNoHistory(t *testing.T) {
	w := newHarness(t)
	script := []string{"init a", "epoch a 32766", "add a t/0 v=3", "commit a v=4", "marked", "add a t/0 v=3"}
	for _, line := range script {
		w.play(line)
	}
	restored := transaction{id: "a", producer: 5000, previous: none, next: none}
	w.log = append(w.log, coord.Record{Key: appendKey("a"), Value: appendValue(&restored, 0)})
	if old := w.replayed().all["a"].history.replaced; old != nil {
		t.Errorf("the history of the old producer ID is %+v", *old)
	}
}
