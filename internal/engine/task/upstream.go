package task

import (
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// The reader of an ordered topic has a record from 10:05, and must know whether another writer will still send one from
// 10:00. A message from that writer could not settle this. After a restart, or while the writer's instance is down, its
// last message would still claim that it has read all its input. So the reader checks for itself, by comparing the
// committed offsets of the upstream tasks with the ends of their inputs. A partition that is empty or has been read to
// its end holds nothing back, however long it stays silent, and an application without traffic sends no requests.

// Offsets is the view of the cluster that a probe needs. Topics are indexes into Layout.Topics.
type Offsets interface {
	// Ends returns the end of each partition: the last stable offset of a user topic, or the high watermark of a
	// repartition topic, because an open transaction there can hide the committed records of other writers.
	Ends(topic int) ([]int64, error)
	// Committed returns the committed position of each partition, or the zero value if there is none.
	Committed(topic int) ([]Position, error)
}

// A Clearance tells a task which records it may process. The offsets are for each of the task's inputs.
type Clearance struct {
	// The clearance applies once the task has read its ordered inputs up to ends. The other elements are 0.
	ends []int64
	// No upstream task that is behind is expected to send a record with a time below horizon.
	horizon int64
	// The upstream tasks have processed all that they had when the task's inputs ended at settled. nil means unknown.
	settled []int64
}

// Upstream follows the tasks that feed the ordered inputs of one sub-topology. One goroutine at a time uses it.
//
// Waiting for the slowest task's time would not do. If a busy partition's times are always an hour behind, all other
// partitions would wait for an hour. So Upstream also runs a barrier: it notes the upstream topics' ends, and waits
// until they have been processed, one topic after the other in the direction of the data. The records that the reader
// had before then are settled, because all that is still to come has arrived later than they did.
type Upstream struct {
	layout *topology.Layout
	sub    *topology.SubLayout

	// The barrier in progress, if known is not nil.
	known   map[int32][]int64 // the argument of the probe that began the barrier
	stage   int               // the index into SubLayout.Upstream of the topic that the barrier waits for
	targets []int64           // the ends of that topic when the stage began

	settled map[int32][]int64 // the known of the last barrier that was passed
}

// NewUpstream returns the Upstream of a sub-topology that has ordered inputs.
func NewUpstream(layout *topology.Layout, sub int) *Upstream {
	return &Upstream{layout: layout, sub: &layout.Subs[sub]}
}

// Probe returns a clearance for each task in known, which has the result of Task.KnownEnds by partition number.
func (u *Upstream) Probe(cluster Offsets, known map[int32][]int64) (map[int32]Clearance, error) {
	if u.known == nil {
		u.known = known
		u.stage = 0
	}
	horizon := topology.End
	// The order of the requests matters. What a task has committed is in the next topic before that topic's end is listed.
	for stage, topic := range u.sub.Upstream {
		reached, err := u.probeTopic(cluster, stage, topic)
		if err != nil {
			return nil, err
		}
		horizon = min(horizon, reached)
	}
	if horizon == topology.End {
		// No task is behind, so all that was known before this probe is settled. Later records need a later probe.
		u.known = known
		u.stage = len(u.sub.Upstream)
		u.targets = nil
		horizon = topology.Start
	}
	if u.stage == len(u.sub.Upstream) {
		u.settled = u.known
		u.known = nil
	}
	return u.clearances(cluster, known, horizon)
}

// probeTopic returns the lowest time that a topic's tasks with unprocessed input have reached, or End if there are no
// such tasks. It advances the barrier if that is at this stage.
func (u *Upstream) probeTopic(cluster Offsets, stage, topic int) (horizon int64, err error) {
	ends, err := cluster.Ends(topic)
	if err != nil {
		return 0, err
	}
	committed, err := cluster.Committed(topic)
	if err != nil {
		return 0, err
	}
	passed := stage == u.stage
	if passed && u.targets == nil {
		u.targets = slices.Clone(ends)
	}
	horizon = topology.End
	for p, end := range ends {
		finished, emitted := readProgress(committed[p])
		if finished < end {
			horizon = min(horizon, emitted)
			// A target beyond the end belongs to a log that has been truncated since.
			passed = passed && finished >= min(u.targets[p], end)
		}
	}
	if passed {
		u.stage++
		u.targets = nil
	}
	return horizon, nil
}

// readProgress returns the offset up to which a task has committed all results of an input, and progress.emitted.
func readProgress(committed Position) (finished, emitted int64) {
	in := input{end: -1}
	if decodeMetadata(committed.Metadata, &in, &state{}) != nil { // the task itself reports the error
		return 0, topology.Start
	}
	finished = committed.Offset
	emitted = topology.Start
	if in.progress != nil {
		finished -= in.progress.unfinished
		emitted = min(in.progress.emitted, topology.End-1)
	}
	// A bounded run never reads the records after its end.
	if in.end >= 0 && finished >= in.end {
		finished = topology.End
	}
	return finished, emitted
}

func (u *Upstream) clearances(cluster Offsets, known map[int32][]int64, horizon int64) (map[int32]Clearance, error) {
	result := map[int32]Clearance{}
	for p := range known {
		result[p] = Clearance{ends: make([]int64, len(u.sub.Inputs)), horizon: horizon, settled: u.settled[p]}
	}
	for i, topic := range u.sub.Inputs {
		if !u.layout.Topics[topic].Ordered {
			continue
		}
		ends, err := cluster.Ends(topic)
		if err != nil {
			return nil, err
		}
		for p, c := range result {
			if int(p) < len(ends) {
				c.ends[i] = ends[p]
			}
		}
	}
	return result, nil
}
