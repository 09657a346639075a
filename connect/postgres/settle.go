package postgres

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
)

// settlement compares a ledger with the catalog, and decides which tables a snapshot must read. It
// is valid only if the stream is at the position at which the catalog was read.
type settlement struct {
	*settings
	server    *server
	published *publication
}

func (s *settings) settlement(srv *server) settlement {
	return settlement{settings: s, server: srv, published: srv.published()}
}

// mirrors reports whether a table's topic is meant to have all its rows, and not only their changes.
func (s *settings) mirrors(id cdc.TableID) bool { return s.snapshots() && s.inSnapshot(id) }

// feedsTopic reports whether changes are, or would be, captured under the name of a table.
func (s settlement) feedsTopic(t tableInfo) (feeds, sent bool) {
	name, sent := s.published.sentAs(t)
	feeds = s.captures(t.id) && name.oid == t.oid && (!t.partitioned || sent && s.server.viaRoot)
	return feeds, sent
}

// feeding returns the tables that feed a topic.
func (s settlement) feeding() (ids []cdc.TableID) {
	for _, t := range s.server.tables {
		if feeds, _ := s.feedsTopic(t); feeds {
			ids = append(ids, t.id)
		}
	}
	return ids
}

// baseline returns a ledger in which no topic lacks anything. If a snapshot is about to read the
// tables, it includes those that are not published.
func (s settlement) baseline(snapshot bool) *ledger {
	l := s.compare(newLedger(), snapshot)
	l.Horizon = uint32(s.server.oldestXID)
	for name, topic := range l.Topics {
		current := s.server.definitions[topic.OID]
		current.id = s.published.tables[topic.OID].id
		topic.Shape = s.shapeOf(current)
		topic.Unread = ""
		topic.UnreadParts = nil
		topic.Flaw = ""
		topic.Summed = false
		l.Topics[name] = topic
	}
	return l
}

// afterGap returns the ledger for a new snapshot that replaces lost changes.
func (s settlement) afterGap(old *ledger) *ledger {
	l := s.baseline(true)
	for _, name := range slices.Concat(old.Retired, slices.Sorted(maps.Keys(old.Topics))) {
		if topic, ok := l.Topics[name]; ok {
			topic.Flaw = flawGap
			l.Topics[name] = topic
		} else if len(l.Retired) < maxRetired {
			l.Retired = append(l.Retired, name)
		}
	}
	return l
}

// settle returns the ledger that agrees with the catalog.
func (s settlement) settle(old *ledger) *ledger { return s.compare(old, false) }

func (s settlement) compare(old *ledger, unpublished bool) *ledger {
	l := old.clone()
	var others, roots oidSet
	for _, t := range s.server.tables {
		if entry, listed := s.server.listed[t.oid]; listed && t.partitioned {
			roots = append(roots, entry.oid)
		}
		feeds, sent := s.feedsTopic(t)
		_, tracked := l.names[t.oid]
		// The topic of a root that was withdrawn from the publication still has its rows.
		feeds = feeds || tracked && !sent && t.partitioned && s.server.viaRoot && s.captures(t.id)
		seen := sighting{name: t.id.String(), oid: t.oid}
		if seen.captured = feeds && (sent || tracked || unpublished); seen.captured {
			seen.key = s.keyToRecord(t, l.key(t.oid))
			l.note(seen)
			l.Topics[seen.name] = s.settleTopic(l.Topics[seen.name], t, old.Roots)
			continue
		}
		others = append(others, t.oid)
		if tracked {
			l.note(seen)
		}
	}
	for _, t := range s.server.omitted {
		others = append(others, t.oid)
		if l.tracks(t.oid) {
			l.note(sighting{name: t.id.String(), oid: t.oid})
		}
	}
	slices.Sort(others)
	slices.Sort(roots)
	l.Others = others
	l.Roots = roots
	// The catalog can be a moment ahead of the stream, so the key of a dropped table is kept once more.
	for _, name := range slices.Sorted(maps.Keys(l.Topics)) {
		topic := l.Topics[name]
		if _, exists := s.published.tables[topic.OID]; !exists && topic.Absent {
			l.retire(name)
		} else {
			topic.Absent = !exists
			l.Topics[name] = topic
		}
	}
	return l
}

