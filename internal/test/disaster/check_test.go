package disaster

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
	"ottla.dev/ottla/internal/tier/segment"
)

// content is what a consumer finds in a partition.
type content struct {
	start   int64
	records map[int64]record // by offset, without their order
}

// read returns the committed records of a partition in which no transaction is open.
func (w *world) read(c *cluster, tp model.TopicPartition) (found content) {
	topic := fetch.NewTopic(fetch.Via(c.client), tp.Topic)
	err := wait.Every(w.t.Context(), time.Second, time.Minute, func() error {
		starts, startErr := c.admin.ListStartOffsets(c.Context(), tp.Topic)
		ends, endErr := c.admin.ListEndOffsets(c.Context(), tp.Topic)
		if err := errors.Join(startErr, endErr, starts.Error(), ends.Error()); err != nil {
			return err
		}
		found = content{start: starts[tp.Topic][tp.Partition].Offset, records: map[int64]record{}}
		bounds := fetch.Range{From: fetch.At(found.start), To: ends[tp.Topic][tp.Partition].Offset}
		return fetch.ReadRange(c.Context(), topic, tp.Partition, bounds, fetch.Config{}, func(r *kgo.Record) error {
			found.records[r.Offset] = recordOf(r)
			return nil
		})
	})
	if err != nil {
		w.fatal("D1: reading %s of %s: %v", tp, c.name, err)
	}
	return found
}

// A comparison compares a cluster with the states between which its records were taken.
type comparison struct {
	*world
	cluster *cluster
	states  []*state
	losses  []point.Damage
	found   map[model.TopicPartition]content
}

// latest returns a partition as of the last state that has it.
func (m *comparison) latest(tp model.TopicPartition) (_ partition, ok bool) {
	for _, s := range slices.Backward(m.states) {
		if p, ok := s.partitions[tp]; ok {
			return p, true
		}
	}
	return partition{}, false
}

// compare checks what was found, and returns it as a state.
func (m *comparison) compare() *state {
	// All that was committed before any record that is found must be there too.
	order := m.states[0].order
	for tp, found := range m.found {
		p, _ := m.latest(tp)
		for _, r := range p.records {
			if _, has := found.records[r.offset]; has {
				order = max(order, r.order)
			}
		}
	}
	result := &state{partitions: map[model.TopicPartition]partition{}, order: order}
	for tp := range m.found {
		result.partitions[tp] = m.comparePartition(tp, order)
	}
	return result
}

func (m *comparison) comparePartition(tp model.TopicPartition, order int) partition {
	p, _ := m.latest(tp)
	found := m.found[tp]
	unexplained := maps.Clone(found.records)
	var present []record
	for _, r := range p.records {
		got, has := unexplained[r.offset]
		got.order = r.order
		loss, named := m.lossOf(tp, r)
		expected := r.order <= order && r.offset >= min(p.keptFrom, found.start)
		switch {
		case has && (got != r || r.offset < m.states[0].partitions[tp].deletedBelow):
		case has && named:
			m.fatal("D2: %s has %s at offset %d, which the restore names as lost: %v",
				m.cluster.name, r.name, r.offset, loss)
		case has:
			delete(unexplained, r.offset)
			present = append(present, r)
		case !expected:
		case p.superseded(r):
			m.count(compactedRecords)
		case named:
			m.checkHeld(loss, r)
			m.count(namedRecords)
		default:
			m.note("%s should have %v, and has %v", tp, p.records, found.records)
			m.fatal("D1: %s lacks %s at offset %d of %s, which starts at %d; the restore has named %v",
				m.cluster.name, r.name, r.offset, tp, found.start, m.losses)
		}
	}
	if len(unexplained) > 0 {
		m.fatal("D1: %s of %s has records that it should not: %v", tp, m.cluster.name, unexplained)
	}
	// A switch that was under way at the point may still move the start.
	p.keptFrom = max(p.keptFrom, found.start)
	p.deletedBelow = found.start
	p.records = present
	return p
}

// lossOf returns the loss that includes a record.
func (m *comparison) lossOf(tp model.TopicPartition, r record) (_ point.Damage, named bool) {
	for _, d := range m.losses {
		within := int64(d.Start) <= r.offset && r.offset < int64(d.End)
		switch {
		case d.Name() != tp:
		case d.Lost == point.LostPartition,
			d.Lost == point.LostRecords && within,
			d.Lost == point.LostTransaction && within && d.Transaction.ProducerID == r.producerID:
			return d, true
		}
	}
	return point.Damage{}, false
}

// checkHeld checks that a lost record was in the object that is blamed.
func (w *world) checkHeld(loss point.Damage, r record) {
	if loss.Lost != point.LostRecords || strings.HasSuffix(loss.Object, segment.IndexSuffix) {
		return
	}
	if d, damaged := w.ledger.damageTo(loss.Object); damaged && !bytes.Contains(d.original, []byte(r.name)) {
		w.fatal("D2: the restore leaves out %s at offset %d, which was not in that object: %v", r.name, r.offset, loss)
	}
}

