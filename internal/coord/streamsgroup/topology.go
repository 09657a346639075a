package streamsgroup

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// Limits of a topology, far above those of real applications. They bound the coordinator's work.
const (
	maxSubtopologies = 2000
	maxIDLength      = 255    // of a subtopology
	maxReferences    = 10_000 // to topics, in all subtopologies and their copartition groups
	maxTasks         = 100_000
	maxInputs        = 200_000    // the sum over all tasks of the topics that they read
	maxPairs         = 10_000_000 // tasks times members, all of which the assignor compares
)

// Status codes of a heartbeat response.
const (
	staleTopology          = 0
	missingSourceTopics    = 1
	incorrectlyPartitioned = 2
	// MissingInternalTopics is the status that lists the topics of HeartbeatResponse.Missing.
	MissingInternalTopics = 3
	shutdownApplication   = 4
	assignmentDelayed     = 5
	missingClientTags     = 6
)

// statusError is a reason why a valid topology cannot run yet.
type statusError struct {
	code   int8
	detail string
}

func (e *statusError) Error() string { return e.detail }

func mispartitioned(format string, args ...any) error {
	return &statusError{incorrectlyPartitioned, fmt.Sprintf(format, args...)}
}

// layout is a topology applied to the topics of a cluster.
type layout struct {
	hash       int64            // metadata hash of the topology's topics
	partitions map[string]int32 // of every topic, including those to create
	tasks      map[string]int32 // the number of tasks of each subtopology
	total      int              // the number of all tasks
	missing    []kmsg.CreateTopicsRequestTopic
	status     *statusError // nil if the topology is ready
}

// topologyOf converts a heartbeat's topology to its record.
func topologyOf(t *kmsg.StreamsGroupHeartbeatRequestTopology) *record.StreamsGroupTopologyValue {
	topics := func(infos []kmsg.TopicInfo) (out []record.StreamsTopic) {
		for _, info := range infos {
			topic := record.StreamsTopic{
				Name:              info.Topic,
				Partitions:        info.NumPartitions,
				ReplicationFactor: info.ReplicationFactor,
			}
			for _, c := range info.Configs {
				topic.TopicConfigs = append(topic.TopicConfigs, record.StreamsKeyValue{Key: c.Key, Value: c.Value})
			}
			out = append(out, topic)
		}
		return out
	}
	v := &record.StreamsGroupTopologyValue{Epoch: t.Epoch}
	for _, s := range t.Subtopologies {
		sub := record.StreamsSubtopology{
			SubtopologyID:           s.SubtopologyID,
			SourceTopics:            s.SourceTopics,
			RepartitionSinkTopics:   s.RepartitionSinkTopics,
			StateChangelogTopics:    topics(s.StateChangelogTopics),
			RepartitionSourceTopics: topics(s.RepartitionSourceTopics),
		}
		for _, c := range s.CopartitionGroups {
			sub.CopartitionGroups = append(sub.CopartitionGroups, record.StreamsCopartitionGroup{
				SourceTopics:            c.SourceTopics,
				RepartitionSourceTopics: c.RepartitionSourceTopics,
			})
		}
		v.Subtopologies = append(v.Subtopologies, sub)
	}
	return v
}

// sameTopology reports whether two topologies differ at most in the order of their subtopologies.
func sameTopology(a, b *record.StreamsGroupTopologyValue) bool {
	encode := func(t record.StreamsGroupTopologyValue) string {
		t.Subtopologies = slices.SortedStableFunc(
			slices.Values(t.Subtopologies),
			func(a, b record.StreamsSubtopology) int {
				return strings.Compare(a.SubtopologyID, b.SubtopologyID)
			},
		)
		return string(t.Append(nil, 0))
	}
	return encode(*a) == encode(*b)
}