// keyToRecord returns the key that the ledger gets for a table. One that has lost a column stays as
// it was, so that the table's next record reports that.
func (s settlement) keyToRecord(t tableInfo, earlier *tableKey) tableKey {
	definition := s.server.definitions[t.oid]
	if s.checkOverrideIsWhole(t.id, definition, earlier) != nil {
		return *earlier
	}
	return s.recordKey(t.id, definition)
}

// settleTopic decides what a topic lacks. roots are the publication's entries that were known before.
func (s settlement) settleTopic(topic topicState, t tableInfo, roots oidSet) topicState {
	// The connector is responsible for the changes that its own publication missed.
	missed := unreadRows
	if s.managesTables(s.server) && !s.isSignalTable(t.id) {
		missed = unreadChanges
	}
	wasPublished := func(ancestor tableInfo) bool { return roots.has(s.server.listed[ancestor.oid].oid) }
	member := s.membership(t)
	rewritten := !t.partitioned && t.file != t.oid && t.alteredXID != topic.TruncatedXID // its first file has its OID
	switch {
	case member != 0 && member != topic.Member && (topic.Origin == "" || topic.Member != 0):
		topic.Flaw = flawRepublished
		topic.Unread = missed
	case topic.Origin == "":
	case topic.Origin == originCreated && s.server.allTables && rewritten:
		// It may have been loaded while it was unlogged, and so in no publication.
		topic.Unread = unreadRows
		topic.Flaw = cmp.Or(topic.Flaw, flawRepublished)
	case topic.Origin == originCreated && (s.server.allTables || s.createdUnder(t, wasPublished)):
		// The stream has had all its rows.
	case s.server.sendsInserts && topic.Member == 0:
		// The stream has had its inserts, but may have missed the deletion of those rows.
		topic.Unread = unreadRows
		if topic.Origin == originCreated || topic.Flaw == flawReplaced {
			topic.Unread = missed
		}
		topic.Flaw = cmp.Or(topic.Flaw, flawRepublished)
	case topic.Origin == originCreated || topic.Flaw == flawReplaced:
		topic.Unread = missed
	case topic.Unread == "":
		topic.Unread = unreadRows
	}
	if t.partitioned {
		topic = s.settleParts(topic, t)
		// To skip truncate events is also to keep the rows of removed partitions.
		if lost := s.settleStamps(&topic, t); lost && !s.Skips(cdc.Truncate) {
			topic.Flaw = cmp.Or(topic.Flaw, flawPartition)
		}
	}
	topic.Origin = ""
	topic.Member = member
	if !s.mirrors(t.id) {
		topic.Flaw = ""
		topic.UnreadParts = nil
		if topic.Unread == unreadRows {
			topic.Unread = ""
		}
	}
	if t.identity != "f" && !topic.inDoubt() { // the next update would end the checksum
		topic.Summed = false
	}
	return topic
}

// settleParts finds the partitions that were attached with rows of their own.
func (s settlement) settleParts(topic topicState, root tableInfo) topicState {
	isRoot := func(ancestor tableInfo) bool { return ancestor.oid == root.oid }
	readsAll := topic.Origin != "" && topic.Unread != ""
	var parts, unreadParts oidSet
	for _, leaf := range s.published.descendants[root.oid] {
		parts = append(parts, leaf.oid)
		attached := !topic.Parts.has(leaf.oid) && !s.createdUnder(leaf, isRoot)
		if attached && !readsAll || topic.UnreadParts.has(leaf.oid) {
			unreadParts = append(unreadParts, leaf.oid)
		}
	}
	slices.Sort(parts)
	slices.Sort(unreadParts)
	topic.Parts = parts
	topic.UnreadParts = unreadParts
	return topic
}

// createdUnder reports whether a table has been a partition of a matching ancestor since its creation.
func (s settlement) createdUnder(t tableInfo, match func(ancestor tableInfo) bool) bool {
	for _, ancestor := range s.published.ancestors(t) {
		if !t.createdAsPartition {
			return false
		}
		if match(ancestor) {
			return true
		}
		t = ancestor
	}
	return false
}

