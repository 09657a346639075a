package group

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/coord/group/assign"
	"ottla.dev/ottla/internal/kafka/model"
)

// change describes how an operation changes a group's members: it may remove several and add one.
// An updated member appears in both removed (its old state) and now (its new state).
type change struct {
	removed []*consumerMember
	now     *consumerMember
}

// becomes returns the change that replaces a member's old state (was) with its new state (now). was
// is nil for a new member.
func becomes(was, now *consumerMember) change {
	ch := change{now: now}
	if was != nil {
		ch.removed = []*consumerMember{was}
	}
	return ch
}

// after returns a copy of the per-key member counts with the membership change applied. The
// callback of returns the keys under which a member is counted.
func (ch change) after(counts map[string]int, of func(*consumerMember) []string) map[string]int {
	out := maps.Clone(counts)
	for _, m := range ch.removed {
		for _, key := range of(m) {
			tally(out, key, -1)
		}
	}
	if ch.now != nil {
		for _, key := range of(ch.now) {
			tally(out, key, 1)
		}
	}
	return out
}

func topicsOf(m *consumerMember) []string { return m.topics }

func regexOf(m *consumerMember) []string {
	if m.regex == "" {
		return nil
	}
	return []string{m.regex}
}

func assignorOf(m *consumerMember) []string {
	if m.assignor == nil {
		return nil
	}
	return []string{*m.assignor}
}

// topicsAfter returns the sorted names of the topics that the group subscribes to after the change.
// The topics need not exist.
func (c *consumer) topicsAfter(ch change, patterns map[string]pattern) []string {
	names := slices.Collect(maps.Keys(ch.after(c.names, topicsOf)))
	for regex := range ch.after(c.regexes, regexOf) {
		names = append(names, patterns[regex].topics...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// assignorAfter returns the group's preferred assignor after the change.
func (c *consumer) assignorAfter(m *Machine, ch change) string {
	return mostVoted(ch.after(c.assignors, assignorOf), m.cfg.Assignors)
}

// targetOf returns a member's target assignment. A member that replaces a static member inherits
// its target.
func (c *consumer) targetOf(ch change, id string) assign.Partitions {
	if ch.now != nil && ch.now.id == id && len(ch.removed) == 1 {
		return c.targets[ch.removed[0].id]
	}
	return c.targets[id]
}

// makeTargets computes the target assignment of all members after the change, and writes the
// targets that differ. It returns the target of the changed member.
func (op *operation) makeTargets(c *consumer, ch change, epoch int32) assign.Partitions {
	g := assign.Group{Topics: map[model.UUID]int32{}}
	ids := make(map[string][]model.UUID) // topic IDs cached by subscription, since most subscriptions are identical
	add := func(m *consumerMember) {
		key := strings.Join(m.topics, "\x00") + "\x00\x00" + m.regex
		topics, ok := ids[key]
		if !ok {
			topics = slices.SortedFunc(maps.Keys(op.topicIDs(c, m)), model.UUID.Compare)
			ids[key] = topics
		}
		g.Members = append(g.Members, assign.Member{
			ID:       m.id,
			Instance: m.instance,
			Topics:   topics,
			Has:      c.targetOf(ch, m.id),
		})
	}
	removed := make(map[string]bool)
	for _, m := range ch.removed {
		removed[m.id] = true
	}
	for _, m := range c.members {
		if !removed[m.id] {
			add(m)
		}
	}
	if ch.now != nil {
		add(ch.now)
	}
	slices.SortFunc(g.Members, func(a, b assign.Member) int { return strings.Compare(a.ID, b.ID) })
	for _, topics := range ids {
		for _, id := range topics {
			t, _ := op.Image.TopicByID(id)
			g.Topics[id] = int32(t.NumPartitions())
		}
	}
	f, ok := assign.Find(c.assignorAfter(op.m, ch))
	if !ok {
		panic("BUG: group: the configured assignor does not exist")
	}
	var mine assign.Partitions
	for i, target := range f(g) {
		m := &g.Members[i]
		if m.Has == nil || !target.Equal(m.Has) {
			op.writeTarget(m.ID, target)
		}
		if ch.now != nil && m.ID == ch.now.id {
			mine = target
		}
	}
	op.writeTargets(epoch, op.Now.UnixMilli())
	return mine
}

// topicIDs returns the IDs of the existing topics that a member subscribes to.
func (op *operation) topicIDs(c *consumer, m *consumerMember) map[model.UUID]bool {
	out := make(map[model.UUID]bool, len(m.topics))
	for _, names := range [][]string{m.topics, c.patterns[m.regex].topics} {
		for _, name := range names {
			if t, ok := op.Image.Topic(name); ok {
				out[t.ID] = true
			}
		}
	}
	return out
}
