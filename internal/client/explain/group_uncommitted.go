package explain

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// All records of a partition without a committed offset count as lag, although the client's auto.offset.reset
// may skip them. So every summary of a group mentions them.

// Uncommitted describes the part of the group's lag that is in partitions without a committed offset. It
// returns "" if there is none.
func Uncommitted(g *admin.Group) string {
	return describeUncommitted(uncommittedPartitions(g))
}

// uncommittedPartitions returns the partitions that have records but no committed offset.
func uncommittedPartitions(g *admin.Group) (found []admin.GroupPartition) {
	if g.Type == admin.ShareGroup { // its coordinator sets the start offsets and reports the lag
		return nil
	}
	for _, p := range g.Partitions {
		if p.Committed == nil && p.Start != nil && p.End != nil && p.RecordsFrom(*p.Start) > 0 {
			found = append(found, p)
		}
	}
	return found
}

func describeUncommitted(partitions []admin.GroupPartition) string {
	if len(partitions) == 0 {
		return ""
	}
	var records int64
	var topics []string
	for _, p := range partitions {
		records += p.RecordsFrom(*p.Start)
		topics = append(topics, p.Topic)
	}
	subject := human.Count(len(partitions), "partition", "partitions") + " of " +
		strings.Join(slices.Compact(topics), ", ")
	predicate := "have no committed offset and hold"
	if len(partitions) == 1 {
		predicate = "has no committed offset and holds"
	}
	return fmt.Sprintf("%s %s %s, which the lag includes",
		subject, predicate, human.Count(records, "record", "records"))
}

// uncommittedFindings is Uncommitted for an explanation.
func uncommittedFindings(g *admin.Group) []finding.Finding {
	what := Uncommitted(g)
	switch {
	case what == "":
		return nil
	case len(g.Members) > 0: // the findings about the partitions have the fixes
		return []finding.Finding{{What: what + "."}}
	}
	var flags []string
	var topic string
	for _, p := range uncommittedPartitions(g) { // they are sorted by topic
		if p.Topic == topic {
			flags[len(flags)-1] += fmt.Sprintf(",%d", p.Partition)
		} else {
			flags = append(flags, "--topic", fmt.Sprintf("%s:%d", p.Topic, p.Partition))
		}
		topic = p.Topic
	}
	reset := finding.Ottla("group reset-offsets %s --to-earliest --execute", g.Group)
	reset = slices.Insert(reset, slices.Index(reset, "--to-earliest"), flags...)
	return []finding.Finding{{
		What: what + ".",
		Fix: fmt.Sprintf("a consumer reads such records with auto.offset.reset=earliest, and skips them with latest; "+
			"to decide now, run %s, or the same with --to-latest", reset),
	}}
}

// behind returns the lag in words.
func behind(g *admin.Group) string {
	text := human.Count(g.Lag, "record", "records") + " behind"
	switch {
	case g.LagErr() != nil:
		return "at least " + text
	case len(uncommittedPartitions(g)) > 0:
		return "up to " + text
	}
	return text
}

// neglected returns the partitions without a committed offset that doctor reports for a running group: those
// that have received records since the sample was, in topics for which the group commits. The group may have
// started at the end of an idle partition, or may store a topic's offsets elsewhere.
func neglected(g *admin.Group, was *admin.Group) []admin.GroupPartition {
	commits := make(map[string]bool)
	for _, p := range g.Partitions {
		commits[p.Topic] = commits[p.Topic] || p.Committed != nil
	}
	before := byID(was)
	return slices.DeleteFunc(uncommittedPartitions(g), func(p admin.GroupPartition) bool {
		q := before[partitionID(&p)]
		return !commits[p.Topic] || q == nil || q.End == nil || *q.End == *p.End
	})
}
