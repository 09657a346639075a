package destructive

import (
	"cmp"
	"slices"
	"time"
)

// Retention on 10,000 partitions causes 10,000 events at every check. A history that kept the latest events would soon
// have forgotten last night's unclean election. Events with the same cause and topic are therefore folded into one
// entry, and each kind has its own limit, so that no kind displaces another.

const (
	// MaxEntries is the number of entries that a History keeps of each kind.
	MaxEntries = 200
	// MaxRanges is the number of partitions whose offsets an Entry lists.
	MaxRanges = 16
	// maxText limits the text of a cause, which can contain an error message or a client's name.
	maxText = 300
)

// An Entry stands for the events with one cause and topic in a period.
type Entry struct {
	Cause
	Topic string    `json:"topic,omitempty"`
	First time.Time `json:"first"`
	Last  time.Time `json:"last"`
	Count int64     `json:"count"`
	Bytes int64     `json:"bytes,omitempty"` // of all events
	// Ranges has, for the first MaxRanges partitions, the smallest range that covers their events.
	Ranges []Range `json:"ranges,omitempty"`
	// MorePartitions means that Ranges is incomplete.
	MorePartitions bool `json:"more_partitions,omitempty"`
}

// History holds the entries of one node. The zero value is empty. It is not safe for concurrent use.
type History struct {
	byKind map[Kind][]Entry // each oldest first
}

// foldPeriod returns how long after its first event an entry of the kind takes further events.
func foldPeriod(k Kind) time.Duration {
	switch {
	case k == UncleanStop: // the finding of a crash loop needs the time of each
		return 0
	case k.Definition().Class == Routine:
		return 24 * time.Hour
	}
	return time.Minute
}

// Add folds an event into the history.
func (h *History) Add(e Event, now time.Time) {
	now = now.UTC().Truncate(time.Millisecond)
	e.Why = shortened(e.Why)
	e.By = shortened(e.By)
	period := foldPeriod(e.Kind)
	entries := h.byKind[e.Kind]
	for i := range slices.Backward(entries) {
		old := &entries[i]
		if age := now.Sub(old.First); old.Topic == e.Topic && old.Cause == e.Cause && age >= 0 && age < period {
			old.fold(e, now)
			return
		}
	}
	entry := Entry{Cause: e.Cause, Topic: e.Topic, First: now}
	entry.fold(e, now)
	h.insert(entry)
}

func shortened(text string) string {
	if runes := []rune(text); len(runes) > maxText {
		return string(runes[:maxText]) + "…"
	}
	return text
}

func (x *Entry) fold(e Event, now time.Time) {
	x.Last = now
	x.Count++
	x.Bytes += e.Bytes
	if e.Range == nil {
		return
	}
	r := *e.Range
	i := slices.IndexFunc(x.Ranges, func(old Range) bool { return old.Partition == r.Partition })
	switch {
	case i >= 0:
		x.Ranges[i].From = min(x.Ranges[i].From, r.From)
		x.Ranges[i].To = max(x.Ranges[i].To, r.To)
	case len(x.Ranges) < MaxRanges:
		x.Ranges = append(x.Ranges, r)
	default:
		x.MorePartitions = true
	}
}

// insert appends an entry. At the limit, it drops the oldest entry of the topic that has the most. A stream processor
// sends DeleteRecords all day, and must not displace an operator's single request for another topic.
func (h *History) insert(entry Entry) {
	if h.byKind == nil {
		h.byKind = make(map[Kind][]Entry)
	}
	entries := append(h.byKind[entry.Kind], entry)
	if len(entries) > MaxEntries {
		counts := make(map[string]int)
		most := 0
		for i := range entries {
			counts[entries[i].Topic]++
			most = max(most, counts[entries[i].Topic])
		}
		drop := slices.IndexFunc(entries, func(x Entry) bool { return counts[x.Topic] == most })
		entries = slices.Delete(entries, drop, drop+1)
	}
	h.byKind[entry.Kind] = entries
}

func (h *History) insertAll(entries []Entry) {
	for _, x := range entries {
		h.insert(x)
	}
}

// Entries returns a copy of all entries, in the order of Compare.
func (h *History) Entries() (all []Entry) {
	for _, entries := range h.byKind {
		for _, x := range entries {
			x.Ranges = slices.Clone(x.Ranges)
			all = append(all, x)
		}
	}
	slices.SortStableFunc(all, Compare)
	return all
}

// Compare orders entries by the time of their last event, oldest first.
func Compare(a, b Entry) int {
	return cmp.Or(a.Last.Compare(b.Last), cmp.Compare(a.Kind, b.Kind))
}
