package postgres

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/text/human"
)

// catalogSync compares the offset's topic map (the table behind each topic) with the catalog, and decides which tables
// a snapshot must read. It does no I/O.
//
// Say a table with 1,000 rows is added to the publication. The stream sends only its later changes, so the sync marks
// the topic as Unread, which requires a snapshot. If a table was removed from the publication and added again, deletes
// may have been missed too. The topic is then also marked as Stale, which requires a truncate event or a repair.
//
// The result is valid only if the stream has reached the position at which the catalog was read.
type catalogSync struct {
	*settings
	server    *server
	published *publication
}

func (s *settings) catalogSync(srv *server) catalogSync {
	return catalogSync{settings: s, server: srv, published: srv.published()}
}

// mirrors reports whether a table's topic is meant to have all its rows, and not only their changes.
func (s *settings) mirrors(id cdc.TableID) bool { return s.snapshots() && s.inSnapshot(id) }

// feedsTopic reports whether changes are, or would be, captured under the name of a table.
func (s catalogSync) feedsTopic(t tableInfo) (feeds, sent bool) {
	name, sent := s.published.sentAs(t)
	feeds = s.captures(t.id) && name.oid == t.oid && (!t.partitioned || sent && s.server.viaRoot)
	return feeds, sent
}

// feeding returns the tables that feed a topic.
func (s catalogSync) feeding() (ids []cdc.TableID) {
	for _, t := range s.server.tables {
		if feeds, _ := s.feedsTopic(t); feeds {
			ids = append(ids, t.id)
		}
	}
	return ids
}

// baseline returns a topic map that treats every topic as complete. If snapshot is set, a full snapshot is about to
// run, and the map also includes the captured tables that are not published.
func (s catalogSync) baseline(snapshot bool) *topicMap {
	l := s.compare(newTopicMap(), snapshot)
	l.Horizon = uint32(s.server.oldestXID)
	for name, topic := range l.Topics {
		current := s.server.definitions[topic.OID]
		current.id = s.published.tables[topic.OID].id
		topic.Shape = s.shapeOf(current)
		topic.Unread = ""
		topic.UnreadParts = nil
		topic.Stale = ""
		topic.Summed = false
		l.Topics[name] = topic
	}
	return l
}

// afterGap returns the topic map for a new snapshot that replaces lost changes. The lost changes may include deletes,
// so every previously known topic is marked as stale.
func (s catalogSync) afterGap(old *topicMap) *topicMap {
	l := s.baseline(true)
	for _, name := range slices.Concat(old.Retired, slices.Sorted(maps.Keys(old.Topics))) {
		if topic, ok := l.Topics[name]; ok {
			topic.Stale = staleGap
			l.Topics[name] = topic
		} else if len(l.Retired) < maxRetired {
			l.Retired = append(l.Retired, name)
		}
	}
	return l
}

// sync returns a copy of the topic map that agrees with the catalog.
func (s catalogSync) sync(old *topicMap) *topicMap { return s.compare(old, false) }

func (s catalogSync) compare(old *topicMap, unpublished bool) *topicMap {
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
		seen := observedTable{name: t.id.String(), oid: t.oid}
		if seen.captured = feeds && (sent || tracked || unpublished); seen.captured {
			seen.key = s.keyToRecord(t, l.key(t.oid))
			l.note(seen)
			l.Topics[seen.name] = s.syncTopic(l.Topics[seen.name], t, old.Roots)
			continue
		}
		others = append(others, t.oid)
		if tracked {
			l.note(seen)
		}
	}

	// A skipped table no longer feeds its topic.
	for _, t := range s.server.omitted {
		others = append(others, t.oid)
		if l.tracks(t.oid) {
			l.note(observedTable{name: t.id.String(), oid: t.oid})
		}
	}
	slices.Sort(others)
	slices.Sort(roots)
	l.Others = others
	l.Roots = roots
	// Retire a dropped table only at the second sync that misses it. The catalog can be slightly ahead of the stream,
	// and the table's last changes still need its key.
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

// keyToRecord returns the key to store for a table. If a column of message.key.columns has disappeared, the earlier key
// is kept, so that the table's next record detects and reports the problem.
func (s catalogSync) keyToRecord(t tableInfo, earlier *tableKey) tableKey {
	definition := s.server.definitions[t.oid]
	if s.checkOverrideIsWhole(t.id, definition, earlier) != nil {
		return *earlier
	}
	return s.recordKey(t.id, definition)
}

