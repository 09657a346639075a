package balance

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// A partition with three replicas in the racks a, a and b loses two of them if rack a fails. If the cluster also has a
// rack c, the partition is narrow: it is in fewer racks than it could be. This file defines that rule once for health
// checks, the balancer and drains, so that they agree on which partitions need a move.

// Racks holds the racks of a cluster's brokers, and judges how well replicas are spread over them.
type Racks struct {
	of     map[model.NodeID]string
	usable int // racks with a broker that takes replicas, now or when it is back

	// Missing lists the brokers without a rack, if others have one. That is the state in the middle of
	// the rolling restart that introduces broker.rack, so no partition then counts as narrow.
	Missing []model.NodeID
}

// NewRacks returns the Racks of a set of brokers. The rack of a broker that is down counts as usable, so that an outage
// does not change the result. A draining or cordoned broker does not make its rack usable.
func NewRacks(brokers []Broker) Racks {
	r := Racks{of: make(map[model.NodeID]string, len(brokers))}
	usable := map[string]bool{}
	for _, b := range brokers {
		r.of[b.ID] = b.Rack
		switch {
		case b.Drain || !b.Open && !b.Down:
		case b.Rack == "":
			r.Missing = append(r.Missing, b.ID)
		default:
			usable[b.Rack] = true
		}
	}
	r.usable = len(usable)
	// A cluster without any racks lacks none.
	if r.usable == 0 {
		r.Missing = nil
	}
	return r
}

// Span returns the number of racks that the replicas on registered brokers are in.
func (r Racks) Span(replicas []model.NodeID) (n int) {
	for i, id := range replicas {
		if rack, registered := r.of[id]; registered && r.count(replicas[:i], rack) == 0 {
			n++
		}
	}
	return n
}

// Narrow reports whether replicas are in fewer racks than they could be. It ignores replicas on
// unregistered brokers, whose racks are unknown.
func (r Racks) Narrow(replicas []model.NodeID) bool {
	if r.usable < 2 || len(r.Missing) > 0 {
		return false
	}
	known := 0
	for _, id := range replicas {
		if _, registered := r.of[id]; registered {
			known++
		}
	}
	return r.Span(replicas) < min(known, r.usable)
}

// Narrows reports whether a move leaves its partition in fewer racks.
func (r Racks) Narrows(m Move) bool { return r.Span(m.To) < r.Span(m.From) }

// count returns the number of replicas in a rack.
func (r Racks) count(replicas []model.NodeID, rack string) (n int) {
	for _, id := range replicas {
		if in, registered := r.of[id]; registered && in == rack {
			n++
		}
	}
	return n
}

// keeps reports whether replicas are spread at least as evenly if to replaces from.
func (r Racks) keeps(replicas []model.NodeID, from, to model.NodeID) bool {
	return r.of[from] == r.of[to] || r.count(replicas, r.of[to]) < r.count(replicas, r.of[from])
}

// surplus returns the replica of a narrow partition that should leave its rack. It chooses the rack with the most
// replicas, and there the broker with the highest load. The preferred leader stays.
func (r Racks) surplus(replicas []model.NodeID, load func(model.NodeID) int) model.NodeID {
	return slices.MaxFunc(replicas[1:], func(a, b model.NodeID) int {
		return cmp.Or(
			cmp.Compare(r.count(replicas, r.of[a]), r.count(replicas, r.of[b])),
			cmp.Compare(load(a), load(b)),
		)
	})
}

// brokerInNewRack returns the least loaded broker that passes accept and whose rack has none of the replicas, or
// model.NoNode.
func (r Racks) brokerInNewRack(
	replicas []model.NodeID, brokers []Broker, load func(model.NodeID) int, accept func(Broker) bool,
) model.NodeID {
	best := model.NoNode
	for _, b := range brokers {
		if !b.takes() || r.count(replicas, b.Rack) > 0 || !accept(b) {
			continue
		}
		if best == model.NoNode || load(b.ID) < load(best) {
			best = b.ID
		}
	}
	return best
}
