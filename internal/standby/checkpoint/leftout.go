package checkpoint

import (
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// If the copy of the topic "clicks" stops, the checkpoints of "payments" must go on. They then leave out "clicks", but
// keep its partitions and group offsets as the last checkpoint with that topic had them. So the offsets neither expire
// nor get ahead of the records, and a resync can still move them back.

// LeftOut describes a topic that the source had at a checkpoint, and that was not being copied.
type LeftOut struct {
	Name   string
	Reason string
	// Since is the time of the last checkpoint that has read the topic, or zero if none has.
	Since time.Time
	// Moved has the groups whose offsets have changed while the topic was left out, sorted. Nothing shows which topics
	// a group writes to, so any of them may have passed input whose output the topic lacks.
	Moved []string
}

func (l LeftOut) equal(other LeftOut) bool {
	return l.Name == other.Name && l.Reason == other.Reason && l.Since.Equal(other.Since) &&
		slices.Equal(l.Moved, other.Moved)
}

// LeavesOut reports whether a checkpoint, which may be nil, has at most an earlier state of a topic.
func (c *Checkpoint) LeavesOut(topic model.UUID) bool {
	if c == nil {
		return false
	}
	_, found := c.LeftOut[topic]
	return found
}

// LeftOutNames returns the sorted names of the topics that a checkpoint leaves out. The checkpoint may be nil.
func (c *Checkpoint) LeftOutNames() (names []string) {
	for _, l := range c.AllLeftOut() {
		names = append(names, l.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// AllLeftOut returns the values of LeftOut and Uncopied, in no order. The checkpoint may be nil.
func (c *Checkpoint) AllLeftOut() []LeftOut {
	if c == nil {
		return nil
	}
	return slices.AppendSeq(slices.Collect(maps.Values(c.LeftOut)), maps.Values(c.Uncopied))
}

// TimeOf returns when the source had the state that the checkpoint has of a topic.
func (c *Checkpoint) TimeOf(topic model.UUID) time.Time {
	if l, found := c.LeftOut[topic]; found {
		return l.Since
	}
	return c.Time
}

// CarryOver completes a new checkpoint with what the last checkpoint, which may be nil, has about the topics in LeftOut
// and Uncopied. The caller has set their names and reasons.
func (c *Checkpoint) CarryOver(last *Checkpoint, selected func(group string) bool) {
	if len(c.LeftOut)+len(c.Uncopied) == 0 {
		return
	}
	if last == nil {
		last = &Checkpoint{}
	}
	moved := c.movedSince(last)
	andMoved := func(earlier []string) []string {
		return slices.Compact(slices.Sorted(slices.Values(slices.Concat(earlier, moved))))
	}
	for name, l := range c.Uncopied {
		l.Moved = andMoved(last.Uncopied[name].Moved)
		c.Uncopied[name] = l
	}
	for id, l := range c.LeftOut {
		if _, wasRead := last.Partitions[model.TopicIDPartition{ID: id}]; wasRead {
			l.Since = last.TimeOf(id).UTC()
		}
		l.Moved = andMoved(last.LeftOut[id].Moved)
		c.LeftOut[id] = l
	}
	for id, p := range last.Partitions {
		if c.LeavesOut(id.ID) {
			c.Partitions[id] = p
		}
	}
	for name, g := range last.Groups {
		now, exists := c.Groups[name]
		if !selected(name) || exists && now.Share != g.Share {
			continue
		}
		for id, offset := range g.Offsets {
			if c.LeavesOut(id.ID) {
				groupOffsets(c.Groups).set(name, g.Share, id, offset)
			}
		}
	}
}

// movedSince returns the groups with an offset that an earlier checkpoint does not have.
func (c *Checkpoint) movedSince(earlier *Checkpoint) (groups []string) {
	for name, g := range c.Groups {
		for id, offset := range g.Offsets {
			if offset.Offset != earlier.Groups[name].Offsets[id].Offset {
				groups = append(groups, name)
				break
			}
		}
	}
	return groups
}

// WithUncopied returns a copy of the checkpoint for the time after some mirrors have been deleted, although the source
// has topics with their names.
func (c *Checkpoint) WithUncopied(topics []Topic, reason string) *Checkpoint {
	next := *c
	next.LeftOut = maps.Clone(c.LeftOut)
	next.Uncopied = map[string]LeftOut{}
	maps.Copy(next.Uncopied, c.Uncopied)
	for _, t := range topics {
		moved := slices.Concat(c.LeftOut[t.ID].Moved, c.Uncopied[t.Name].Moved) // only one of the two has the topic
		next.Uncopied[t.Name] = LeftOut{Name: t.Name, Reason: reason, Moved: moved}
		delete(next.LeftOut, t.ID)
	}
	return &next
}
