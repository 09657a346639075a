package balance

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// A consumer that replays a topic for three minutes overloads a broker, but moves would come too late to help. This
// file decides which overloads have lasted long enough for moves, or, if the cluster may not move load by itself, for a
// warning. Only an overloaded broker causes automatic moves. An idle broker harms no client.

// The broker configs of automatic moves by load.
const (
	LoadEnableKey       = "ottla.rebalance.load.enable"
	LoadLeaderDelayKey  = "ottla.rebalance.load.leader.delay.ms"
	LoadReplicaDelayKey = "ottla.rebalance.load.replica.delay.ms"
)

// LoadPolicy holds the values of the ottla.rebalance.load.* configs.
type LoadPolicy struct {
	Enabled bool
	// LeaderDelay and ReplicaDelay are how long a broker must be overloaded before leaderships and replicas move.
	LeaderDelay, ReplicaDelay time.Duration
}

// A Finding is a lasting overload that moves would reduce, but that the cluster does not correct by itself.
type Finding struct {
	Imbalance
	Lasted time.Duration `json:"lasted"`
	// Pin is the weakest pin that the helpful moves would have to override. Unpinned means that only the policy
	// prevents the moves.
	Pin Pin `json:"pin,omitempty"`
	// Topic has the busiest partition with that pin, unless Pin is Unpinned.
	Topic string `json:"topic,omitempty"`
}

// A Watch follows the brokers' overloads from minute to minute. The zero value is ready for use.
type Watch struct {
	overloads []overload
	findings  []Finding
	// planAt is the earliest time of the next plan. If a single huge partition overloads a broker, no plan can help,
	// and the controller should not spend time on finding that out each minute.
	planAt time.Time
	policy LoadPolicy // of the last plan
}

type overload struct {
	Imbalance
	since time.Time
	// mildAt is when the overload began, or when it was last within twice the Tolerance.
	mildAt time.Time
}

func (w *Watch) find(i Imbalance) int {
	return slices.IndexFunc(w.overloads, func(o overload) bool { return o.Continues(i) })
}

// Observe notes the Recent loads after a complete minute.
func (w *Watch) Observe(now time.Time, loads []BrokerLoad) {
	var current []overload
	for _, i := range Overloads(loads) {
		o := overload{Imbalance: i, since: now, mildAt: now}
		if at := w.find(i); at >= 0 {
			o.since = w.overloads[at].since
			if i.Amount > (1+2*Tolerance)*i.Fair {
				o.mildAt = w.overloads[at].mildAt
			}
		}
		current = append(current, o)
	}
	w.overloads = current
	w.findings = slices.DeleteFunc(w.findings, func(f Finding) bool { return w.find(f.Imbalance) < 0 })
}

// Finding returns a broker's finding with the latest figures, or nil.
func (w *Watch) Finding(now time.Time, id model.NodeID) *Finding {
	for _, f := range w.findings {
		if f.Broker == id {
			o := w.overloads[w.find(f.Imbalance)]
			f.Imbalance = o.Imbalance
			f.Lasted = now.Sub(o.since)
			return &f
		}
	}
	return nil
}

// Reconsider makes the next call of Plan plan again, because moves may have become possible.
func (w *Watch) Reconsider() { w.planAt = time.Time{} }

// A Relief counts what a plan takes off a broker.
type Relief struct {
	Leaderships int `json:"leaderships"`
	Replicas    int `json:"replicas"`
}

// ReliefsOf returns the relief of each broker that a plan takes anything from.
func ReliefsOf(plan []Move) map[model.NodeID]*Relief {
	reliefs := map[model.NodeID]*Relief{}
	of := func(id model.NodeID) *Relief {
		if reliefs[id] == nil {
			reliefs[id] = new(Relief)
		}
		return reliefs[id]
	}
	for _, m := range plan {
		if m.From[0] != m.To[0] {
			of(m.From[0]).Leaderships++
		}
		for _, id := range without(m.From, m.To...) {
			of(id).Replicas++
		}
	}
	return reliefs
}

// lasting returns the overloads that have lasted for a time.
func (w *Watch) lasting(now time.Time, delay time.Duration) (found []Imbalance) {
	for _, o := range w.overloads {
		if now.Sub(o.since) >= delay {
			found = append(found, o.Imbalance)
		}
	}
	return found
}

// Plan returns the automatic moves that are due, and updates the findings. It overwrites the loads of parts.
func (w *Watch) Plan(
	now time.Time, policy LoadPolicy, m *Meter, brokers []Broker, parts []Placement, disks []Disk,
) []Move {
	lasting := w.lasting(now, min(policy.LeaderDelay, policy.ReplicaDelay))
	if len(lasting) == 0 || now.Before(w.planAt) && policy == w.policy {
		return nil
	}
	w.policy = policy
	w.planAt = now.Add(max(time.Minute, min(policy.LeaderDelay, policy.ReplicaDelay)))
	w.findings = nil
	m.Fill(parts, Daily)
	daily := BrokerLoads(brokers, parts, disks)
	if policy.Enabled {
		if moves := w.planMoves(now, m, daily, brokers, parts, disks); len(moves) > 0 {
			return moves
		}
	}
	m.Fill(parts, Recent)
	lasting = w.withoutPeaks(now, lasting, daily)
	w.findings = findingsOf(lasting, policy.Enabled, brokers, parts, disks)
	return nil
}

