package spec

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// StartsProperty lists the topics whose earlier records a sink leaves out. Each element is the text of a Start.
const StartsProperty = "ottla.start.offsets"

// The values of Start.Mode.
const (
	// StartRows means that all rows of the topic's table follow the start.
	StartRows = "rows"
	// StartDeletes is StartRows for a target that already had rows. It needs the deletes from before the start too.
	StartDeletes = "deletes"
	// StartDropped means that the topic had no table at the start. A verification then ignores its earlier records,
	// whereas in the other modes they show whether all rows have followed.
	StartDropped = "dropped"
	// StartPending means that the source has yet to name the offsets, so the sink excludes the topic. The mode tells
	// this exclusion from a table that the user has removed, whose absence from the target is no fault.
	StartPending = "pending"
	// StartRenamed means that the sink excludes the topic because it follows a table that has another name by now. If a
	// new table takes the old name, the mode shows that the sink lacks that table.
	StartRenamed = "renamed"
)

// A Start is where a sink starts in a topic of change events.
type Start struct {
	Topic string
	// TopicID is in hexadecimal. The offsets do not apply to a topic that is created again.
	TopicID string
	Offsets []int64 // by partition
	Mode    string
}

// String returns TOPIC/TOPIC_ID/OFFSETS/MODE, with a colon between the offsets.
func (s Start) String() string {
	var offsets []string
	for _, offset := range s.Offsets {
		offsets = append(offsets, strconv.FormatInt(offset, 10))
	}
	return strings.Join([]string{s.Topic, s.TopicID, strings.Join(offsets, ":"), s.Mode}, "/")
}

// PendingStarts returns the topics that have StartPending in a sink's config.
func PendingStarts(config map[string]string) []string { return topicsWithMode(config, StartPending) }

// RenamedStarts returns the topics that have StartRenamed in a sink's config.
func RenamedStarts(config map[string]string) []string { return topicsWithMode(config, StartRenamed) }

// topicsWithMode is for the modes that have no offsets.
func topicsWithMode(config map[string]string, mode string) (topics []string) {
	for text := range strings.SplitSeq(config[StartsProperty], ",") {
		if topic, hasMode := strings.CutSuffix(strings.TrimSpace(text), Start{Mode: mode}.String()); hasMode {
			topics = append(topics, topic)
		}
	}
	return topics
}

// DescribePending returns the cause and the remedy for a topic with StartPending.
func DescribePending(topic string) string {
	return "topic " + topic + " is not copied until the source reads its table again; if `ottla connect capture` " +
		"has ended, repeat it with --to"
}

func parseStart(text string) (Start, error) {
	for _, mode := range []string{StartPending, StartRenamed} {
		if topic, hasMode := strings.CutSuffix(text, Start{Mode: mode}.String()); hasMode {
			return Start{Topic: topic, Mode: mode}, nil
		}
	}
	invalid := fmt.Errorf("%.300q is not TOPIC/TOPIC_ID/OFFSETS/MODE", text)
	parts := strings.Split(text, "/")
	if len(parts) != 4 || !slices.Contains([]string{StartRows, StartDeletes, StartDropped}, parts[3]) {
		return Start{}, invalid
	}
	s := Start{Topic: parts[0], TopicID: parts[1], Mode: parts[3]}
	for number := range strings.SplitSeq(parts[2], ":") {
		offset, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			return Start{}, invalid
		}
		s.Offsets = append(s.Offsets, offset)
	}
	return s, nil
}

func (s *Spec) parseStarts() {
	s.starts = map[string]Start{}
	for _, text := range s.Common.List(StartsProperty) {
		start, err := parseStart(text)
		if err != nil {
			s.Fail(StartsProperty, "%v", err)
			continue
		}
		s.starts[start.Topic] = start
	}
}

// StartOf returns the offset before which a sink leaves out the records of a partition, and the mode of that start. It
// returns 0 and "" if there is none.
func (s *Spec) StartOf(topic string, id [16]byte, partition int32) (offset int64, mode string) {
	start := s.starts[topic]
	if int(partition) >= len(start.Offsets) {
		return 0, ""
	}
	var text [2 * len(id)]byte
	hex.Encode(text[:], id[:])
	if id != [16]byte{} && start.TopicID != string(text[:]) { // the fetches from an old broker have no topic IDs
		return 0, ""
	}
	return start.Offsets[partition], start.Mode
}
