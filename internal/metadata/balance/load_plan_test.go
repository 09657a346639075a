package balance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

// loaded is a cluster with loads.
type loaded struct {
	brokers []Broker
	parts   []Placement
	disks   []Disk
}

// newLoaded returns a cluster with equal numbers of replicas and leaders, placed as Kafka's placer does. Broker b is in
// rack b%racks. Each topic has perTopic partitions.
func newLoaded(brokers, racks, partitions, perTopic, factor int) *loaded {
	c := &loaded{}
	for id := range model.NodeID(brokers) {
		c.addBroker(id, racks)
	}
	for i := range partitions {
		name := model.TopicPartition{Topic: fmt.Sprint("topic-", i/perTopic), Partition: int32(i % perTopic)}
		part := Placement{TopicPartition: name, Replicas: []model.NodeID{model.NodeID(i % brokers)}}
		for step := i / brokers; len(part.Replicas) < factor; step++ {
			id := model.NodeID((i + 1 + step%(brokers-1)) % brokers)
			sameRack := func(other model.NodeID) bool { return racks > 1 && int(other)%racks == int(id)%racks }
			if !slices.Contains(part.Replicas, id) && !slices.ContainsFunc(part.Replicas, sameRack) {
				part.Replicas = append(part.Replicas, id)
			}
		}
		c.parts = append(c.parts, part)
	}
	return c
}

func (c *loaded) addBroker(id model.NodeID, racks int) {
	c.brokers = append(c.brokers, Broker{ID: id, Open: true, Rack: fmt.Sprint(int(id) % racks)})
	c.disks = append(c.disks, Disk{Broker: id, Total: 1 << 50})
}

// heat gives the partitions that broker 0 leads a fraction of the traffic, which is 6 MB/s in all.
func (c *loaded) heat(fraction float32) {
	hot := float32(len(c.parts) / len(c.brokers))
	for i := range c.parts {
		in := 6e6 * (1 - fraction) / (float32(len(c.parts)) - hot)
		if c.parts[i].Replicas[0] == 0 {
			in = 6e6 * fraction / hot
		}
		c.parts[i].Load = Load{In: in, Size: int64(in) * 600}
	}
}

// request returns the plan of `ottla cluster rebalance --by-load`.
func (c *loaded) request() []Move {
	brokers := slices.Clone(c.brokers)
	for i := range brokers {
		brokers[i].Even = true
	}
	return PlanLoad(brokers, c.parts, c.disks, TaskGoal(brokers, false))
}

func (c *loaded) loads() []BrokerLoad { return BrokerLoads(c.brokers, c.parts, c.disks) }

// spread returns the largest distance of a broker from its fair share.
func (c *loaded) spread(r Resource) (worst float64) {
	for _, b := range c.loads() {
		worst = max(worst, b.Ratio(r)-1, 1-b.Ratio(r))
	}
	return worst
}

func copies(moves []Move) (n int) {
	for _, m := range moves {
		n += m.Copies()
	}
	return n
}

func TestAHotBrokerShedsItsTraffic(t *testing.T) {
	for _, partitions := range []int{36, 48, 60, 120, 600} {
		for _, shape := range []struct{ racks, factor int }{{1, 1}, {1, 2}, {1, 3}, {3, 3}} {
			t.Run(fmt.Sprint(partitions, shape), func(t *testing.T) {
				c := newLoaded(6, shape.racks, partitions, partitions, shape.factor)
				c.heat(0.6)
				c.parts = Moved(c.parts, c.request())
				if max(c.spread(Led), c.spread(Written), c.spread(Stored)) > Tolerance {
					t.Errorf("the loads are %v", c.loads())
				}
			})
		}
	}
}

func TestLeadershipsMoveBeforeReplicas(t *testing.T) {
	c := newLoaded(6, 1, 120, 120, 3)
	c.heat(0.6)
	for i := range c.parts { // the consumers cause the traffic, so only the leaders are uneven
		c.parts[i].Load = Load{Out: c.parts[i].Load.In}
	}
	moves := c.request()
	c.parts = Moved(c.parts, moves)
	if copies(moves) > 0 || c.spread(Led) > 2*goal {
		t.Errorf("%d replicas are copied, and the loads are %v", copies(moves), c.loads())
	}
}

func TestANewBrokerTakesItsShareAndNothingElseMoves(t *testing.T) {
	c := newLoaded(6, 1, 120, 120, 3)
	c.heat(0.6)
	c.addBroker(6, 1)
	c.brokers[6].Newcomer = true
	moves := PlanLoad(c.brokers, c.parts, c.disks, TaskGoal(c.brokers, false))
	for _, m := range moves {
		if !slices.Contains(m.To, 6) {
			t.Errorf("the move %v does not serve the new broker", m)
		}
	}
	c.parts = Moved(c.parts, moves)
	for r := range numResources {
		if ratio := c.loads()[6].Ratio(r); ratio < 1-Tolerance || ratio > 1+Tolerance {
			t.Errorf("the new broker has %.2f of its share of resource %d", ratio, r)
		}
	}
}