// membership returns the OID of the oldest entry of the publication that covers a table, or 0. It
// changes if the table is removed and added again, or gets another column list or row filter.
func (s settlement) membership(t tableInfo) uint32 {
	if _, sent := s.published.sentAs(t); !sent {
		return 0
	}
	if s.server.allTables {
		return s.server.publicationOID
	}
	family := []tableInfo{t}
	if t.partition {
		family = append(family, s.published.ancestors(t)...)
	}
	var entries []uint32
	for _, member := range family {
		entries = append(entries, s.server.listed[member.oid].oid, s.server.schemas[member.id.Namespace])
	}
	return slices.Min(slices.DeleteFunc(entries, func(oid uint32) bool { return oid == 0 }))
}

// reading is a table, or one partition of it, that a snapshot reads into the table's topic.
type reading struct {
	tableInfo
	part     uint32 // the partition, or 0
	owed     bool   // the ledger requires it
	member   uint32 // as in topicState, if it is owed
	truncate bool   // a truncate event must precede it
}

// source returns the OID of the table or partition.
func (r reading) source() uint32 {
	if r.part != 0 {
		return r.part
	}
	return r.oid
}

// owed returns what a ledger requires a snapshot to read, whether or not the role may read it.
func (s settlement) owed(l *ledger) (list []reading) {
	for _, t := range s.server.tables {
		topic := l.Topics[t.id.String()]
		if topic.OID != t.oid || topic.Member == 0 {
			continue
		}
		whole := reading{tableInfo: t, owed: true, member: topic.Member}
		whole.truncate = topic.Flaw != "" && s.mirrors(t.id) && !s.Skips(cdc.Truncate)
		if whole.truncate || topic.Unread != "" {
			list = append(list, whole)
		}
		for _, part := range topic.UnreadParts {
			if !whole.truncate {
				list = append(list, reading{tableInfo: t, part: part, owed: true, member: topic.Member})
			}
		}
	}
	return list
}

// due returns the readings that are owed and possible.
func (s settlement) due(l *ledger) []reading {
	return slices.DeleteFunc(s.owed(l), func(r reading) bool { return !r.readable })
}

// streamWarnings is warnings for a stream, which postpones a snapshot while there is an obstacle.
func (s settlement) streamWarnings(l *ledger, obstacle string) []string {
	messages := s.warnings(l)
	if obstacle == "" {
		return messages
	}
	var waiting []string
	for _, r := range s.due(l) {
		waiting = append(waiting, r.id.String())
	}
	if waiting == nil {
		return messages
	}
	return append(messages, fmt.Sprintf(
		"the topic may differ from the table for %s, because its snapshot waits for %s",
		enumerate(slices.Compact(waiting)), obstacle,
	))
}

// truncated returns the ledger after the truncate event of a reading.
func (l *ledger) truncated(r reading) *ledger {
	return l.withTopic(r.id.String(), func(topic *topicState) {
		topic.Flaw = ""
		topic.Unread = unreadRows
		topic.UnreadParts = nil
	})
}

// read returns the ledger after the last row of a reading.
func (l *ledger) read(r reading) *ledger {
	if !r.owed {
		return l
	}
	return l.withTopic(r.id.String(), func(topic *topicState) {
		if r.part == 0 {
			topic.Unread = ""
		}
		isRead := func(part uint32) bool { return part == r.part }
		topic.UnreadParts = slices.DeleteFunc(slices.Clone(topic.UnreadParts), isRead)
	})
}

// warnings describes the topics that the connector cannot correct as it is set up.
func (s settlement) warnings(l *ledger) (messages []string) {
	var unreadable []string
	for _, r := range s.owed(l) {
		if name := quoteTable(r.id); !r.readable && !slices.Contains(unreadable, name) {
			unreadable = append(unreadable, name)
		}
	}
	if unreadable != nil {
		messages = append(messages, fmt.Sprintf(
			"earlier rows of added tables are missing until the role may use their schemas and read them; "+
				"run: GRANT SELECT ON %s TO %s;",
			enumerate(unreadable), quote(s.cfg.String("database.user")),
		))
	}
	return messages
}