// checkTopology returns the faults of a topology that no change of the cluster can cure.
func checkTopology(t *record.StreamsGroupTopologyValue) error {
	if len(t.Subtopologies) > maxSubtopologies {
		return fmt.Errorf("the topology has %d subtopologies, and the limit is %d",
			len(t.Subtopologies), maxSubtopologies)
	}
	seen := map[string]bool{}
	total := 0
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		if len(s.SubtopologyID) > maxIDLength {
			return fmt.Errorf("a subtopology ID has %d bytes, and the limit is %d", len(s.SubtopologyID), maxIDLength)
		}
		if total += references(s); total > maxReferences {
			return fmt.Errorf("the topology has more than %d references to topics, which is the limit", maxReferences)
		}
		if s.SubtopologyID == "" || seen[s.SubtopologyID] || len(inputs(s)) == 0 {
			return fmt.Errorf("subtopology %q has an empty or repeated ID, or no source topic", s.SubtopologyID)
		}
		seen[s.SubtopologyID] = true
		for _, topic := range s.StateChangelogTopics {
			if topic.Partitions != 0 {
				//nolint:staticcheck // Kafka's text
				return fmt.Errorf("Changelog topic %s must have an undefined partition count, but it is set to %d.",
					topic.Name, topic.Partitions)
			}
		}
		if slices.ContainsFunc(s.RepartitionSourceTopics, func(t record.StreamsTopic) bool {
			return t.Partitions < 0
		}) {
			return fmt.Errorf("subtopology %s has a repartition topic with a negative partition count", s.SubtopologyID)
		}
		for _, c := range s.CopartitionGroups {
			beyond := func(n int) func(int16) bool { return func(i int16) bool { return i < 0 || int(i) >= n } }
			if slices.ContainsFunc(c.SourceTopics, beyond(len(s.SourceTopics))) ||
				slices.ContainsFunc(c.RepartitionSourceTopics, beyond(len(s.RepartitionSourceTopics))) {
				return fmt.Errorf("subtopology %s has a copartition group with an index that is out of range",
					s.SubtopologyID)
			}
		}
	}
	// The counts do not matter here, only whether each can be derived.
	_, err := repartitionCounts(t, func(string) int32 { return 1 })
	return err
}

// references returns how often a subtopology refers to a topic. An empty copartition group counts as one.
func references(s *record.StreamsSubtopology) int {
	n := len(s.SourceTopics) + len(s.RepartitionSourceTopics) + len(s.RepartitionSinkTopics) +
		len(s.StateChangelogTopics)
	for _, c := range s.CopartitionGroups {
		n += max(1, len(c.SourceTopics)+len(c.RepartitionSourceTopics))
	}
	return n
}

// inputs returns the topics that a subtopology reads.
func inputs(s *record.StreamsSubtopology) []string {
	names := slices.Clone(s.SourceTopics)
	for _, t := range s.RepartitionSourceTopics {
		names = append(names, t.Name)
	}
	return names
}

