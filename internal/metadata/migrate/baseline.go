package migrate

import (
	"fmt"
	"maps"
	"slices"
)

// After a migration, an operator wants evidence that no topic, ACL or committed offset was lost. A baseline is a
// description of the cluster that is saved beforehand, and `ottla migrate verify` compares the cluster with it. Clients
// keep working in between, so the two need not be equal: a partition that ended at offset 100 may now end at 150, but
// not at 90.

// BaselineVersion is the version of Baseline that this release writes and reads.
const BaselineVersion = 1

// Baseline describes the state that a migration must preserve. docs/formats/migration.md describes the file.
type Baseline struct {
	Version   int    `json:"version"`
	ClusterID string `json:"cluster_id"`
	// Settings maps a description of each topic ID, config, ACL, user and quota to its value.
	Settings map[string]string `json:"settings"`
	// Groups maps a description of each group and partition to the committed offset.
	Groups     map[string]int64 `json:"groups"`
	Partitions []PartitionState `json:"partitions"`
}

// PartitionState is the extent of a partition, and a sample of its records.
type PartitionState struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"start"`
	End       int64  `json:"end"`
	// Retained is set if the topic is only compacted, so that nothing but a loss can empty the partition.
	Retained bool `json:"retained,omitempty"`
	// Sample is nil if the partition is empty, or is compacted, which rewrites its batches.
	Sample *Sample `json:"sample,omitempty"`
	// Ages has the timestamps of some batches, from Start on. They show whether retention explains missing records
	// (retention.go). The field is optional.
	Ages []Age `json:"ages,omitempty"`
	// Gaps is set if some offsets have no record although the topic is not compacted, for example because it was
	// compacted in the past.
	Gaps bool `json:"gaps,omitempty"`
}

// Name returns the partition's name, as topic-partition.
func (p PartitionState) Name() string { return fmt.Sprintf("%s-%d", p.Topic, p.Partition) }

// Sample is a checksum of the record batches that have offsets in [From, To).
type Sample struct {
	From     int64  `json:"from"`
	To       int64  `json:"to"`
	Checksum string `json:"checksum"`
}

// Lacks returns the given topics that are not in the baseline.
func (b *Baseline) Lacks(topics []string) []string {
	has := make(map[string]bool)
	for _, p := range b.Partitions {
		has[p.Topic] = true
	}
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return has[topic] })
}

// Outcome is the result of one comparison that did not find equality.
type Outcome string

// The outcomes.
const (
	Differs     Outcome = "differs"
	NotCompared Outcome = "not compared"
)

// Finding is a difference, or something that could not be compared.
type Finding struct {
	Outcome Outcome `json:"result"`
	What    string  `json:"what"`
}

// Findingf returns a Finding with a formatted description.
func Findingf(outcome Outcome, format string, args ...any) Finding {
	return Finding{outcome, fmt.Sprintf(format, args...)}
}

// Compare returns everything in the baseline was that is missing, changed or set back in now. It does not compare
// records. Additions are not reported, and offsets may have advanced.
func (was *Baseline) Compare(now *Baseline) (found []Finding) {
	// Against another cluster, all further findings would be noise.
	if was.ClusterID != now.ClusterID {
		return []Finding{Findingf(Differs, "the cluster ID is %s, but was %s", now.ClusterID, was.ClusterID)}
	}
	for _, name := range slices.Sorted(maps.Keys(was.Settings)) {
		if value, ok := now.Settings[name]; !ok {
			found = append(found, Findingf(Differs, "%s is missing", name))
		} else if value != was.Settings[name] {
			found = append(found, Findingf(Differs, "%s is %q, but was %q", name, value, was.Settings[name]))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(was.Groups)) {
		if offset, ok := now.Groups[name]; !ok {
			found = append(found, Findingf(Differs, "the offset of %s is missing", name))
		} else if offset < was.Groups[name] {
			found = append(found, Findingf(Differs, "the offset of %s is %d, but was %d",
				name, offset, was.Groups[name]))
		}
	}
	partitions := make(map[string]PartitionState, len(now.Partitions))
	for _, p := range now.Partitions {
		partitions[p.Name()] = p
	}
	for _, old := range was.Partitions {
		name := old.Name()
		switch p, ok := partitions[name]; {
		case !ok:
			found = append(found, Findingf(Differs, "partition %s is missing", name))
		case p.End < old.End:
			found = append(found, Findingf(Differs, "%s ends at offset %d, but had reached %d", name, p.End, old.End))
		}
	}
	return found
}
