package change

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/text/human"
)

// CompleteHeader marks the last records of a reading of a whole table. Its value is that of FormatStarts: for each
// partition, an offset from which the records give all of its rows.
const CompleteHeader = "__ottla.complete"

// FormatStarts returns the value of CompleteHeader, such as "0:123,1:456".
func FormatStarts(offsets map[int32]int64) []byte {
	var pairs []string
	for _, partition := range slices.Sorted(maps.Keys(offsets)) {
		pairs = append(pairs, fmt.Sprintf("%d:%d", partition, offsets[partition]))
	}
	return []byte(strings.Join(pairs, ","))
}

// Origins has, by partition, the latest known offset from which the records of a topic give all rows of its table.
// Without one that is offset 0, so a topic is complete until its log start offset moves. Compaction does not move it.
type Origins map[int32]int64

// AddReading takes the value of a CompleteHeader. It ignores what it cannot parse.
func (o Origins) AddReading(header []byte) {
	for pair := range strings.SplitSeq(string(header), ",") {
		left, right, _ := strings.Cut(pair, ":")
		partition, partitionErr := strconv.ParseInt(left, 10, 32)
		offset, offsetErr := strconv.ParseInt(right, 10, 64)
		if partitionErr == nil && offsetErr == nil {
			o.Add(int32(partition), offset)
		}
	}
}

// Add takes an offset before which no record of a partition matters, such as that of a truncate event.
func (o Origins) Add(partition int32, offset int64) { o[partition] = max(o[partition], offset) }

// FirstIncomplete returns the lowest partition that has lost records which the table needs, given the log start
// offsets.
func (o Origins) FirstIncomplete(starts map[int32]int64) (partition int32, found bool) {
	for _, partition := range slices.Sorted(maps.Keys(starts)) {
		if starts[partition] > o[partition] {
			return partition, true
		}
	}
	return 0, false
}

// An IncompleteError means that a topic no longer has all rows of its table.
type IncompleteError struct {
	Topic     string
	Partition int32
	LogStart  int64
	// Source is that of one of the topic's events. It is zero if there is no envelope.
	Source Source
	// Accept is how this reader accepts a partial table.
	Accept string
}

func (e *IncompleteError) Error() string {
	connector := "CONNECTOR"
	if e.Source.Server != "" { // the topic prefix, which is usually the connector's name too
		connector = human.ShellWord(e.Source.Server)
	}
	table := "TABLE"
	switch s := e.Source; {
	case s.Table == "":
	case s.Schema != "":
		table = human.ShellWord(s.Schema + "." + s.Table)
	case s.Database != "":
		table = human.ShellWord(s.Database + "." + s.Table)
	default:
		table = human.ShellWord(s.Table)
	}
	return fmt.Sprintf("topic %s is incomplete: partition %d starts at offset %d, so it lacks the rows that have not "+
		"changed since. Keep its records with `ottla config set topic %[1]s retention.ms=-1 retention.bytes=-1`, and "+
		"read the table again with `ottla connect snapshot %[4]s %[5]s`. To accept a partial table, %[6]s",
		e.Topic, e.Partition, e.LogStart, connector, table, e.Accept)
}
