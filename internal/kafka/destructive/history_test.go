package destructive_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/finding"
)

var noon = time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC)

// event returns an event that removes 1000 bytes.
func event(k destructive.Kind, topic string, partition int32, from, to model.Offset) destructive.Event {
	return destructive.Cause{Kind: k}.In(model.TopicPartition{Topic: topic, Partition: partition}, from, to, 1000)
}

func TestHistoryFoldsADayOfRetention(t *testing.T) {
	var h destructive.History
	for check := range model.Offset(25) {
		now := noon.Add(time.Duration(check) * time.Hour)
		for partition := range int32(100) {
			h.Add(event(destructive.Retention, "t", partition, check*10, check*10+10), now)
		}
	}
	all := h.Entries()
	if len(all) != 2 {
		t.Fatalf("25 hours of retention make %d entries, want 2", len(all))
	}
	x := all[0]
	if x.Count != 2400 || x.Bytes != 2400_000 || x.Offsets(2) != "0:0-239,1:0-239,…" ||
		len(x.Ranges) != destructive.MaxRanges || !x.MorePartitions || x.Last != noon.Add(23*time.Hour) {
		t.Errorf("the first day is %+v", x)
	}
}

func TestHistoryKeepsRareEventsAmongFrequentOnes(t *testing.T) {
	var h destructive.History
	h.Add(event(destructive.UncleanElection, "orders", 0, 5, 5), noon)
	h.Add(event(destructive.DeleteRecords, "orders", 0, 0, 5), noon)
	for i := range 1000 {
		now := noon.Add(time.Duration(i) * time.Minute)
		h.Add(event(destructive.Retention, fmt.Sprint("t", i), 0, 0, 1), now)
		h.Add(event(destructive.DeleteRecords, "repartition", 0, 0, 1), now)
	}
	all := h.Entries()
	if len(all) != 2*destructive.MaxEntries+1 {
		t.Errorf("the history has %d entries", len(all))
	}
	if rare := slices.DeleteFunc(all, func(x destructive.Entry) bool { return x.Topic != "orders" }); len(rare) != 2 {
		t.Errorf("of the two rare events, the history has kept %v", rare)
	}
}

func conditionKinds(h *destructive.History, now time.Time) (kinds []finding.Kind) {
	for _, c := range h.Conditions(now) {
		kinds = append(kinds, c.Kind)
	}
	return kinds
}

func TestOnlyAbnormalEventsAreConditionsAndOnlyForADay(t *testing.T) {
	for _, d := range destructive.Definitions() {
		var h destructive.History
		h.Add(event(d.Kind, "t", 0, 0, 1), noon)
		var want []finding.Kind
		if d.Class == destructive.Abnormal {
			want = append(want, condition.AbnormalEvent)
		}
		if got := conditionKinds(&h, noon.Add(23*time.Hour)); !slices.Equal(got, want) {
			t.Errorf("one event of the kind %s raises %v, want %v", d.Kind, got, want)
		}
		for _, away := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
			if got := conditionKinds(&h, noon.Add(away)); got != nil {
				t.Errorf("%v after an event of the kind %s, the conditions are %v", away, d.Kind, got)
			}
		}
	}
}

func TestHistoryFindsACrashLoop(t *testing.T) {
	for _, c := range []struct {
		minutesAgo []time.Duration
		isLoop     bool
	}{
		{[]time.Duration{1, 0}, false},
		{[]time.Duration{0, 0, 0}, true},
		{[]time.Duration{23 * 60, 8 * 60, 59}, true},
		{[]time.Duration{62, 61, 60}, false},
		{[]time.Duration{25 * 60, 1, 0}, false},
	} {
		var h destructive.History
		for _, ago := range c.minutesAgo {
			h.Add(destructive.Event{Cause: destructive.UncleanStop.Because("")}, noon.Add(-ago*time.Minute))
		}
		if got := slices.Contains(conditionKinds(&h, noon), condition.CrashLoop); got != c.isLoop {
			t.Errorf("are crashes %d minutes ago a loop? got %v", c.minutesAgo, got)
		}
	}
}
