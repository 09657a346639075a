package explain

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// Only one member reads a partition. So more consumers help only a member that has several busy partitions,
// and more partitions help only if the writes are spread over them.

const (
	// A partition is hot if it gets hotFactor times the average writes of its topic's other partitions, and
	// at least minHotWrites, below which chance explains that.
	hotFactor    = 3
	minHotWrites = 20
	// A partition is busy if it has 1/busyDivisor of the writes or of the lag of the slowest one.
	busyDivisor = 4
)

// bottleneck returns the fix for a group that does not keep up, judged by the partition with the most lag.
// If that is hot, skew is a clause that says so.
func (p pace) bottleneck(g *admin.Group) (skew, fix string) {
	if p.over == 0 {
		return "", ""
	}
	if len(g.Members) == 0 { // the consumers assign partitions themselves, so their number is unknown
		return "", "make the consumers process records faster, or spread the partitions over more of them"
	}
	slowest := slowest(g)
	size := human.Count(len(g.Members), "member", "members") + " for " +
		human.Count(len(g.Partitions), "partition", "partitions")
	more := fmt.Sprintf("start more consumers (the group has %s)", size)
	if len(g.Members) >= len(g.Partitions) {
		more = fmt.Sprintf("use an assignor that gives each member one partition (the group has %s)", size)
	}
	shared := p.sharesMember(g, &slowest)

	if percent, hot := p.shareOfWrites(g, &slowest); hot {
		skew = fmt.Sprintf("; %s gets %d %% of the writes to %s, and has a lag of %d",
			slowest.Name(), percent, slowest.Topic, ptr.Deref(slowest.Lag))
		fix = fmt.Sprintf("only one member can read %s: spread its records with another key or partitioner, "+
			"or make its consumer faster", slowest.Name())
		if shared {
			fix += "; that member also has other busy partitions, so you can " + more
		}
		return skew, fix
	}
	const faster = "make the consumers process records faster"
	if shared {
		return "", more + ", or " + faster
	}
	return "", fmt.Sprintf("%s, or add partitions with %s and start more consumers (the group has %s)",
		faster, finding.Ottla("topic alter %s --partitions N", slowest.Topic), size)
}

// shareOfWrites returns a partition's share of the writes to its topic, and whether that makes it hot.
func (p pace) shareOfWrites(g *admin.Group, of *admin.GroupPartition) (percent int64, hot bool) {
	var others, toOthers int64
	for _, q := range g.Partitions {
		n, measured := p.writtenTo[partitionID(&q)]
		empty := q.End != nil && q.Start != nil && *q.End == *q.Start // it has no commits to measure by
		if q.Topic == of.Topic && partitionID(&q) != partitionID(of) && (measured || empty) {
			others++
			toOthers += n
		}
	}
	own := p.writtenTo[partitionID(of)]
	if own < minHotWrites || others == 0 {
		return 0, false
	}
	return 100 * own / (own + toOthers), own*others >= hotFactor*toOthers
}

// sharesMember reports whether the owner of the slowest partition has another busy one.
func (p pace) sharesMember(g *admin.Group, slowest *admin.GroupPartition) bool {
	rivals := func(other, slowest int64) bool { return other > 0 && other*busyDivisor >= slowest }
	return slices.ContainsFunc(g.Partitions, func(q admin.GroupPartition) bool {
		busy := rivals(p.writtenTo[partitionID(&q)], p.writtenTo[partitionID(slowest)]) ||
			rivals(ptr.Deref(q.Lag), ptr.Deref(slowest.Lag))
		return busy && q.Member == slowest.Member && partitionID(&q) != partitionID(slowest)
	})
}
