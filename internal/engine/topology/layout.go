package topology

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// A Role is the purpose of a topic in an application.
type Role int

// The roles. A user topic may be both an input and an output.
const (
	UserRole Role = iota
	RepartitionRole
	ChangelogRole
	LateRole
)

// A Topic is a topic that an application uses.
type Topic struct {
	Name       string
	Role       Role
	Partitions int32
	Configs    map[string]string // of an internal topic
	// Writers are the indexes of the sub-topologies that write a repartition topic. Watermark records identify their
	// writer by its position in this list. The list is therefore sorted by SubLayout.Name, and stays the same if the
	// program declares its sub-topologies in another order.
	Writers []int
	// Retention is the StoreSpec.Retention of a changelog's store if the runtime deletes the expired records, and
	// otherwise 0.
	Retention int64
	// Ordered is set if the topic has Repartition.Ordered, and is not a feedback input.
	Ordered bool
}

// RetentionMargin is how much longer than its store a changelog keeps records: a day, as in Kafka Streams.
const RetentionMargin = 24 * 60 * 60 * 1000

// A Layout maps a topology to Kafka topics. A Topology only declares, say, a store "counts". The layout of the
// application "shop" adds the topic shop-counts-changelog, with its configs and partition count. It lists each topic
// once, and tasks refer to topics by their indexes in that list.
//
// NewLayout derives everything that does not depend on a cluster, and Resolve adds the partition counts.
type Layout struct {
	ID       string
	Topology *Topology
	Topics   []Topic
	Subs     []SubLayout // parallel to Topology.Subtopologies
	Globals  []int       // indexes into Topics, parallel to Topology.Globals
}

// ResetAdvice returns the part of an error message that explains how to start the application again without its state.
func (l *Layout) ResetAdvice() string {
	return cmp.Or(l.Topology.ResetAdvice, fmt.Sprintf("reset the application (ottla streams reset %s)", l.ID))
}

// A SubLayout has the topics of a sub-topology, as indexes into Layout.Topics.
type SubLayout struct {
	// Name identifies the sub-topology among instances: it is the lowest name of its input topics.
	Name            string
	Tasks           int32
	Inputs, Outputs []int
	Changelogs      []int  // -1 for an unlogged store
	Feedback        []bool // for each input, whether the sub-topology's own output can reach it
	// Upstream has the topics whose records can reach an ordered input, each after the topics that feed it.
	Upstream []int
}

// NewLayout validates a topology and names its topics. Resolve sets the partition counts.
func NewLayout(id string, t *Topology) (*Layout, error) {
	if err := validate(id, t); err != nil {
		return nil, err
	}
	l := &Layout{ID: id, Topology: t, Subs: make([]SubLayout, len(t.Subtopologies))}

	// Repartition topics come first, so that Topology.Repartitions[i] is Topics[i]. Resolve relies on that.
	for _, r := range t.Repartitions {
		// Records must not expire before they are processed. The runtime deletes them afterwards, and small
		// segments (50 MiB, as in Kafka Streams) let the broker free their space soon.
		configs := map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "segment.bytes": "52428800"}
		l.addInternal(RepartitionTopic(id, r.Name), RepartitionRole, configs, r.Configs)
	}

	// Add the changelogs, inputs and outputs of each sub-topology.
	for i, sub := range t.Subtopologies {
		s := &l.Subs[i]
		for _, store := range sub.Stores {
			s.Changelogs = append(s.Changelogs, l.addChangelog(store))
		}
		for _, in := range sub.Inputs {
			topic := l.use(in.Topic, in.Internal)
			s.Inputs = append(s.Inputs, topic)
			if name := l.Topics[topic].Name; s.Name == "" || name < s.Name {
				s.Name = name
			}
		}
		for _, out := range sub.Outputs {
			if out.Late {
				s.Outputs = append(s.Outputs, l.useLate())
				continue
			}
			topic := l.use(out.Topic, out.Internal)
			s.Outputs = append(s.Outputs, topic)
			if w := &l.Topics[topic].Writers; out.Internal && !slices.Contains(*w, i) {
				*w = append(*w, i)
			}
		}
	}
	for _, g := range t.Globals {
		l.Globals = append(l.Globals, l.use(g.Topic, false))
	}

	// Check the full names, which can collide or be too long even if their parts are valid.
	for i, topic := range l.Topics {
		if l.Index(topic.Name) != i {
			return nil, fmt.Errorf("topic %q is used both as a user topic and as an internal topic", topic.Name)
		}
		if err := checkName("topic", topic.Name); err != nil {
			return nil, err
		}
		slices.SortFunc(topic.Writers, func(a, b int) int { return cmp.Compare(l.Subs[a].Name, l.Subs[b].Name) })
	}

	// Find the inputs that lie on a cycle, as in a foreign-key join. A task must not wait for such an input as it does
	// for others, because the input depends on the task's own progress.
	for i := range l.Subs {
		for _, topic := range l.Subs[i].Inputs {
			l.Subs[i].Feedback = append(l.Subs[i].Feedback, l.feeds(i, topic, map[int]bool{}))
		}
	}
	l.planOrder()
	return l, nil
}