// checkBlame checks that the object which caused a loss is one that the test has damaged.
func (w *world) checkBlame(loss point.Damage) {
	if !w.ledger.wasDamaged(loss.Object) {
		w.fatal("D2: the test has not damaged the object of this loss: %v", loss)
	}
}

// checkLoss checks a loss in a point.
func (w *world) checkLoss(b *backup, loss point.Damage) {
	w.checkBlame(loss)
	d, damaged := w.ledger.damageTo(loss.Object)
	// A deletion during the backup may remove the local records before they are uploaded again.
	p, exists := b.of.states[b.lastState].partitions[loss.Name()]
	onDisk := d.keptBy == b.of && exists && int64(loss.End) > p.keptFrom
	switch {
	case loss.Lost == point.LostPoint:
	case !damaged || d.how == flipped || d.at > b.started: // a backup checks only the sizes
	case onDisk || strings.Contains(loss.Object, dataDir):
		w.fatal("D3: %s had the records of an object that was lost before point %s: %v", b.of.name, b.id, loss)
	case b.manifest.LostSegments == 0:
		w.fatal("D3: point %s does not report an object that was lost before it: %v", b.id, loss)
	}
}

// startRestored starts a restored cluster, and compares it with its point.
func (w *world) startRestored(c *cluster, b *backup, damage []point.Damage) {
	m := &comparison{
		world:   w,
		cluster: c,
		states:  b.of.states[b.firstState : b.lastState+1],
		found:   map[model.TopicPartition]content{},
	}
	c.parent = b.of
	c.lostSchemas = b.of.lostSchemas
	for _, d := range point.SortDamage(damage) {
		if !d.IsLoss() {
			continue
		}
		w.note("the restore names: %v", d)
		w.count(lossOf(d.Lost))
		w.checkLoss(b, d)
		m.losses = append(m.losses, d)
		c.lostSchemas = c.lostSchemas || strings.HasSuffix(d.Topic, "_schemas")
	}
	// A scheduled backup may refer to this state before it is known.
	c.states = []*state{{}}
	w.start(c)
	w.awaitStore()
	for _, tp := range m.partitions() {
		m.found[tp] = w.read(c, tp)
	}
	*c.states[0] = *m.compare()
	w.write(c)
	if w.oneIn(4) {
		w.registerSchema(c)
	}
}

// partitions returns the partitions of the test's topics that the cluster has, and checks that they are the right ones.
func (m *comparison) partitions() (all []model.TopicPartition) {
	for topic := range m.cluster.Running().Image().Topics() {
		for index := range topic.Partitions() {
			tp := model.TopicPartition{Topic: topic.Name, Partition: index}
			if _, known := m.latest(tp); known {
				all = append(all, tp)
			} else if !strings.HasPrefix(topic.Name, "_") {
				m.fatal("D1: %s has %s, which did not exist at its point", m.cluster.name, tp)
			}
		}
	}
	for tp := range m.states[0].partitions {
		if _, stays := m.states[len(m.states)-1].partitions[tp]; stays && !slices.Contains(all, tp) {
			m.fatal("D1: %s lacks %s", m.cluster.name, tp)
		}
	}
	return all
}

// audit compares a running cluster with all that it has acknowledged. It may read the segments of its ancestors.
func (w *world) audit(c *cluster) {
	w.endTransaction(c)
	w.awaitStore()
	m := &comparison{world: w, cluster: c, states: []*state{c.state()}, found: map[model.TopicPartition]content{}}
	for _, tp := range m.partitions() {
		topic, _ := c.Running().Image().Topic(tp.Topic)
		if !w.ledger.hasDamageIn(topic.ID) { // a consumer cannot pass a damaged segment
			m.found[tp] = w.read(c, tp)
		}
	}
	m.compare()
}

// verifyAllPoints checks the pinned points, and the objects of those that no restore has chosen.
func (w *world) verifyAllPoints() {
	for _, c := range w.histories {
		c.destroy()
		if b := c.pinned; b != nil && !w.ledger.exists(b.key()) && !w.ledger.wasDamaged(b.key()) {
			w.fatal("D5: point %s has expired although %s has pinned it", b.id, c.name)
		}
	}
	bubble.Elapse(time.Until(w.calmFrom))
	for _, b := range w.readablePoints() {
		reader, err := point.NewReader(w.ledger.store, b.manifest, "")
		w.check(err, "opening a point")
		damage, err := restore.Verify(w.t.Context(), reader, nil)
		w.check(err, "verifying a point")
		w.note("point %s of %s has the damage %v", b.id, b.of.name, damage)
		for _, d := range damage {
			if d.IsLoss() {
				w.checkLoss(b, d)
			}
		}
	}
}
