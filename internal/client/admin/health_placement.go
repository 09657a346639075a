package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/text/human"
)

// readBalancer reads the pins, and what else the balancer knows. Apache Kafka and earlier releases have
// neither, so a failure only makes the plans and the advice less precise.
func (s *Cluster) readBalancer(ctx context.Context, source kmsg.Requestor) {
	s.balancer, s.balancerErr = operation.Call[balance.View](ctx, source, balance.DescribeOperation, struct{}{})
}

func (s *Cluster) pin(tp model.TopicPartition) balance.Pin {
	if pins := s.balancer.Pins[tp.Topic]; int(tp.Partition) < len(pins) {
		return pins[tp.Partition]
	}
	return balance.Unpinned
}

// plannerBrokers returns the brokers as the controller's balancer sees them, but with the tasks of s.
func (s *Cluster) plannerBrokers() (brokers []balance.Broker) {
	for _, b := range s.Brokers {
		planned := balance.Broker{
			ID:    model.NodeID(b.ID),
			Rack:  b.Rack,
			Open:  b.State == "live",
			Down:  b.State != "live",
			Fill:  b.Task == balance.TaskFill,
			Drain: b.Task == balance.TaskDrain,
		}
		at := slices.IndexFunc(s.balancer.Brokers, func(known balance.Broker) bool { return known.ID == planned.ID })
		if at >= 0 {
			known := s.balancer.Brokers[at]
			if planned.Down { // a fenced broker cannot be asked for its task
				planned.Drain = known.Drain
			}
			planned.Open = known.Open
			planned.Down = known.Down
			planned.Joining = planned.Fill && known.Joining
			planned.Widen = planned.Fill && !planned.Joining && s.balancer.Tracked
		}
		brokers = append(brokers, planned)
	}
	return brokers
}

// placeableBrokers returns the highest replication factor that a new topic can have. A fenced broker counts, because
// it is given followers.
func (s *Cluster) placeableBrokers() int {
	return len(slices.DeleteFunc(s.plannerBrokers(), func(b balance.Broker) bool { return b.Drain }))
}

// placementHealth reports partitions in too few racks, and brokers that are still drained.
func (s *Cluster) placementHealth() (out []Problem) {
	brokers := s.plannerBrokers()
	racks := balance.NewRacks(brokers)
	if len(racks.Missing) > 0 {
		out = append(out, Problem{
			Warn,
			fmt.Sprintf("broker.rack is not set on %s (%s) but on the others, "+
				"so the spread of replicas across racks is not checked",
				human.Count(len(racks.Missing), "broker", "brokers"), human.IDs(racks.Missing)),
			"set broker.rack on every broker, or on none",
		})
	}
	narrow := map[balance.Pin][]*Partition{}
	for i := range s.Partitions {
		if p := &s.Partitions[i]; racks.Narrow(nodeIDs(p.Replicas)) {
			pin := s.pin(p.TopicPartition)
			narrow[pin] = append(narrow[pin], p)
		}
	}
	for _, pin := range []balance.Pin{balance.Unpinned, balance.Inherited, balance.Pinned} {
		if found := narrow[pin]; len(found) > 0 {
			what := fmt.Sprintf("%s with replicas in fewer racks than possible (first: %s on brokers %s): "+
				"the loss of one zone takes several replicas",
				human.Count(len(found), "partition", "partitions"), found[0], human.IDs(found[0].Replicas))
			out = append(out, Problem{Warn, what, s.narrowFix(found[0].Topic, pin)})
		}
	}
	for i, b := range s.Brokers {
		if b.State == "live" && b.Task == balance.TaskDrain && b.Replicas == 0 {
			out = append(out, drainedProblem(b, s.lackingRack(brokers, i)))
		}
	}
	return out
}

func (s *Cluster) narrowFix(topic string, pin balance.Pin) string {
	unpin := fmt.Sprintf("`ottla cluster reassign %s --unpin --execute` lets automatic rebalancing move them", topic)
	switch {
	case s.balancerErr != nil:
		return "move them with `ottla cluster reassign`"
	case !s.balancer.Enabled:
		return "ottla.rebalance.enable is false: set it to true, or move them with `ottla cluster reassign`"
	case pin == balance.Pinned:
		return "an operator has assigned these replicas; " + unpin
	case pin == balance.Inherited:
		return "an operator may have assigned these replicas before an upgrade or migration; " + unpin
	}
	return "automatic rebalancing moves them while all brokers are up, and the other racks have disk space"
}

// lackingRack returns the number of partitions that could be in more racks if the drain of a broker ended.
func (s *Cluster) lackingRack(brokers []balance.Broker, drained int) (n int) {
	undrained := slices.Clone(brokers)
	undrained[drained].Drain = false
	without := balance.NewRacks(brokers)
	with := balance.NewRacks(undrained)
	for _, p := range s.Partitions {
		if replicas := nodeIDs(p.Replicas); with.Narrow(replicas) && !without.Narrow(replicas) {
			n++
		}
	}
	return n
}

func drainedProblem(b Broker, lackingRack int) Problem {
	what := fmt.Sprintf("broker %d is still drained: it has no replicas and receives none", b.ID)
	if lackingRack > 0 {
		what += fmt.Sprintf(", which leaves %s in fewer racks", human.Count(lackingRack, "partition", "partitions"))
	}
	fix := fmt.Sprintf("to use it again, run `ottla cluster add %d --execute`; "+
		"to remove it, stop it and run `ottla broker unregister %d --execute`", b.ID, b.ID)
	return Problem{Warn, what, fix}
}

// moveWarnings returns what an operator should know before the planned moves of a task start.
func (s *Cluster) moveWarnings(brokers []balance.Broker, moves []balance.Move, task Task) (warnings []string) {
	racks := balance.NewRacks(brokers)
	var narrowed, pinned []balance.Move
	for _, m := range moves {
		if racks.Narrows(m) {
			narrowed = append(narrowed, m)
		}
		if task == Fill && s.pin(m.TopicPartition) == balance.Pinned {
			pinned = append(pinned, m)
		}
	}
	if len(narrowed) > 0 {
		first := narrowed[0]
		warnings = append(warnings, fmt.Sprintf("the drain leaves %s in fewer racks (first: %s, in %d instead of %d), "+
			"so the loss of one zone takes several replicas; to avoid that, first add a broker in the same rack",
			human.Count(len(narrowed), "partition", "partitions"),
			first.TopicPartition, racks.Span(first.To), racks.Span(first.From)))
	}
	if len(pinned) > 0 {
		warnings = append(warnings, fmt.Sprintf("the plan changes %s that an operator has assigned (first: %s)",
			human.Count(len(pinned), "partition", "partitions"), pinned[0].TopicPartition))
	}
	return warnings
}

func nodeIDs(ids []int32) []model.NodeID {
	nodes := make([]model.NodeID, len(ids))
	for i, id := range ids {
		nodes[i] = model.NodeID(id)
	}
	return nodes
}