// Index returns the index of a topic in Topics, or -1.
func (l *Layout) Index(name string) int {
	return slices.IndexFunc(l.Topics, func(t Topic) bool { return t.Name == name })
}

// FindStore returns the sub-topology of a store that is not global, and its index there.
func (l *Layout) FindStore(name string) (sub, store int, ok bool) {
	for i, s := range l.Topology.Subtopologies {
		if j := slices.IndexFunc(s.Stores, func(s StoreSpec) bool { return s.Name == name }); j >= 0 {
			return i, j, true
		}
	}
	return 0, 0, false
}

// KeyPartitions returns the count to pass to PartitionOf for a key of a store, whose indexes come from
// FindStore. It is the highest partition count of the store's inputs, which is less than the task count
// if the sub-topology has another input with more partitions. The layout must be resolved.
func (l *Layout) KeyPartitions(sub, store int) (n int32) {
	for _, in := range l.Topology.Subtopologies[sub].Stores[store].Inputs {
		n = max(n, l.Topics[l.Subs[sub].Inputs[in]].Partitions)
	}
	return cmp.Or(n, l.Subs[sub].Tasks)
}

func (l *Layout) addInternal(name string, role Role, configs, overrides map[string]string) int {
	// Timestamps carry event times and the times of store entries, so the broker must not replace them.
	configs["message.timestamp.type"] = "CreateTime"
	maps.Copy(configs, overrides)
	l.Topics = append(l.Topics, Topic{Name: name, Role: role, Configs: configs})
	return len(l.Topics) - 1
}

// addChangelog adds the changelog topic of a store and returns its index, or -1 if the store is unlogged.
func (l *Layout) addChangelog(store StoreSpec) int {
	if store.Unlogged {
		return -1
	}
	name := ChangelogTopic(l.ID, store.Name)
	if store.Retention <= 0 || store.Retention >= End-RetentionMargin {
		return l.addInternal(name, ChangelogRole, map[string]string{"cleanup.policy": "compact"}, store.Configs)
	}
	// The broker's retention follows the wall clock, and would delete the open windows of old input. So it is turned
	// off, and the runtime calls DeleteRecords, which needs the policy "delete".
	configs := map[string]string{"cleanup.policy": "compact,delete", "retention.ms": "-1"}
	i := l.addInternal(name, ChangelogRole, configs, store.Configs)
	l.Topics[i].Retention = store.Retention
	return i
}

// useLate returns the index of the topic of late records, and adds it if it is new.
func (l *Layout) useLate() int {
	if i := slices.IndexFunc(l.Topics, func(t Topic) bool { return t.Role == LateRole }); i >= 0 {
		return i
	}
	const week = "604800000"
	return l.addInternal(LateTopic(l.ID), LateRole, map[string]string{"cleanup.policy": "delete", "retention.ms": week},
		nil)
}

// use returns the index of an input or output, and adds a user topic that is new.
func (l *Layout) use(name string, internal bool) int {
	if internal {
		return l.Index(RepartitionTopic(l.ID, name))
	}
	// A user topic with the name of an internal topic is added a second time, and NewLayout then rejects the duplicate.
	if i := l.Index(name); i >= 0 && l.Topics[i].Role == UserRole {
		return i
	}
	l.Topics = append(l.Topics, Topic{Name: name})
	return len(l.Topics) - 1
}

// feeds reports whether the output of a sub-topology can reach a topic through repartition topics.
func (l *Layout) feeds(sub, topic int, seen map[int]bool) bool {
	if seen[topic] {
		return false
	}
	seen[topic] = true
	return slices.ContainsFunc(l.Topics[topic].Writers, func(w int) bool {
		return w == sub || slices.ContainsFunc(l.Subs[w].Inputs, func(in int) bool { return l.feeds(sub, in, seen) })
	})
}
