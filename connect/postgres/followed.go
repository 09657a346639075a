package postgres

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/metadata/stale"
)

// This file tells package cdc which tables the stream follows, so that it can report the topic of a table that was
// dropped, renamed or removed from the publication. The offset's topic map has the answer.

var (
	_ cdc.Follower = repairSource{}
	_ cdc.Filler   = repairSource{}
)

// noteName is called with the name that a table has in the stream or in the catalog, before the topic map gets it.
func (t *task) noteName(oid uint32, id cdc.TableID) {
	if strings.Contains(id.Namespace, ".") {
		t.dottedNames[id.String()] = id
	}
	if former, fed := t.position.topicMap.names[oid]; fed && former != id.String() {
		t.emitter.Repairs.NoteRename(t.idOf(former), id, oid)
	}
}

// idOf returns the table for a name in the topic map.
func (t *task) idOf(qualified string) cdc.TableID {
	if id, isDotted := t.dottedNames[qualified]; isDotted {
		return id
	}
	schema, name, _ := strings.Cut(qualified, ".")
	return cdc.TableID{Namespace: schema, Name: name}
}

// isUnpublished reports whether a catalog sync has found no entry of the publication for the topic's table.
func (t topicState) isUnpublished() bool { return t.Member == 0 && t.Origin == "" }

func (s repairSource) Followed() (ids []cdc.TableID) {
	for name, topic := range s.position.topicMap.Topics {
		if !topic.Absent && !topic.isUnpublished() {
			ids = append(ids, s.idOf(name))
		}
	}
	return ids
}

// unfilled returns the tables whose topics lack rows until a snapshot. A topic with a checksum may well be complete.
func (t *task) unfilled() (ids []cdc.TableID) {
	if t.position.topicMap == nil { // the connector does not stream
		return nil
	}
	for name, topic := range t.position.topicMap.Topics {
		// The stream can meet a table with older rows before the catalog sync has scheduled its snapshot.
		bringsRows := topic.Origin != "" && topic.Origin != originCreated
		isUnread := bringsRows || topic.Unread != "" || len(topic.UnreadParts) > 0
		if isUnread && !topic.Summed && !topic.Absent && !topic.isUnpublished() && t.mirrors(t.idOf(name)) {
			ids = append(ids, t.idOf(name))
		}
	}
	return ids
}

func (s repairSource) Unfilled() []cdc.TableID { return s.unfilled() }

func (s repairSource) InSnapshot() bool { return s.position.inFullSnapshot() }

func (s repairSource) Ending(id cdc.TableID) string {
	topic, feeds := s.position.topicMap.Topics[id.String()]
	switch {
	case !s.captures(id):
		return stale.Deselected
	case feeds && !topic.Absent && topic.isUnpublished():
		return stale.Unpublished
	case topic.Absent:
		return stale.Dropped
	case feeds, s.reconciledXID == 0: // until the first catalog sync, the map lacks a table that is selected again
		return ""
	case slices.Contains(s.position.topicMap.Retired, id.String()):
		return stale.Dropped
	}
	// The topic is from before the offsets were reset, or its table has never been in the topic map.
	return stale.Deselected
}
