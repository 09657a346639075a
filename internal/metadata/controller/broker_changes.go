package controller

import (
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// When a broker is fenced, unfenced or loses a log directory, its partitions need new leaders and ISRs. Say brokers 1
// and 2 fail together, and a partition has the ISR [1 2 3]. Handling one broker after the other would first elect the
// dead broker 2. The handlers in broker.go, broker_heartbeat.go and session.go therefore collect all changes of brokers
// first, and then compute one record for each partition.

// brokerChanges collects changes of broker states that are not in the image yet. appendTo emits the resulting leader
// and ISR changes.
type brokerChanges struct {
	c   *Controller
	img *image.Image
	// gone holds the brokers to remove from every ISR and from leadership, regardless of their
	// state in the image.
	gone map[model.NodeID]bool
	// unclean is set if one of the removed brokers restarted uncleanly. Its replicas that may have lost
	// records also leave the ELR.
	unclean *uncleanRestart
	// joined holds the brokers that may now lead, regardless of their state in the image.
	joined map[model.NodeID]bool
	// offline holds a broker's newly failed log directories. Only the replicas in them leave the
	// ISR.
	offline map[model.NodeID][]model.UUID
}

func (c *Controller) newBrokerChanges(img *image.Image) *brokerChanges {
	return &brokerChanges{c: c, img: img, gone: map[model.NodeID]bool{}}
}

// remove takes a broker out of all ISRs and leaderships.
func (m *brokerChanges) remove(id model.NodeID) { m.gone[id] = true }

// lost returns the replica of a partition that may have lost acknowledged records, or NoNode.
func (m *brokerChanges) lost(p *image.Partition) model.NodeID {
	if m.unclean != nil && m.unclean.mayHaveLost(p) {
		return m.unclean.previous.ID
	}
	return model.NoNode
}

// add lets a broker that is being unfenced lead. It replaces any earlier call.
func (m *brokerChanges) add(id model.NodeID) { m.joined = map[model.NodeID]bool{id: true} }

// fail takes a broker's replicas in the given log directories offline. It replaces any earlier call.
func (m *brokerChanges) fail(id model.NodeID, dirs []model.UUID) {
	m.offline = map[model.NodeID][]model.UUID{id: dirs}
}

// appendTo appends the partition changes, ordered by broker, topic ID and partition. Only partitions on the affected
// brokers can change.
func (m *brokerChanges) appendTo(recs []record.Metadata) []record.Metadata {
	brokers := m.concerned()
	for i, id := range brokers {
		// A partition on several affected brokers is handled once, with the first of them.
		done := func(r model.NodeID) bool { return slices.Contains(brokers[:i], r) }
		for tp, p := range m.img.PartitionsOn(id) {
			if slices.ContainsFunc(p.Replicas, done) || !m.touches(p) {
				continue
			}
			t, _ := m.img.TopicByID(tp.ID)
			if r := m.change(t, tp.Partition, p); r != nil {
				recs = append(recs, r)
			}
		}
	}
	return recs
}

// concerned returns the affected brokers in ascending order.
func (m *brokerChanges) concerned() []model.NodeID {
	all := map[model.NodeID]bool{}
	maps.Copy(all, m.gone)
	maps.Copy(all, m.joined)
	for id := range m.offline {
		all[id] = true
	}
	return slices.Sorted(maps.Keys(all))
}

// touches is a cheap check of whether a partition can be affected.
func (m *brokerChanges) touches(p *image.Partition) bool {
	// A returning broker matters only to partitions without a leader. Elsewhere the leader adds it to the ISR once it
	// has caught up.
	if len(m.joined) > 0 && p.Leader == noLeader {
		return true
	}
	for _, r := range p.ISR {
		if m.gone[r] || m.inOffline(p, r) {
			return true
		}
	}
	if slices.Contains(p.ELR, m.lost(p)) {
		return true
	}
	return p.Leader != noLeader && m.gone[p.Leader]
}

func (m *brokerChanges) change(t *image.Topic, id int32, p *image.Partition) *record.PartitionChangeRecord {
	g := m.c.newChange(m.img, t, id, p)
	g.accept = func(r model.NodeID) bool { return m.accepts(p, r) }
	if lost := m.lost(p); lost != model.NoNode {
		g.lost = []model.NodeID{lost}
	}
	if m.c.uncleanAllowed(m.img, t.Name) {
		g.election = unclean
	}
	return g.record()
}

// accepts reports whether a replica may lead or stay in the ISR once the collected changes have taken effect.
func (m *brokerChanges) accepts(p *image.Partition, r model.NodeID) bool {
	if m.gone[r] || m.inOffline(p, r) {
		return false
	}
	return (m.joined[r] || active(m.img, r)) && onlineDir(m.img, p, r)
}

// inOffline reports whether a replica is in a newly failed log directory.
func (m *brokerChanges) inOffline(p *image.Partition, r model.NodeID) bool {
	dirs := m.offline[r]
	if dirs == nil {
		return false
	}
	i := slices.Index(p.Replicas, r)
	return i >= 0 && i < len(p.Dirs) && slices.Contains(dirs, p.Dirs[i])
}

// leads reports whether any partition is led by a broker.
func leads(img *image.Image, id model.NodeID) bool {
	for _, p := range img.PartitionsOn(id) {
		if p.Leader == id {
			return true
		}
	}
	return false
}