// withoutPeaks removes the mild overloads of brokers that are not overloaded over the day. Such a broker has a few
// topics that peak at the same hour. Moves would only give another broker a peak at another hour, day after day.
func (w *Watch) withoutPeaks(now time.Time, overloads []Imbalance, daily []BrokerLoad) []Imbalance {
	return slices.DeleteFunc(overloads, func(i Imbalance) bool {
		severe := now.Sub(w.overloads[w.find(i)].mildAt) >= w.policy.LeaderDelay
		at := slices.IndexFunc(daily, func(b BrokerLoad) bool { return b.Broker == i.Broker })
		return at < 0 || !severe && daily[at].Ratio(i.Resource) <= 1+Tolerance
	})
}

func (w *Watch) planMoves(
	now time.Time, m *Meter, daily []BrokerLoad, brokers []Broker, parts []Placement, disks []Disk,
) []Move {
	led := slices.DeleteFunc(w.lasting(now, w.policy.LeaderDelay), func(i Imbalance) bool { return i.Resource != Led })
	if led = w.withoutPeaks(now, led, daily); len(led) > 0 {
		m.Fill(parts, Recent)
		if moves := planShedding(shedGoal(led), daily, brokers, parts, disks); len(moves) > 0 {
			return moves
		}
	}
	// A copy can take hours, so it must pay off for the whole day. A broker that is overloaded only by a nightly batch
	// fails the check of the day, and a broker whose backfill has ended fails the check of the recent minutes.
	lasting := w.lasting(now, w.policy.ReplicaDelay)
	both := slices.DeleteFunc(Overloads(daily), func(i Imbalance) bool {
		return !slices.ContainsFunc(lasting, i.Continues)
	})
	if len(both) == 0 {
		return nil
	}
	g := shedGoal(both)
	g.Copy = true
	m.Fill(parts, Daily)
	return planShedding(g, daily, brokers, parts, disks)
}

// planShedding plans for the overloaded brokers of a goal. If moves help them, the plan also relieves the brokers that
// are halfway to an overload in the daily average, because noise could make each such broker cause a plan of its own.
func planShedding(g LoadGoal, daily []BrokerLoad, brokers []Broker, parts []Placement, disks []Disk) []Move {
	if len(PlanLoad(brokers, parts, disks, g)) == 0 {
		return nil
	}
	for _, b := range daily {
		if max(b.Ratio(Led), b.Ratio(Written), b.Ratio(Stored)) > 1+Tolerance/2 {
			g.Brokers = append(g.Brokers, b.Broker)
		}
	}
	return PlanLoad(brokers, parts, disks, g)
}

func shedGoal(overloads []Imbalance) LoadGoal {
	g := LoadGoal{Floor: automaticFloor}
	for _, o := range overloads {
		g.Brokers = append(g.Brokers, o.Broker)
	}
	return g
}

// findingsOf returns a finding for each overloaded broker that moves would relieve, unless the cluster is going to make
// these moves by itself.
func findingsOf(overloads []Imbalance, enabled bool, brokers []Broker, parts []Placement, disks []Disk) []Finding {
	var found []Finding
	index := indexBrokers(brokers)
	for _, pin := range []Pin{Unpinned, Inherited, Pinned} {
		if len(overloads) == 0 || !slices.ContainsFunc(parts, func(p Placement) bool { return p.Pin == pin }) {
			continue
		}
		g := shedGoal(overloads)
		g.Copy = true
		g.Pin = pin
		moves := PlanLoad(brokers, parts, disks, g)
		after := BrokerLoads(brokers, Moved(parts, moves), disks)
		var relieved []model.NodeID
		for _, o := range overloads {
			at, registered := index[o.Broker]
			if !registered || slices.Contains(relieved, o.Broker) || len(moves) == 0 ||
				after[at].Usage[o.Resource] > (1-2*goal)*o.Amount {
				continue
			}
			relieved = append(relieved, o.Broker)
			if pin != Unpinned {
				found = append(found, Finding{Imbalance: o, Pin: pin, Topic: heaviestPinned(parts, o, pin)})
			} else if !enabled {
				found = append(found, Finding{Imbalance: o})
			}
		}
		overloads = slices.DeleteFunc(overloads, func(o Imbalance) bool { return slices.Contains(relieved, o.Broker) })
	}
	return found
}

// heaviestPinned returns the topic of the partition that has a pin and contributes most to an overload, or "".
func heaviestPinned(parts []Placement, o Imbalance, pin Pin) (topic string) {
	var most float64
	for i := range parts {
		part := &parts[i]
		at := slices.Index(part.Replicas, o.Broker)
		if part.Pin != pin || at < 0 || at > 0 && o.Resource == Led {
			continue
		}
		if amount := part.Load.usage()[o.Resource]; amount > most {
			topic = part.Topic
			most = amount
		}
	}
	return topic
}
