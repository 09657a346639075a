package image

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// This file applies topic and partition records to the next image; apply.go dispatches them. Older images share their
// Topic values with the builder, so a topic is copied before its first change. When a broker fails and 500 partitions
// of one topic get new leaders, the topic is still copied only once. The methods also keep three indexes in step with
// the topics: by name, by colliding name, and by the brokers that have replicas.

// topic returns a topic that the builder may modify in place, copying it if necessary.
func (b *builder) topic(id model.UUID) (*Topic, error) {
	if t := b.owned[id]; t != nil {
		return t, nil
	}
	t, ok := get(b.topics, id)
	if !ok {
		return nil, fmt.Errorf("unknown topic ID %s", id)
	}
	c := *t
	b.own(&c)
	return &c, nil
}

// own stores a topic in the image and marks it as owned by this builder.
func (b *builder) own(t *Topic) {
	if b.owned == nil {
		b.owned = map[model.UUID]*Topic{}
	}
	b.owned[t.ID] = t
	b.topics = put(b.topics, b.edit, t.ID, t)
}

func (b *builder) createTopic(r *record.TopicRecord) error {
	if id, ok := get(b.names, r.Name); ok {
		return fmt.Errorf("topic %q already exists with ID %s", r.Name, id)
	}
	if t, ok := get(b.topics, r.TopicID); ok {
		return fmt.Errorf("topic ID %s already belongs to topic %q", r.TopicID, t.Name)
	}
	b.own(newTopic(r.Name, r.TopicID))
	b.names = put(b.names, b.edit, r.Name, r.TopicID)
	if key, ok := collider(r.Name); ok {
		b.colliders = put(b.colliders, b.edit, key, struct{}{})
	}
	b.delta.topic(r.TopicID)
	return nil
}

// collider returns a topic name's key in the collision index. Only names that contain '.' or '_'
// can collide.
func collider(name string) (nameKey, bool) {
	for i := range len(name) {
		if name[i] == '.' || name[i] == '_' {
			return nameKey{model.CollisionKey(name), name}, true
		}
	}
	return nameKey{}, false
}

func (b *builder) removeTopic(r *record.RemoveTopicRecord) error {
	t, ok := get(b.topics, r.TopicID)
	if !ok {
		return fmt.Errorf("unknown topic ID %s", r.TopicID)
	}
	d := b.delta.topic(t.ID)
	for n, p := range t.Partitions() {
		b.index(model.TopicIDPartition{ID: t.ID, Partition: n}, p.Replicas, nil)
		d.touch(n)
	}
	b.topics = del(b.topics, b.edit, t.ID)
	b.names = del(b.names, b.edit, t.Name)
	if key, ok := collider(t.Name); ok {
		b.colliders = del(b.colliders, b.edit, key)
	}
	delete(b.owned, t.ID)
	// Configs are stored by topic name, and the log has no records for their removal. A later topic with this name must
	// not inherit them.
	if res := (ConfigResource{TopicConfig, t.Name}); b.Config(res) != nil {
		b.configs = del(b.configs, b.edit, res)
		b.delta.config(res)
	}
	return nil
}

func (b *builder) setPartition(r *record.PartitionRecord) error {
	t, err := b.topic(r.TopicID)
	if err != nil {
		return err
	}
	p, err := newPartition(r)
	if err != nil {
		return err
	}
	b.put(t, r.PartitionID, p)
	return nil
}

func (b *builder) changePartition(r *record.PartitionChangeRecord) error {
	t, err := b.topic(r.TopicID)
	if err != nil {
		return err
	}
	p, ok := t.Partition(r.PartitionID)
	if !ok {
		return fmt.Errorf("topic %q has no partition %d", t.Name, r.PartitionID)
	}
	next, err := p.change(r)
	if err != nil {
		return err
	}
	b.put(t, r.PartitionID, next)
	return nil
}

// put adds or replaces a partition in a topic that this builder owns.
func (b *builder) put(t *Topic, number int32, p *Partition) {
	var before []model.NodeID
	if old, ok := t.Partition(number); ok {
		before = old.Replicas
	}
	b.index(model.TopicIDPartition{ID: t.ID, Partition: number}, before, p.Replicas)
	t.parts = put(t.parts, b.edit, number, p)
	b.delta.topic(t.ID).touch(number)
}

// index updates the per-broker index behind PartitionsOn when a partition's replicas change from before to after.
func (b *builder) index(tp model.TopicIDPartition, before, after []model.NodeID) {
	for _, id := range before {
		if slices.Contains(after, id) {
			continue
		}
		held, _ := get(b.onNode, id)
		if held = del(held, b.edit, tp); size(held) > 0 {
			b.onNode = put(b.onNode, b.edit, id, held)
		} else {
			b.onNode = del(b.onNode, b.edit, id)
		}
	}
	for _, id := range after {
		if slices.Contains(before, id) {
			continue
		}
		held, ok := get(b.onNode, id)
		if !ok {
			held = newTree[model.TopicIDPartition, struct{}](cmpPartition)
		}
		b.onNode = put(b.onNode, b.edit, id, put(held, b.edit, tp, struct{}{}))
	}
}

// clearELR clears the eligible leader replicas of one topic or of all topics.
func (b *builder) clearELR(r *record.ClearElrRecord) error {
	var ids []model.UUID
	if r.TopicName != "" {
		id, ok := get(b.names, r.TopicName)
		if !ok {
			return fmt.Errorf("unknown topic %q", r.TopicName)
		}
		ids = []model.UUID{id}
	} else {
		for id := range entries(b.topics) {
			ids = append(ids, id)
		}
	}
	for _, id := range ids {
		if err := b.clearTopicELR(id); err != nil {
			return err
		}
	}
	return nil
}

// clearTopicELR clears the eligible leader replicas of a topic's partitions, as ordinary changes that raise the
// partition epoch.
func (b *builder) clearTopicELR(id model.UUID) error {
	t, _ := get(b.topics, id)
	// Collect the partitions first, because a change may modify the tree in place during the iteration.
	var have []int32
	for n, p := range t.Partitions() {
		if len(p.ELR) > 0 || len(p.LastKnownELR) > 0 {
			have = append(have, n)
		}
	}
	for _, n := range have {
		r := record.NewPartitionChangeRecord()
		r.PartitionID = n
		r.TopicID = id
		r.EligibleLeaderReplicas = []int32{}
		r.LastKnownELR = []int32{}
		if err := b.changePartition(r); err != nil {
			return err
		}
	}
	return nil
}
