package balance

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// Six brokers can lead equally many partitions while one of them serves 60% of the traffic. This file defines the load
// of partitions and brokers. Meter (load_meter.go) averages the brokers' samples, PlanLoad (load_plan.go) chooses moves
// that even out the load, and Watch (load_watch.go) decides when the cluster makes such moves by itself.

// Load is the traffic and the size of a partition.
type Load struct {
	In   float32 `json:"in,omitempty"`   // bytes per second from producers
	Out  float32 `json:"out,omitempty"`  // bytes per second from the leader to consumers
	Size int64   `json:"size,omitempty"` // bytes in the leader's local log
}

// A Resource is one kind of a broker's load. If the resources call for different moves, the lowest one wins.
type Resource int

// The resources.
const (
	// Led is the traffic of producers and consumers in the partitions that a broker leads, in bytes per second.
	Led Resource = iota
	// Written is what a broker appends to all its replicas, in bytes per second.
	Written
	// Stored is the size of a broker's replicas, in bytes.
	Stored

	numResources
)

// Usage has an amount for each Resource.
type Usage [numResources]float64

// usage returns what a partition adds to its leader. A follower has the same amounts, except for Led.
func (l Load) usage() Usage {
	return Usage{Led: float64(l.In) + float64(l.Out), Written: float64(l.In), Stored: float64(l.Size)}
}

// These limits are multiples of a broker's fair share.
const (
	// Tolerance is how far a broker's load may be from its fair share before that counts as an imbalance.
	Tolerance = 0.20
	// goal is how close a plan tries to get. It is well inside Tolerance, so that noise does not cause the next plan.
	goal = 0.05
)

// A resource is ignored while no broker has this much of it, because so little load overloads no broker.
var (
	// automaticFloor applies to health, and to the moves that the cluster starts by itself.
	automaticFloor = Usage{Led: 100e3, Written: 100e3, Stored: 1e9}
	// requestedFloor applies to the moves that an operator has asked for.
	requestedFloor = Usage{Led: 1e3, Written: 1e3, Stored: 1e6}
)

// BrokerLoad is the load of a broker.
type BrokerLoad struct {
	Broker model.NodeID `json:"broker"`
	Usage  Usage        `json:"usage"`
	// Fair is the broker's share of the cluster's load: the mean, except that a larger disk has a larger share of
	// Stored. It is zero for a broker that is down or draining.
	Fair Usage `json:"fair"`
}

// Ratio returns the broker's amount of a resource as a multiple of its fair share, or 0 if it has no share.
func (b BrokerLoad) Ratio(r Resource) float64 {
	if b.Fair[r] <= 0 {
		return 0
	}
	return b.Usage[r] / b.Fair[r]
}

// carries reports whether the broker has a share of the load.
func (s Broker) carries() bool { return !s.Down && !s.Drain }

// BrokerLoads returns the load of each broker, in the order of brokers. A partition's traffic counts for its preferred
// leader, to which Kafka's periodic election returns it.
func BrokerLoads(brokers []Broker, parts []Placement, disks []Disk) []BrokerLoad {
	loads := make([]BrokerLoad, len(brokers))
	index := indexBrokers(brokers)
	for i := range parts {
		part := &parts[i]
		if part.Load == (Load{}) {
			continue
		}
		usage := part.Load.usage()
		for _, id := range part.Replicas {
			// If the preferred leader is down, the next replica leads in its place.
			at, registered := index[id]
			if !registered || brokers[at].Down {
				continue
			}
			for r, amount := range usage {
				loads[at].Usage[r] += amount
			}
			usage[Led] = 0
		}
	}
	var total Usage
	var carriers, capacity float64
	capacities := capacitiesOf(brokers, disks)
	for i, b := range brokers {
		loads[i].Broker = b.ID
		if b.carries() {
			carriers++
			capacity += capacities[i]
			for r, amount := range loads[i].Usage {
				total[r] += amount
			}
		}
	}
	for i, b := range brokers {
		if b.carries() {
			loads[i].Fair = Usage{
				Led:     total[Led] / carriers,
				Written: total[Written] / carriers,
				// With equal shares, load moves would fill a small disk that PlanRepairs then relieves again.
				Stored: total[Stored] * capacities[i] / capacity,
			}
		}
	}
	return loads
}

