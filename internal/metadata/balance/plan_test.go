package balance

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/kafka/model"
)

// drawCluster generates brokers in racks, some of them filling or draining, and partitions placed
// at random.
func drawCluster(t *rapid.T) (seats []Broker, parts []Placement) {
	n := rapid.IntRange(1, 8).Draw(t, "brokers")
	racks := rapid.IntRange(1, 4).Draw(t, "racks")
	task := rapid.SampledFrom([]string{"", "fill", "drain", "closed"})
	for id := range n {
		s := Broker{ID: model.NodeID(id), Open: true}
		if racks > 1 {
			s.Rack = fmt.Sprint("r", rapid.IntRange(1, racks).Draw(t, "rack"))
		}
		switch task.Draw(t, "task") {
		case "fill":
			s.Fill = true
		case "drain":
			s.Drain = true
		case "closed":
			s.Open = false
		}
		seats = append(seats, s)
	}
	for i := range rapid.IntRange(0, 40).Draw(t, "partitions") {
		list := rapid.SliceOfNDistinct(rapid.IntRange(0, n-1), 1, min(n, 4), rapid.ID[int]).Draw(t, "replicas")
		p := Placement{
			TopicPartition: model.TopicPartition{Topic: fmt.Sprint("t", i%3), Partition: int32(i / 3)},
			Fixed:          rapid.IntRange(0, 9).Draw(t, "fixed") == 0,
		}
		for _, id := range list {
			p.Replicas = append(p.Replicas, model.NodeID(id))
		}
		parts = append(parts, p)
	}
	return seats, parts
}

// carryOut returns the placements after the moves.
func carryOut(parts []Placement, moves []Move) []Placement {
	out := slices.Clone(parts)
	for _, m := range moves {
		i := slices.IndexFunc(out, func(p Placement) bool { return p.TopicPartition == m.TopicPartition })
		out[i].Replicas = m.To
	}
	return out
}

func loads(parts []Placement) (replicas, leads map[model.NodeID]int) {
	replicas = map[model.NodeID]int{}
	leads = map[model.NodeID]int{}
	for _, p := range parts {
		for i, id := range p.Replicas {
			replicas[id]++
			if i == 0 {
				leads[id]++
			}
		}
	}
	return replicas, leads
}

func racksOf(seats []Broker, replicas []model.NodeID) int {
	seen := map[string]bool{}
	for _, id := range replicas {
		seen[seats[id].Rack] = true
	}
	return len(seen)
}

// For any cluster, planning terminates. A plan moves each partition at most once, preserves its
// replica count and rack spread, leaves fixed partitions alone, and uses only brokers that may
// receive replicas. A second plan is empty. Applying a few moves at a time also terminates, with an
// equally good result.
func TestPlansKeepTheirRules(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		seats, parts := drawCluster(t)
		before, _ := loads(parts)
		moves := Plan(seats, parts, len(parts))
		if again := Plan(seats, parts, len(parts)); !reflect.DeepEqual(moves, again) {
			t.Fatal("the same cluster has two plans")
		}
		seen := map[model.TopicPartition]bool{}
		for _, m := range moves {
			i := slices.IndexFunc(parts, func(p Placement) bool { return p.TopicPartition == m.TopicPartition })
			was := parts[i]
			if seen[m.TopicPartition] || was.Fixed || slices.Equal(m.From, m.To) || len(m.To) != len(m.From) ||
				hasDuplicates(m.To) {
				t.Fatalf("%+v: fixed %v, or twice, or nothing", m, was.Fixed)
			}
			seen[m.TopicPartition] = true
			drains := false
			for _, id := range without(m.From, m.To...) {
				drains = drains || seats[id].Drain
			}
			if racks := racksOf(seats, m.To); !drains && racks < racksOf(seats, m.From) {
				t.Fatalf("%+v: in %d racks", m, racks)
			}
			for _, id := range without(m.To, m.From...) {
				if s := seats[id]; !s.Open || s.Drain || !s.Fill && !drains {
					t.Fatalf("%+v: %+v is given a replica", m, s)
				}
			}
		}
		after := carryOut(parts, moves)
		if more := Plan(seats, after, len(parts)); len(more) > 0 {
			t.Fatalf("after %+v there is more to do: %+v", moves, more)
		}
		now, _ := loads(after)
		checkDone(t, seats, after, now, before)

		few := parts
		steps := 0
		for ; ; steps++ {
			some := Plan(seats, few, 2)
			if len(some) > 2 || steps > 10*len(parts)+10 {
				t.Fatalf("step %d: %d moves", steps, len(some))
			}
			if len(some) == 0 {
				break
			}
			few = carryOut(few, some)
		}
		now, _ = loads(few)
		checkDone(t, seats, few, now, before)
	})
}

