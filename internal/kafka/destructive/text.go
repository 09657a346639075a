package destructive

import (
	"fmt"
	"strings"
)

// This file describes entries for people, in the same words for the command and the console.

// What returns the description of the entry's kind, with its cause.
func (x Entry) What() string {
	what := x.Kind.Definition().What
	if x.Why != "" {
		what += " (" + x.Why + ")"
	}
	return what
}

// String returns "2:100-199" for the offsets 100 to 199 of partition 2, "2:100-" if only the first offset is known,
// and "2" if none is.
func (r Range) String() string {
	switch {
	case r.To > r.From:
		return fmt.Sprintf("%d:%d-%d", r.Partition, r.From, r.To-1)
	case r.From > 0:
		return fmt.Sprintf("%d:%d-", r.Partition, r.From)
	}
	return fmt.Sprint(r.Partition)
}

// Offsets lists up to most of the entry's ranges. It ends in "…" if the events concern more partitions.
func (x Entry) Offsets(most int) string {
	var words []string
	for _, r := range x.Ranges[:min(most, len(x.Ranges))] {
		words = append(words, r.String())
	}
	if x.MorePartitions || len(x.Ranges) > most {
		words = append(words, "…")
	}
	return strings.Join(words, ",")
}