func indexBrokers(brokers []Broker) map[model.NodeID]int {
	index := make(map[model.NodeID]int, len(brokers))
	for i, b := range brokers {
		index[b.ID] = i
	}
	return index
}

// capacitiesOf returns the size of each broker's disks. If any size is unknown, all brokers count as equal.
func capacitiesOf(brokers []Broker, disks []Disk) []float64 {
	capacities := make([]float64, len(brokers))
	for i, b := range brokers {
		var counted []*Disk
		for j := range disks {
			if d := &disks[j]; d.Broker == b.ID && !slices.ContainsFunc(counted, d.isSameAs) {
				counted = append(counted, d)
				capacities[i] += float64(d.Total)
			}
		}
		if b.carries() && capacities[i] <= 0 {
			return slices.Repeat([]float64{1}, len(brokers))
		}
	}
	return capacities
}

// isSameAs reports whether two log directories of one broker are on one file system. The test is stricter than
// Disk.resembles, so that equally full disks count separately. A broker measures its directories at almost one moment.
func (d *Disk) isSameAs(other *Disk) bool {
	const drift = 1 << 20
	return d.Total == other.Total && max(d.Used-other.Used, other.Used-d.Used) < drift
}

// matters reports whether any broker has at least the floor of a resource.
func matters(loads []BrokerLoad, r Resource, floor Usage) bool {
	return slices.ContainsFunc(loads, func(b BrokerLoad) bool { return b.Fair[r] > 0 && b.Usage[r] >= floor[r] })
}

// HasTraffic reports whether any broker leads enough traffic for an overload to count.
func HasTraffic(loads []BrokerLoad) bool { return matters(loads, Led, automaticFloor) }

// Moved returns a copy of parts with the replicas that the moves lead to.
func Moved(parts []Placement, moves []Move) []Placement {
	targets := make(map[model.TopicPartition][]model.NodeID, len(moves))
	for _, m := range moves {
		targets[m.TopicPartition] = m.To
	}
	after := slices.Clone(parts)
	for i := range after {
		if to, moves := targets[after[i].TopicPartition]; moves {
			after[i].Replicas = to
		}
	}
	return after
}

// An Imbalance says that a broker's amount of a Resource is further from its fair share than the Tolerance allows.
type Imbalance struct {
	Broker   model.NodeID `json:"broker"`
	Resource Resource     `json:"resource"`
	Amount   float64      `json:"amount"`
	Fair     float64      `json:"fair"`
}

// Continues reports whether another imbalance concerns the same broker and resource.
func (i Imbalance) Continues(other Imbalance) bool {
	return i.Broker == other.Broker && i.Resource == other.Resource
}

// Overloads returns the loads that exceed a fair share by more than the Tolerance, and are large enough to matter. The
// most important resource comes first.
func Overloads(loads []BrokerLoad) (found []Imbalance) {
	for r := range numResources {
		for _, b := range loads {
			if b.Ratio(r) > 1+Tolerance && b.Usage[r] >= automaticFloor[r] {
				found = append(found, Imbalance{Broker: b.Broker, Resource: r, Amount: b.Usage[r], Fair: b.Fair[r]})
			}
		}
	}
	return found
}

// Deviations returns the loads that are outside the Tolerance in either direction, of the resources that a plan which
// an operator has requested considers.
func Deviations(loads []BrokerLoad) (found []Imbalance) {
	for r := range numResources {
		if !matters(loads, r, requestedFloor) {
			continue
		}
		for _, b := range loads {
			if ratio := b.Ratio(r); b.Fair[r] > 0 && (ratio > 1+Tolerance || ratio < 1-Tolerance) {
				found = append(found, Imbalance{Broker: b.Broker, Resource: r, Amount: b.Usage[r], Fair: b.Fair[r]})
			}
		}
	}
	return found
}