// checkDone checks that every drainable replica has moved. Without racks or fixed partitions, it
// also checks that filling brokers are within one replica of all others, and that no broker both
// gave and received replicas.
func checkDone(t *rapid.T, seats []Broker, parts []Placement, now, before map[model.NodeID]int) {
	free := true
	for _, p := range parts {
		free = free && !p.Fixed
		for _, id := range p.Replicas {
			if p.Fixed || !seats[id].Drain {
				continue
			}
			for _, s := range seats {
				if s.Open && !s.Drain && !slices.Contains(p.Replicas, s.ID) {
					t.Fatalf("%v is still on %d although %d could take it", p.Replicas, id, s.ID)
				}
			}
		}
	}
	for _, s := range seats {
		free = free && s.Rack == ""
	}
	if !free {
		return
	}
	drained := slices.ContainsFunc(seats, func(s Broker) bool { return s.Drain })
	for _, s := range seats {
		if s.Fill && s.Open && !s.Drain {
			for _, o := range seats {
				if !o.Drain && now[o.ID]-now[s.ID] > 1 {
					t.Fatalf("%d fills and has %d replicas, %d has %d", s.ID, now[s.ID], o.ID, now[o.ID])
				}
			}
			if !drained && now[s.ID] < before[s.ID] &&
				slices.ContainsFunc(seats, func(o Broker) bool {
					return now[o.ID] > before[o.ID] && now[o.ID] > now[s.ID]+1
				}) {
				t.Fatalf("%d gave what it should have kept", s.ID)
			}
		}
	}
}

// A broker added to a balanced cluster receives exactly its share, with the minimum number of
// copies.
func TestANewBrokerTakesItsShareInTheFewestMoves(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(2, 6).Draw(t, "brokers")
		rf := rapid.IntRange(1, min(n, 3)).Draw(t, "replicas")
		count := n * rapid.IntRange(1, 20).Draw(t, "partitions of each")
		var seats []Broker
		var parts []Placement
		for id := range n {
			seats = append(seats, Broker{ID: model.NodeID(id), Open: true})
		}
		for i := range count {
			p := Placement{TopicPartition: model.TopicPartition{Topic: "t", Partition: int32(i)}}
			for j := range rf {
				p.Replicas = append(p.Replicas, model.NodeID((i+j)%n))
			}
			parts = append(parts, p)
		}
		seats = append(seats, Broker{ID: model.NodeID(n), Open: true, Fill: true})
		moves := Plan(seats, parts, len(parts))
		replicas, leads := loads(carryOut(parts, moves))
		copies := 0
		for _, m := range moves {
			copies += m.Copies()
		}
		share := count * rf / (n + 1)
		if got := replicas[model.NodeID(n)]; got != copies || got < share-1 || got > share+1 {
			t.Fatalf("it has %d of %d replicas on %d brokers, after %d copies", got, count*rf, n+1, copies)
		}
		if got := leads[model.NodeID(n)]; got < count/(n+1)-1 || got > count/(n+1)+1 {
			t.Fatalf("it leads %d of %d partitions on %d brokers", got, count, n+1)
		}
	})
}

// Replicas move off unregistered brokers only if there are enough other brokers, because a new
// assignment must not include an unregistered broker.
func TestReplicasMoveOffUnregisteredBrokers(t *testing.T) {
	parts := []Placement{{TopicPartition: model.TopicPartition{Topic: "t"}, Replicas: []model.NodeID{8, 1, 9}}}
	seats := []Broker{{ID: 1, Open: true}, {ID: 4, Open: true}}
	if moves := Plan(seats, parts, 10); len(moves) != 0 {
		t.Errorf("two replicas for one broker: %v", moves)
	}
	moves := Plan(append(seats, Broker{ID: 5, Open: true}), parts, 10)
	if len(moves) != 1 || !slices.Equal(moves[0].To, []model.NodeID{4, 1, 5}) {
		t.Errorf("the moves are %v", moves)
	}
}

func hasDuplicates(ids []model.NodeID) bool {
	return len(slices.Compact(slices.Sorted(slices.Values(ids)))) < len(ids)
}