func TestUselessMovesAreNotPlanned(t *testing.T) {
	for name, set := range map[string]func(c *loaded){
		"one huge partition": func(c *loaded) {
			for i := range c.parts {
				c.parts[i].Load.Out = 1000
			}
			c.parts[0].Load.Out = 10e6
		},
		"a trickle": func(c *loaded) {
			c.parts[0].Load.In = 100
			c.parts[6].Load.In = 100
		},
		"a small disk with its share of the bytes": func(c *loaded) {
			c.disks[0].Total /= 2
			for i := range c.parts {
				c.parts[i].Load.Size = 2e9
				if slices.Contains(c.parts[i].Replicas, 0) {
					c.parts[i].Load.Size = 1e9
				}
			}
		},
	} {
		c := newLoaded(6, 1, 120, 120, 2)
		set(c)
		if moves := c.request(); len(moves) > 0 {
			t.Errorf("%s: the plan is %v", name, moves)
		}
	}
}

// In random clusters, no plan breaks a rule, and repeated planning ends.
func TestLoadPlansKeepTheRulesAndEnd(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		racks := []int{1, 3}[random.IntN(2)]
		c := newLoaded(3*(1+random.IntN(4)), racks, 12+random.IntN(150), 12, 1+random.IntN(3))
		for i := range c.parts {
			in := float32(1e4 * random.ExpFloat64() * random.ExpFloat64())
			c.parts[i].Load = Load{In: in, Out: in * float32(random.IntN(4)), Size: random.Int64N(1e9)}
			c.parts[i].Fixed = random.IntN(20) == 0
			if random.IntN(20) == 0 {
				c.parts[i].Pin = Pinned
			}
		}
		full := model.NodeID(random.IntN(len(c.brokers)))
		closed := model.NodeID(random.IntN(len(c.brokers)))
		c.disks[full].Used = c.disks[full].Total / 10 * 9
		c.brokers[closed].Open = false
		for round := 0; ; round++ {
			moves := c.request()
			if len(moves) == 0 {
				break
			}
			if round == 5 {
				t.Fatalf("seed %d: the sixth plan still has the moves %v", seed, moves)
			}
			for _, m := range moves {
				at := slices.IndexFunc(c.parts, func(p Placement) bool { return p.TopicPartition == m.TopicPartition })
				added := without(m.To, m.From...)
				if c.parts[at].Fixed || c.parts[at].Pin == Pinned || NewRacks(c.brokers).Narrows(m) ||
					len(slices.Compact(slices.Sorted(slices.Values(m.To)))) != len(m.From) ||
					slices.Contains(added, full) || slices.Contains(added, closed) {
					t.Fatalf("seed %d: the move %v of %+v breaks a rule", seed, m, c.parts[at])
				}
			}
			c.parts = Moved(c.parts, moves)
		}
	}
}

func TestAMoveIsCheckedAgainWhenItsTurnComes(t *testing.T) {
	c := newLoaded(6, 1, 12, 12, 1)
	var plan []Move
	for i := range 6 {
		c.parts[i].Load.Size = 1 << 40
		plan = append(plan, Move{c.parts[i].TopicPartition, c.parts[i].Replicas, []model.NodeID{model.NodeID(5 - i)}})
	}
	c.parts[0].Pin = Pinned
	c.parts[1].Replicas = []model.NodeID{2}
	c.disks[3].Used = c.disks[3].Total / 10 * 8 // the target of partition 2
	next, rest := NextLoadMoves(c.brokers, c.parts, c.disks, plan, Inherited, 2)
	if len(next) != 2 || next[0].Partition != 3 || next[1].Partition != 4 || len(rest) != 1 {
		t.Errorf("the moves %v start, and %v remain", next, rest)
	}
}

// BenchmarkPlanLoad plans for 100 brokers with 100,000 partitions, of which ten brokers lead the busiest.
func BenchmarkPlanLoad(b *testing.B) {
	c := newLoaded(100, 5, 100_000, 50, 3)
	random := rand.New(rand.NewPCG(1, 0))
	for i := range c.parts {
		in := float32(1e4 * random.ExpFloat64())
		if c.parts[i].Replicas[0] < 10 {
			in *= 10
		}
		c.parts[i].Load = Load{In: in, Out: 2 * in, Size: int64(in) * 86400}
	}
	var moves []Move
	for b.Loop() {
		moves = c.request()
	}
	c.parts = Moved(c.parts, moves)
	b.ReportMetric(float64(len(moves)), "moves")
	b.ReportMetric(100*max(c.spread(Led), c.spread(Written), c.spread(Stored)), "%off")
}

// Moving the nearly idle partitions of __consumer_offsets would change the coordinators of groups for no gain.
func TestNearlyIdlePartitionsStay(t *testing.T) {
	c := newLoaded(3, 1, 60, 60, 3)
	for i := range c.parts {
		c.parts[i].Load.Out = 500
	}
	for _, i := range []int{0, 3, 6, 9} {
		c.parts[i].Load.Out = 1e6
	}
	if moves := c.request(); len(moves) != 2 {
		t.Errorf("the plan is %v", moves)
	}
}
