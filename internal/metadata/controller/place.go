package controller

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/image"
)

// CreateTopics and CreatePartitions use this file when the client names no replicas. Three brokers chosen at random
// could all be in one rack, and the loss of that rack would take the partition offline. The placer takes one broker
// from each rack in turn. It does not consider how many replicas the brokers already have.

// A placer assigns brokers to new partitions. Like Kafka, it stripes replicas across racks and
// across the brokers of each rack, prefers unfenced brokers, and places leaders only on unfenced
// brokers.
//
//	racks     r0: 1 4   r1: 2 5   r2: 3 6          in a random order, per cycle
//	p0        r0 r1 r2 → 1 2 3
//	p1        r1 r2 r0 → 5 6 4       each rack leads once per cycle of partitions;
//	p2        r2 r0 r1 → 3 1 2       brokers rotate within a rack
//	p3        a new random order of racks …
//
// The leader counts of a rack's brokers differ by at most one. A leader's followers vary between
// partitions, so the load of a failed broker spreads over several others.
type placer struct {
	rand     *rand.Rand
	racks    []*rack
	order    []*rack // the racks in the order of this cycle
	next     int     // position in order at which the next partition starts
	total    int     // brokers in all racks
	draining int     // brokers excluded because they are draining
}

// A rack holds round-robin queues of brokers. A chosen broker moves to the end of its queue.
type rack struct {
	leaders   []model.NodeID // unfenced brokers, in leader rotation
	followers []model.NodeID // the same brokers, in follower rotation
	fenced    []model.NodeID
}

// newPlacer returns a placer for the brokers that may receive replicas. It excludes brokers that
// are draining or have only cordoned log directories.
//
// A broker in controlled shutdown counts as fenced: it can get followers, which catch up when it returns.
// Otherwise a rolling restart of three nodes would reject every new topic with three replicas, and a larger
// cluster would leave out the stopped broker's rack. The flag stays set until the broker registers again.
func newPlacer(img *image.Image, r *rand.Rand) *placer {
	p := &placer{rand: r}
	byName := map[string]*rack{}
	for b := range img.Brokers() {
		if Task(img, b.ID) == balance.TaskDrain {
			p.draining++
			continue
		}
		if allCordoned(b) {
			continue
		}
		name := ""
		if b.Rack != nil {
			name = "=" + *b.Rack // brokers without a rack form one rack
		}
		k := byName[name]
		if k == nil {
			k = &rack{}
			byName[name] = k
			p.racks = append(p.racks, k)
		}
		if b.Fenced || b.InControlledShutdown {
			k.fenced = append(k.fenced, b.ID)
		} else {
			k.leaders = append(k.leaders, b.ID)
		}
		p.total++
	}
	// A placer lives for one request. Without the shuffle, every topic with one partition would get the same leader.
	for _, k := range p.racks {
		shuffle(r, k.leaders)
		shuffle(r, k.fenced)
		k.followers = slices.Clone(k.leaders)
		shuffle(r, k.followers)
	}
	p.order = slices.Clone(p.racks)
	shuffle(r, p.order)
	return p
}

// allCordoned reports whether an operator has closed all of a broker's log directories to new replicas (KIP-1066).
func allCordoned(b *image.Broker) bool {
	return len(b.Dirs) > 0 && subset(b.Dirs, b.Cordoned)
}

func shuffle[T any](r *rand.Rand, s []T) {
	r.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
}

// CheckReplicationFactor returns an error if a new topic could not get rf replicas.
func CheckReplicationFactor(img *image.Image, rf int) error {
	anyOrder := rand.New(rand.NewPCG(0, 0)) //nolint:gosec // the order of the brokers does not matter
	return newPlacer(img, anyOrder).check(rf)
}

// check returns an error if a partition with rf replicas cannot be placed.
func (p *placer) check(rf int) error {
	if p.total < rf {
		more := ""
		if p.draining > 0 {
			more = fmt.Sprintf(" %d more are being drained; run ottla cluster add to cancel the drain.", p.draining)
		}
		//nolint:staticcheck // Kafka's sentence
		return fmt.Errorf(
			"The target replication factor of %d cannot be reached because only %d broker(s) are registered.%s",
			rf, p.total, more)
	}
	for _, k := range p.racks {
		if len(k.leaders) > 0 {
			return nil
		}
	}
	return fmt.Errorf("All brokers are currently fenced.") //nolint:staticcheck // Kafka's sentence
}

// place chooses rf brokers for one partition, the leader first. check must have
// passed for rf.
func (p *placer) place(rf int) []model.NodeID {
	if p.next == len(p.order) {
		p.next = 0
		shuffle(p.rand, p.order)
	}
	start := p.next
	p.next++
	out := make([]model.NodeID, 0, rf)
	at := start
	for i := range p.order { // find the first rack from start with an unfenced broker
		k := p.order[(start+i)%len(p.order)]
		if len(k.leaders) == 0 {
			continue
		}
		out = append(out, rotate(&k.leaders, nil))
		at = start + i + 1
		break
	}
	// Take the followers from the next racks in turn. A rack with only fenced brokers left still gets its replica, so
	// that an outage does not narrow the placement for good.
	for len(out) < rf {
		k := p.order[at%len(p.order)]
		at++
		if id := rotate(&k.followers, out); id != model.NoNode {
			out = append(out, id)
		} else if id := rotate(&k.fenced, out); id != model.NoNode {
			out = append(out, id)
		}
	}
	return out
}

// rotate returns the first broker in a queue that is not in used, and moves it to the end.
func rotate(queue *[]model.NodeID, used []model.NodeID) model.NodeID {
	for i, id := range *queue {
		if !slices.Contains(used, id) {
			*queue = append(slices.Delete(*queue, i, i+1), id)
			return id
		}
	}
	return model.NoNode
}
