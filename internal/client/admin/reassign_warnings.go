package admin

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/text/human"
)

// minISR returns the min.insync.replicas of the partition after the move. The default falls with the replicas.
func (m Move) minISR() int {
	if m.partition.MinISRSource == kmsg.ConfigSourceDefaultConfig {
		return min(m.partition.MinISR, defaults.MinInsync(len(m.To), 0, 0))
	}
	return m.partition.MinISR
}

// reassignmentWarnings names the moves that the controller accepts, but that are often a slip of the operator.
func (s *Cluster) reassignmentWarnings(plan *Reassignment) (warnings []string) {
	if plan.cancel {
		return nil
	}
	warn := func(format string, affects func(Move) bool) {
		found := slices.DeleteFunc(slices.Clone(plan.Moves), func(m Move) bool { return !affects(m) })
		if len(found) > 0 {
			count := human.Count(len(found), "partition", "partitions")
			warnings = append(warnings, fmt.Sprintf(format, count, found[0].name()))
		}
	}

	racks := balance.NewRacks(s.PlannerBrokers())
	warn("the plan leaves %s in fewer racks than possible (first: %s), so the loss of one zone takes several replicas",
		func(m Move) bool { return racks.Narrow(NodeIDs(m.To)) })
	warn("the plan leaves %s with fewer replicas than min.insync.replicas (first: %s)",
		func(m Move) bool { return len(m.To) < m.minISR() })
	warn("the plan leaves %s with no more replicas than min.insync.replicas (first: %s), "+
		"so stopping one broker blocks writes with acks=all",
		func(m Move) bool { return len(m.To) > 1 && len(m.To) == m.minISR() })
	for _, b := range s.Brokers {
		if b.Task != balance.TaskDrain {
			continue
		}
		drained := fmt.Sprintf("broker %d, whose drain moves replicas away again; "+
			"`ottla cluster add %[1]d --execute` ends the drain", b.ID)
		warn("the plan moves %s (first: %s) to "+drained,
			func(m Move) bool { return slices.Contains(m.To, b.ID) && !slices.Contains(m.From, b.ID) })
	}
	return warnings
}
