// Package stale marks the topics that no longer follow their database tables. It is pure.
//
// When change capture suspends a table, the table's topic just stops growing, and SQL would go on returning the old
// rows. So the connector's task sets a [Mark], and SQL rejects a table whose topic has one. Marks are in the metadata
// log (docs/formats/ottla.md): a record in the topic would reach every consumer, and a config or another topic would
// need further rights.
//
// A topic also stops growing if its table is dropped or renamed, or if its connector is deleted. Such a topic is right
// up to that moment, so its mark (see [Mark.Ended]) leads only to a warning.
//
// To run the main tests of this package:
//
//	go test ./connect/internal/incremental ./internal/host
package stale

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

const (
	// ListOperation takes a ListRequest, and responds with the Marks of the topics that the caller may describe.
	ListOperation = "stale.list"
	// ChangeOperation takes Marks, and needs Write on their topics. A zero Mark removes the mark of its topic.
	ChangeOperation = "stale.change"
	// MaxChanges keeps a change within one batch of the metadata log.
	MaxChanges = 200
	// MaxBytes limits the size of a stored mark, for the same reason.
	MaxBytes = 2048

	keyPrefix = "ottla.stale." // followed by a topic ID
)

// The values of Mark.Cause.
const (
	Suspended  = "suspended"
	Skipped    = "skipped"
	Removed    = "removed"
	Unrepaired = "unrepaired" // the table is captured again, but its topic still lacks the changes in between
)

// The values of Mark.Cause for a topic that has ended.
const (
	Dropped     = "dropped"     // or renamed, if the connector has not seen the new name
	Renamed     = "renamed"     // or moved to another schema
	Unpublished = "unpublished" // PostgreSQL's publication lacks the table
	Deselected  = "deselected"  // the connector's filters no longer select the table
	Deleted     = "deleted"     // the connector was deleted
	Refilling   = "refilling"   // the topic is new or has a table again, and the rows are being read
)

// ListRequest is the request of ListOperation.
type ListRequest struct {
	// Ended includes the marks of topics that have ended. SQL rejects a table for any mark in the response, so they are
	// left out by default.
	Ended bool `json:"ended,omitempty"`
}

// A Mark says why a topic is out of date. It has no error message, because that can quote rows.
type Mark struct {
	Connector string `json:"connector"`
	Namespace string `json:"namespace"`
	Table     string `json:"table"`
	Cause     string `json:"cause"`
	NewName   string `json:"new_name,omitempty"` // with its namespace, for Renamed
	// Replacing is set if the new name had a topic before the rename, as when a migration swaps two tables.
	Replacing bool `json:"replacing,omitempty"`
}

// Ended reports whether the topic has merely stopped, and lacks no change from before that.
func (m Mark) Ended() bool {
	return slices.Contains([]string{Dropped, Renamed, Unpublished, Deselected, Deleted, Refilling}, m.Cause)
}

// Marks maps topic names to their marks.
type Marks map[string]Mark

// Describe returns a message for users, with the cause and the command that helps.
func (m Mark) Describe(topic string) string {
	text := fmt.Sprintf("topic %s is out of date: connector %q ", topic, m.Connector)
	table := fmt.Sprintf("the table %q", m.Namespace+"."+m.Table)
	switch m.Cause {
	case Removed:
		return text + "no longer captures " + table + ", which was removed; `ottla connect capture` adds it again"
	case Suspended, Skipped:
		return text + "has " + m.Cause + " " + table + "; `ottla connect status` shows the cause and the remedy"
	}
	return text + "has not yet repaired " + table + "; `ottla connect status` shows the state of the repair"
}

// Stored returns the mark's encoding in the metadata log.
func (m Mark) Stored() string {
	text, _ := json.Marshal(m) // strings always encode
	return string(text)
}

func storedMarks(img *image.Image) map[string]string {
	return img.Config(image.PseudoTopic(pseudotopic.StaleMarks))
}

func topicID(key string) model.UUID {
	id, _ := model.ParseUUID(strings.TrimPrefix(key, keyPrefix)) // no topic has the zero ID
	return id
}

// All returns the marks of the topics that exist.
func All(img *image.Image) Marks {
	marks := Marks{}
	for key, value := range storedMarks(img) {
		var m Mark
		if topic, exists := img.TopicByID(topicID(key)); exists && json.Unmarshal([]byte(value), &m) == nil {
			marks[topic.Name] = m
		}
	}
	return marks
}

// Records returns the metadata records that apply changes, and that remove the marks of topics which are gone for
// good. A change of a missing topic has no effect.
func Records(img *image.Image, changes Marks) (records []record.Metadata) {
	set := func(key string, value *string) {
		records = append(records, image.PseudoTopic(pseudotopic.StaleMarks).Record(key, value))
	}
	stored := storedMarks(img)
	// Deleting a topic leaves its mark, which applies again after an undelete. Obsolete marks are therefore removed
	// here, a limited number with each change.
	for _, key := range slices.Sorted(maps.Keys(stored)) {
		if trash.Gone(img, topicID(key)) && len(records) < MaxChanges {
			set(key, nil)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		topic, exists := img.Topic(name)
		if !exists {
			continue
		}
		key := keyPrefix + topic.ID.String()
		switch m := changes[name]; {
		case m == Mark{} && stored[key] != "":
			set(key, nil)
		case m != Mark{} && stored[key] != m.Stored():
			set(key, new(m.Stored()))
		}
	}
	return records
}