// syncTopic decides whether a topic lacks rows or has stale rows. roots are the publication's entries for partitioned
// tables at the previous sync.
func (s catalogSync) syncTopic(topic topicState, t tableInfo, roots oidSet) topicState {
	// If the connector manages the publication, it is at fault for changes from before it added the table. It then
	// reads the table even if snapshots are turned off.
	missed := unreadRows
	if s.managesTables(s.server) && !s.isSignalTable(t.id) {
		missed = unreadChanges
	}
	wasPublished := func(ancestor tableInfo) bool { return roots.has(s.server.listed[ancestor.oid].oid) }
	member := s.membership(t)
	rewritten := !t.partitioned && t.file != t.oid && t.alteredXID != topic.TruncatedXID // its first file has its OID
	switch {
	case member != 0 && member != topic.Member && (topic.Origin == "" || topic.Member != 0):
		// The table has a new entry in the publication, so it may have been unpublished in between.
		topic.Stale = staleRepublished
		topic.Unread = missed
	case topic.Origin == "": // a known table
	case topic.Origin == originCreated && s.server.allTables && rewritten:
		// It may have been loaded while it was unlogged, and so in no publication.
		topic.Unread = unreadRows
		topic.Stale = cmp.Or(topic.Stale, staleRepublished)
	case topic.Origin == originCreated && (s.server.allTables || s.createdUnder(t, wasPublished)):
		// The stream has had all its rows.
	case s.server.sendsInserts && topic.Member == 0:
		// The insert publication (see inserts.go) has sent the table's inserts, but not its updates and deletes.
		topic.Unread = unreadRows
		if topic.Origin == originCreated || topic.Stale == staleReplaced {
			topic.Unread = missed
		}
		topic.Stale = cmp.Or(topic.Stale, staleRepublished)
	case topic.Origin == originCreated || topic.Stale == staleReplaced:
		topic.Unread = missed
	case topic.Unread == "":
		topic.Unread = unreadRows
	}
	if t.partitioned {
		topic = s.syncParts(topic, t)
		// To skip truncate events is also to keep the rows of removed partitions.
		if lost := s.syncStamps(&topic, t); lost && !s.Skips(cdc.Truncate) {
			topic.Stale = cmp.Or(topic.Stale, stalePartition)
		}
	}
	topic.Origin = ""
	topic.Member = member
	// A topic that is meant to hold only changes need not equal its table.
	if !s.mirrors(t.id) {
		topic.Stale = ""
		topic.UnreadParts = nil
		if topic.Unread == unreadRows {
			topic.Unread = ""
		}
	}
	if t.identity != "f" && !topic.mayDiffer() { // the next update would end the checksum
		topic.Summed = false
	}
	return topic
}

// syncParts finds the partitions that were attached to a table. ATTACH PARTITION sends no events for the existing rows,
// so a snapshot must read them.
func (s catalogSync) syncParts(topic topicState, root tableInfo) topicState {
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
func (s catalogSync) createdUnder(t tableInfo, match func(ancestor tableInfo) bool) bool {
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
func (s catalogSync) membership(t tableInfo) uint32 {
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
	required bool   // the topic map requires it
	member   uint32 // topicState.Member, if required is set
	truncate bool   // a truncate event must precede it
}

// source returns the OID of the table or partition.
func (r reading) source() uint32 {
	if r.part != 0 {
		return r.part
	}
	return r.oid
}

// required returns the readings that the topic map calls for, whether or not the role may read the tables.
func (s catalogSync) required(l *topicMap) (list []reading) {
	for _, t := range s.server.tables {
		topic := l.Topics[t.id.String()]
		if topic.OID != t.oid || topic.Member == 0 {
			continue
		}
		whole := reading{tableInfo: t, required: true, member: topic.Member}
		whole.truncate = topic.Stale != "" && s.mirrors(t.id) && !s.Skips(cdc.Truncate)
		if whole.truncate || topic.Unread != "" {
			list = append(list, whole)
		}
		for _, part := range topic.UnreadParts {
			// After a truncate event the whole table is read, which includes the partition.
			if !whole.truncate {
				list = append(list, reading{tableInfo: t, part: part, required: true, member: topic.Member})
			}
		}
	}
	return list
}

// due returns the required readings whose tables the role may read.
func (s catalogSync) due(l *topicMap) []reading {
	return slices.DeleteFunc(s.required(l), func(r reading) bool { return !r.readable })
}

// streamWarnings returns the result of warnings, plus a warning about postponed snapshots if obstacle is not empty.
func (s catalogSync) streamWarnings(l *topicMap, obstacle string) []string {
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
	return append(messages, fmt.Sprintf("the topic may differ from the table for %s, because its snapshot waits for %s",
		human.List(slices.Compact(waiting), maxListed), obstacle))
}

// truncated returns the topic map after the truncate event of a reading.
func (l *topicMap) truncated(r reading) *topicMap {
	return l.withTopic(r.id.String(), func(topic *topicState) {
		topic.Stale = ""
		topic.Unread = unreadRows
		topic.UnreadParts = nil
	})
}

// read returns the topic map after the last row of a reading.
func (l *topicMap) read(r reading) *topicMap {
	if !r.required {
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

// warnings returns a warning about the tables that need a snapshot but that the role may not read.
func (s catalogSync) warnings(l *topicMap) (messages []string) {
	var unreadable []string
	for _, r := range s.required(l) {
		if name := quoteTable(r.id); !r.readable && !slices.Contains(unreadable, name) {
			unreadable = append(unreadable, name)
		}
	}
	if unreadable != nil {
		messages = append(messages, fmt.Sprintf(
			"earlier rows of added tables are missing until the role may use their schemas and read them; "+
				"run: GRANT SELECT ON %s TO %s;", human.List(unreadable, maxListed),
			quote(s.cfg.String("database.user"))))
	}
	return messages
}
