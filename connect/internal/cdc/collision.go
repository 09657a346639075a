package cdc

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
)

// This file handles tables whose topics collide. Two names can give the same topic, which only the task
// can see. Or they give topics that differ only in dots and underscores, of which Kafka accepts one.
// The worker reports that, because it depends on the transforms and on which topic came first.
//
// A table that has the topic first keeps it, and a strict connector gives each other one a topic with a suffix.
// The offset has those tables, and the owners, so that a restart chooses alike. It needs no owner whose topic spells
// out its name: only one table can have such a name, and it claims its topic before the others do.

// maxStoredTables bounds the owners, and the tables with a suffix, because they are part of each offset.
const maxStoredTables = 1000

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

func (e *Emitter) restoreTopics(state repairState) {
	for _, owner := range state.Owners {
		e.topics.owners[e.settings.Topic(owner.Namespace, owner.Name)] = TableID(owner)
	}
	for _, table := range state.Suffixed {
		e.addSuffix(TableID(table))
	}
}

// addSuffix gives a table a topic of its own. Users' topics have these names, so the suffix cannot change.
func (e *Emitter) addSuffix(id TableID) {
	suffix := fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(id.Namespace+"\x00"+id.Name)))
	topic := e.settings.Topic(id.Namespace, id.Name)
	e.topics.suffixed[id] = topic[:min(len(topic), maxTopicLength-len(suffix))] + suffix
	e.topics.claimed[id] = id
	delete(e.Repairs.routes, id)
}

// topicOf returns the topic of a table before the transforms, given the one that its name has.
func (e *Emitter) topicOf(id TableID, usual string) string {
	return cmp.Or(e.topics.suffixed[id], usual)
}

// ClaimTopics applies the policy to those of the captured tables that have the same topic. A source calls it at its
// start, after Repairs.Restore, so that a table without changes counts as well.
func (e *Emitter) ClaimTopics(tables []TableID) error {
	e.Repairs.forgetDisplaced(tables)
	clear(e.topics.candidates)
	var others []TableID
	for _, id := range tables {
		if !e.settings.spellsOut(id) {
			others = append(others, id)
		} else if err := e.claimTopic(id); err != nil {
			return err
		}
	}
	for _, id := range others {
		if topic := e.settings.Topic(id.Namespace, id.Name); !slices.Contains(e.topics.candidates[topic], id) {
			e.topics.candidates[topic] = append(e.topics.candidates[topic], id)
		}
	}
	for _, id := range others {
		if err := e.claimTopic(id); err != nil {
			return err
		}
	}
	return nil
}

// claimTopic precedes each record of a table. It applies the policy if another table has the topic, or contests it.
func (e *Emitter) claimTopic(id TableID) error {
	other, seen := e.topics.claimed[id]
	if !seen {
		other = e.assignTopic(id)
		e.topics.claimed[id] = other
	}
	r := e.Repairs
	if other == id || r.Suspended(id) {
		return nil
	}
	topic := e.settings.Topic(id.Namespace, id.Name)
	warning := sharedTopic(topic, other, id)
	switch {
	case !r.IsStrict(StaleRows):
		return e.Diverge(warning)
	case len(r.state.Suffixed) >= maxStoredTables:
		return r.displace(id, StaleRows.withRemedy(errors.New(warning.Message)))
	}
	e.addSuffix(id)
	r.state.Suffixed = append(r.state.Suffixed, storedTable(id))
	r.changed()
	r.log.Warn("a table gets a topic with a suffix, because another one has the topic of its name",
		"table", id.String(), "topic", e.topics.suffixed[id], "other", other.String())
	return nil
}

// assignTopic makes a table the owner of its topic and returns it, or else returns a table that prevents that.
func (e *Emitter) assignTopic(id TableID) TableID {
	topic := e.settings.Topic(id.Namespace, id.Name)
	if owner, taken := e.topics.owners[topic]; taken {
		return owner
	}
	// None of several tables that start together gets the topic. After a reset of the offsets, nothing shows whose
	// rows it has.
	if candidates := e.topics.candidates[topic]; len(candidates) > 1 && e.Repairs.IsStrict(StaleRows) {
		return candidates[slices.IndexFunc(candidates, func(candidate TableID) bool { return candidate != id })]
	}
	e.topics.owners[topic] = id
	if r := e.Repairs; r.state.Strict && !e.settings.spellsOut(id) && len(r.state.Owners) < maxStoredTables {
		r.state.Owners = append(r.state.Owners, storedTable(id))
		r.changed()
	}
	return id
}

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
			"the other with the same key: a topic's name has '_' for each character other than ASCII letters, "+
			"digits, '.' and '-', and ends after %d characters; rename or exclude one of them",
			a, b, topic, maxTopicLength),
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
	if err := r.stopTable(id, cause); err != nil || r.Skipped(id) {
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
			r.forget(j.id())
		}
	}
}