// requiredTopics returns the topics that must exist, in order.
func requiredTopics(t *record.StreamsGroupTopologyValue) (names []string) {
	for i := range t.Subtopologies {
		names = append(names, inputs(&t.Subtopologies[i])...)
		for _, topic := range t.Subtopologies[i].StateChangelogTopics {
			names = append(names, topic.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// repartitionCounts returns the partitions of each repartition topic: its own number, or else the
// highest among the inputs of the subtopology that writes it. existing returns those of a source topic.
func repartitionCounts(t *record.StreamsGroupTopologyValue, existing func(string) int32) (map[string]int32, error) {
	counts := map[string]int32{}
	for _, s := range t.Subtopologies {
		for _, topic := range s.RepartitionSourceTopics {
			if topic.Partitions > 0 {
				counts[topic.Name] = topic.Partitions
			}
		}
	}
	// A subtopology waits for the counts of all its inputs. Only in a loop do those known so far decide.
	waiting := slices.Clone(t.Subtopologies)
	for strict := true; len(waiting) > 0; {
		before := len(waiting)
		waiting = slices.DeleteFunc(waiting, func(s record.StreamsSubtopology) bool {
			n := int32(0)
			for _, topic := range s.RepartitionSourceTopics {
				n = max(n, counts[topic.Name])
				if strict && counts[topic.Name] == 0 {
					return false
				}
			}
			for _, name := range s.SourceTopics {
				n = max(n, existing(name))
			}
			for _, name := range s.RepartitionSinkTopics {
				counts[name] = cmp.Or(counts[name], n)
			}
			return n > 0
		})
		if len(waiting) == before && !strict {
			break
		}
		strict = len(waiting) < before
	}
	for _, s := range t.Subtopologies {
		for _, topic := range s.RepartitionSourceTopics {
			if counts[topic.Name] == 0 {
				return nil, fmt.Errorf(
					"cannot compute the number of partitions of repartition topic %s: no subtopology writes it, or the topology has a loop",
					topic.Name)
			}
		}
	}
	return counts, nil
}

// newLayout applies a topology that has passed checkTopology to the topics of img.
func newLayout(t *record.StreamsGroupTopologyValue, img *image.Image, hash int64) *layout {
	l := &layout{hash: hash, tasks: map[string]int32{}}
	existing := func(name string) int32 {
		if topic, ok := img.Topic(name); ok {
			return int32(topic.NumPartitions())
		}
		return 0
	}
	if err := l.configure(t, existing); err != nil && !errors.As(err, &l.status) {
		l.status = &statusError{incorrectlyPartitioned, err.Error()}
	}
	return l
}

func (l *layout) configure(t *record.StreamsGroupTopologyValue, existing func(string) int32) (err error) {
	var absent []string
	for _, s := range t.Subtopologies {
		absent = append(absent, slices.DeleteFunc(slices.Clone(s.SourceTopics), func(name string) bool {
			return existing(name) > 0
		})...)
	}
	if len(absent) > 0 {
		return &statusError{missingSourceTopics, "Source topics " + summarize(absent) + " are missing."}
	}
	if l.partitions, err = repartitionCounts(t, existing); err != nil {
		return err
	}
	for i := range t.Subtopologies {
		for _, name := range t.Subtopologies[i].SourceTopics {
			l.partitions[name] = existing(name)
		}
		if err := l.copartition(&t.Subtopologies[i]); err != nil {
			return err
		}
	}
	internal := map[string]record.StreamsTopic{}
	read := 0
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		for _, name := range inputs(s) {
			l.tasks[s.SubtopologyID] = max(l.tasks[s.SubtopologyID], l.partitions[name])
		}
		n := min(int(l.tasks[s.SubtopologyID]), maxTasks+1)
		if l.total += n; l.total > maxTasks {
			return mispartitioned("The topology has more than %d tasks, which is the limit.", maxTasks)
		}
		if read += n * len(inputs(s)); read > maxInputs {
			return mispartitioned("The tasks of the topology have more than %d input partitions, which is the limit.",
				maxInputs)
		}
		for _, topic := range s.RepartitionSourceTopics {
			internal[topic.Name] = topic
		}
		for _, topic := range s.StateChangelogTopics {
			internal[topic.Name] = topic
			l.partitions[topic.Name] = l.tasks[s.SubtopologyID]
		}
	}
	return l.findMissing(internal, existing)
}

// copartition gives the repartition topics of each copartition group the partitions of its source
// topics or, without one, of a topic with a fixed number, or else the highest.
func (l *layout) copartition(s *record.StreamsSubtopology) error {
	for _, c := range s.CopartitionGroups {
		deciding := map[string]int32{}
		highest := int32(0)
		for _, i := range c.SourceTopics {
			deciding[s.SourceTopics[i]] = l.partitions[s.SourceTopics[i]]
		}
		for _, i := range c.RepartitionSourceTopics {
			topic := s.RepartitionSourceTopics[i]
			highest = max(highest, l.partitions[topic.Name])
			if topic.Partitions > 0 && len(c.SourceTopics) == 0 {
				deciding[topic.Name] = topic.Partitions
			}
		}
		var pairs []string
		for _, name := range slices.Sorted(maps.Keys(deciding)) {
			pairs = append(pairs, fmt.Sprintf("%s=%d", name, deciding[name]))
			highest = deciding[name]
		}
		if len(slices.Compact(slices.Sorted(maps.Values(deciding)))) > 1 {
			return mispartitioned("Following topics do not have the same number of partitions: [{%s}]",
				strings.Join(pairs, ", "))
		}
		for _, i := range c.RepartitionSourceTopics {
			topic := s.RepartitionSourceTopics[i]
			l.partitions[topic.Name] = highest
			if topic.Partitions > 0 && topic.Partitions != highest {
				return mispartitioned(
					"Number of partitions [%d] of repartition topic [%s] doesn't match number of partitions [%d] of the source topic.",
					topic.Partitions, topic.Name, highest)
			}
		}
	}
	return nil
}

// findMissing lists the internal topics that do not exist, unless one that does has the wrong size.
func (l *layout) findMissing(internal map[string]record.StreamsTopic, existing func(string) int32) error {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(internal)) {
		want := l.partitions[name]
		found := existing(name)
		if found > 0 && found != want {
			l.missing = nil
			return mispartitioned("Existing topic %s has different number of partitions: expected %d, found %d",
				name, want, found)
		} else if found > 0 {
			continue
		}
		topic := kmsg.CreateTopicsRequestTopic{
			Topic:             name,
			NumPartitions:     want,
			ReplicationFactor: cmp.Or(internal[name].ReplicationFactor, -1),
		}
		for _, c := range internal[name].TopicConfigs {
			topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: c.Key, Value: &c.Value})
		}
		l.missing = append(l.missing, topic)
		names = append(names, name)
	}
	if len(names) > 0 {
		return &statusError{MissingInternalTopics, "Internal topics are missing: " + summarize(names)}
	}
	return nil
}

// summarize lists the first names, and counts the others.
func summarize(names []string) string {
	const most = 3
	if names = slices.Compact(slices.Sorted(slices.Values(names))); len(names) > most {
		return fmt.Sprintf("%s and %d additional topics", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
