package cdc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// This file handles tables whose topics collide. Two names can give the same topic, which only the task
// can see. Or they give topics that differ only in dots and underscores, of which Kafka accepts one.
// The worker reports that, because it depends on the transforms and on which topic came first.
//
// The first table keeps the topic, and a strict connector suspends the others. The offset has that owner, so that a
// restart chooses no other, unless the topic spells out its name: only one table can have such a name, and it claims
// its topic before the others do.

// maxOwners bounds the stored owners, because they are part of each offset.
const maxOwners = 500

// storedTable is a TableID as an offset has it.
type storedTable struct {
	Namespace string `json:"namespace"`
	Name      string `json:"table"`
}

// spellsOut reports whether the name of a table can be read from that of its topic.
func (s *Settings) spellsOut(id TableID) bool {
	whole := strings.Join([]string{s.Prefix, id.Namespace, id.Name}, s.delimiter)
	return s.Topic(id.Namespace, id.Name) == whole && !strings.Contains(id.Namespace, s.delimiter)
}

func (e *Emitter) restoreOwners(owners []storedTable) {
	for _, owner := range owners {
		e.topics.owners[e.settings.Topic(owner.Namespace, owner.Name)] = TableID(owner)
	}
}

// ClaimTopics applies the policy to those of the captured tables that have the same topic. A source calls it at its
// start, after Repairs.Restore, so that a table without changes counts as well.
func (e *Emitter) ClaimTopics(ctx context.Context, tables []TableID) error {
	if !e.settings.streams() { // each table that is read claims its topic then
		return nil
	}
	e.Repairs.forgetDisplaced(tables)
	var spelled, others []TableID
	for _, id := range tables {
		if e.settings.spellsOut(id) {
			spelled = append(spelled, id)
		} else {
			others = append(others, id)
		}
	}
	for _, id := range slices.Concat(spelled, others) {
		if err := e.releaseTopic(ctx, id, tables); err != nil {
			return err
		}
		if err := e.claimTopic(id); err != nil {
			return err
		}
	}
	return nil
}

// releaseTopic frees the topic of a table if its owner is no longer captured, and has left no records in it.
func (e *Emitter) releaseTopic(ctx context.Context, id TableID, captured []TableID) error {
	topic := e.settings.Topic(id.Namespace, id.Name)
	owner, taken := e.topics.owners[topic]
	if !taken || owner == id || slices.Contains(captured, owner) {
		return nil
	}
	r := e.Repairs
	mark, err := r.mark(ctx, id)
	if err != nil {
		return fmt.Errorf("cannot list the offsets of the topic of %s: %w", id, err)
	}
	if slices.ContainsFunc(mark.Ends, func(end int64) bool { return end > 0 }) {
		return nil
	}
	delete(e.topics.owners, topic)
	clear(e.topics.claimed)
	r.state.Owners = slices.DeleteFunc(r.state.Owners, func(t storedTable) bool { return TableID(t) == owner })
	r.changed()
	return nil
}

// claimTopic precedes each record of a table. It applies the policy if another table has the topic.
func (e *Emitter) claimTopic(id TableID) error {
	owner, seen := e.topics.claimed[id]
	if !seen {
		owner = e.assignTopic(id)
		e.topics.claimed[id] = owner
	}
	r := e.Repairs
	if owner == id || r.Suspended(id) {
		return nil
	}
	topic := e.settings.Topic(id.Namespace, id.Name)
	// A transform that chooses the topic by a record's content may keep the tables apart.
	mayBeApart := r.worker != nil && (r.route(id).Scattered || r.route(id).Outbox)
	if r.IsStrict(StaleRows) && !mayBeApart {
		return r.displace(id, StaleRows.withRemedy(fmt.Errorf("%s would share the topic %s with %s, because %s; "+
			"rename it or capture it with another connector, and restart the task", id, topic, owner, topicRule)))
	}
	if warning := sharedTopic(topic, owner, id); !e.Warnings.Tolerate(warning) {
		return warning.Fault.Stop(errors.New(warning.Message))
	}
	return nil
}

// assignTopic returns the owner of a table's topic, which is that table unless there is one already.
func (e *Emitter) assignTopic(id TableID) TableID {
	topic := e.settings.Topic(id.Namespace, id.Name)
	if owner, taken := e.topics.owners[topic]; taken {
		return owner
	}
	e.topics.owners[topic] = id
	if r := e.Repairs; r.state.Strict && !e.settings.spellsOut(id) && len(r.state.Owners) < maxOwners {
		r.state.Owners = append(r.state.Owners, storedTable(id))
		r.changed()
	}
	return id
}

const topicRule = "a topic's name has '_' for each character other than ASCII letters, digits, '.' and '-', " +
	"and ends after 249 characters"

// sharedTopic returns the warning about two tables, which does not depend on their order.
func sharedTopic(topic string, a, b TableID) Warning {
	if b.String() < a.String() {
		a, b = b, a
	}
	return Warning{
		Fault:     StaleRows,
		Table:     b,
		Incurable: true,
		Message: fmt.Sprintf("%s and %s both have the topic %s, so a record of one replaces or deletes that of "+
			"the other with the same key: %s; rename or exclude one of them", a, b, topic, topicRule),
	}
}

// loseTopic applies the policy to a table whose topic Kafka does not create.
func (e *Emitter) loseTopic(id TableID, rejection error) error {
	message := fmt.Sprintf("the records of %s are skipped: %v; rename it, exclude it, "+
		"or give it another topic with a transform", id, rejection)
	err := e.Warnings.Accept(Warning{Fault: MissingRows, Table: id, Message: message}, errors.New(message))
	if IsTableError(err) {
		return e.Repairs.displace(id, err)
	}
	return err
}

// displace suspends a table that has no topic of its own. No change to its columns resumes it.
func (r *Repairs) displace(id TableID, cause error) error {
	if err := r.stopTable(id, cause); err != nil {
		return err
	}
	r.jobs[id].Displaced = true
	r.changed()
	return nil
}

func (r *Repairs) isDisplaced(id TableID) bool { return r.Suspended(id) && r.jobs[id].Displaced }

// forgetDisplaced removes the displaced tables that are no longer captured. They leave no topic to be repaired.
func (r *Repairs) forgetDisplaced(captured []TableID) {
	for _, j := range slices.Clone(r.state.Jobs) {
		if j.Displaced && !slices.Contains(captured, j.id()) {
			r.remove(j)
			r.emitter.Warnings.truncated(j.id())
		}
	}
}
