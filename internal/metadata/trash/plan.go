package trash

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// When a deleted topic is undeleted, its partitions need leaders again, and not every log that a broker has kept will
// do. Say a partition had the replicas 1, 2 and 3, and 3 was lagging at the deletion. If only broker 3 is running now,
// electing it would silently drop acknowledged records. NewPlan compares the ISR at the deletion with the logs that the
// brokers report, and fails instead, naming a broker to start. The controller turns the plan into metadata records.

// Holder is a broker's report of the logs that it keeps of one deleted topic.
type Holder struct {
	Broker model.NodeID      `json:"broker"`
	Epoch  model.BrokerEpoch `json:"epoch"`
	Copies []Copy            `json:"copies"`
}

// Copy describes the log of one partition that a broker has kept.
type Copy struct {
	Partition int32        `json:"partition"`
	Dir       model.UUID   `json:"dir"`
	End       model.Offset `json:"end"`
	Bytes     int64        `json:"bytes"`
	// Suspect means that the log may lack records that its replica had acknowledged.
	Suspect bool `json:"suspect,omitempty"`
}

// Start is the state in which a partition comes back.
type Start struct {
	Partition // at the deletion

	NewLeader model.NodeID
	NewISR    []model.NodeID
	Dirs      map[model.NodeID]model.UUID // of the replicas that have a copy
}

// Plan has the leaders and ISRs with which a deleted topic is restored.
type Plan struct {
	Starts []Start // by partition number
	// Warnings name the records that may be missing, as they could be after a broker's failure.
	Warnings []string
}

// NewPlan chooses the leader and the ISR of each partition among the replicas that were in sync at the
// deletion and still have their logs. It fails if a partition has no such replica.
func NewPlan(partitions []Partition, holders []Holder) (Plan, error) {
	copies := make(map[replica]Copy)
	for _, h := range holders {
		for _, c := range h.Copies {
			copies[replica{h.Broker, c.Partition}] = c
		}
	}
	var plan Plan
	var lacking, fromFollower, suspect []int32
	for i, p := range partitions {
		number := int32(i)
		start := startOf(p, number, copies)
		switch {
		case start.NewLeader == model.NoNode:
			lacking = append(lacking, number)
		case copies[replica{start.NewLeader, number}].Suspect:
			suspect = append(suspect, number)
		case start.NewLeader != p.Leader:
			fromFollower = append(fromFollower, number)
		}
		plan.Starts = append(plan.Starts, start)
	}

	// A topic is restored whole or not at all. Losses that an ordinary broker failure could also have caused are only
	// warnings.
	if len(lacking) > 0 {
		return Plan{}, lackingError(lacking, partitions[lacking[0]], holders)
	}
	if len(fromFollower) > 0 {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf(
			"%s came back from an in-sync follower; the last records written with acks=0 or acks=1 may be missing",
			named(fromFollower)))
	}
	if len(suspect) > 0 {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf(
			"the only replica of %s may have lost records in a crash or to corruption; run `ottla doctor`",
			named(suspect)))
	}
	return plan, nil
}

// replica identifies a copy within one topic.
type replica struct {
	broker    model.NodeID
	partition int32
}

// startOf plans one partition. NewLeader is model.NoNode if no replica qualifies.
func startOf(p Partition, number int32, copies map[replica]Copy) Start {
	start := Start{Partition: p, NewLeader: model.NoNode, Dirs: make(map[model.NodeID]model.UUID)}
	longest := model.NoOffset
	for _, id := range p.Replicas {
		c, ok := copies[replica{id, number}]
		if !ok {
			continue
		}
		start.Dirs[id] = c.Dir
		// A log that may have lost records does not qualify, unless it is the partition's only replica, which would
		// also have gone on leading if the topic had not been deleted.
		if !slices.Contains(p.InSync, id) || c.Suspect && len(p.Replicas) > 1 {
			continue
		}
		start.NewISR = append(start.NewISR, id)
		if c.End > longest {
			start.NewLeader = id
			longest = c.End
		}
	}
	if slices.Contains(start.NewISR, p.Leader) { // only the last leader is certain to have the writes with acks=1
		start.NewLeader = p.Leader
	}
	return start
}

// lackingError explains why partitions cannot come back, using the first of them as the example.
func lackingError(lacking []int32, first Partition, holders []Holder) error {
	why := "the logs were erased to free disk space, or are incomplete"
	if len(first.InSync) == 0 {
		why = "no replica was in sync when the topic was deleted"
	}
	for _, id := range first.InSync {
		if !slices.ContainsFunc(holders, func(h Holder) bool { return h.Broker == id }) {
			why = fmt.Sprintf("broker %d was in sync but is not available; start it and try again", id)
			break
		}
	}
	return fmt.Errorf("no running broker has all acknowledged records of %s: %s", named(lacking), why)
}

// named formats a list of partitions, which must not be empty.
func named(partitions []int32) string {
	if len(partitions) == 1 {
		return fmt.Sprintf("partition %d", partitions[0])
	}
	return fmt.Sprintf("partition %d and %d more", partitions[0], len(partitions)-1)
}
