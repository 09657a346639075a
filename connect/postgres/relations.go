package postgres

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// A streamed change identifies its table only by OID. Before a table's first change, and again after DDL, the server
// sends a Relation message with the names and types of the columns. That is not enough for a record's schema, which
// also needs the key, NOT NULL and defaults.
//
// This file completes each description from the catalog and caches the result. It also records the table in the
// offset's topic map, which is how the stream notices that a table was renamed, replaced or given another key.

// maxCreationWait is how long the stream waits for a newly created table to become visible to queries.
const maxCreationWait = 10 * time.Second

// relation notes a table's description. It is completed at the next change, because the server also
// describes partitions whose changes it sends under another name.
func (s *stream) relation(r *reader) error {
	rel := r.relation()
	s.described[rel.oid] = rel
	delete(s.tables, rel.oid)
	delete(s.unusable, rel.oid)
	s.lastDescribed = [2]uint32{s.lastDescribed[1], rel.oid}
	return r.check()
}

// notePartition records the partition of a row that is sent under its root's name. Before the first
// such row, the server describes the root and then the partition. t may be nil.
func (s *stream) notePartition(t *table) {
	root := s.lastDescribed[0]
	part := s.lastDescribed[1]
	clear(s.lastDescribed[:])
	if t != nil && root == t.relation.oid && part != root {
		s.position.topicMap = s.position.topicMap.withPart(t.qualified, part, uint32(s.current.xid))
	}
}

// table reads the OID of a changed table. It returns nil if the table is not captured.
func (s *stream) table(ctx context.Context, r *reader) (t *table, err error) {
	oid := r.uint32()
	t, ok := s.tables[oid]
	if !ok {
		// The description has already suspended the table. Do not query the catalog again for each of its rows.
		if s.unusable[oid] && s.emitter.Repairs.Suspended(s.described[oid].id) {
			return nil, nil
		}
		if t, err = s.firstChange(ctx, oid); err != nil {
			s.unusable[oid] = true
			return nil, s.suspendAt(s.described[oid].id, err)
		}
		s.tables[oid] = t
	}
	if t != nil {
		s.position.written = s.committed
	}
	return t, nil
}

// firstChange builds a table's schemas and decoders when the first change after its description arrives. It returns nil
// if the table's changes are to be dropped.
func (s *stream) firstChange(ctx context.Context, oid uint32) (*table, error) {
	sent, ok := s.described[oid]
	if !ok {
		return nil, fmt.Errorf("the server sent a change of relation %d without describing it", oid)
	}
	seen := observedTable{name: sent.id.String(), oid: oid, captured: s.captures(sent.id)}
	s.noteName(oid, sent.id)
	if !seen.captured {
		s.position.topicMap = s.position.topicMap.with(seen)
		return nil, s.checkDropped(ctx, sent)
	}
	omitted := observedTable{name: seen.name, oid: oid}
	if s.awaitsReview(sent) {
		s.position.topicMap = s.position.topicMap.with(omitted)
		return nil, nil
	}
	sources, err := s.readKeySources(ctx, sent)
	if err != nil {
		return nil, err
	}
	rel := s.complete(sent, sources)
	// The table has lost its key since the last review, and a compacted topic would reject its rows.
	if s.SkipsUnfit && len(s.recordKey(rel.id, rel).Names) == 0 && !s.isSignalTable(rel.id) {
		s.position.topicMap = s.position.topicMap.with(omitted)
		s.reviewSoon()
		return nil, nil
	}
	if err := s.checkKey(rel); err != nil {
		return nil, err
	}
	seen.key = s.keyForTopicMap(rel, sources)
	// A new table or key may require a snapshot, so check the catalog soon.
	if next := s.position.topicMap.with(seen); next != s.position.topicMap {
		s.position.topicMap = next
		s.reviewSoon()
		s.reported = time.Time{}
	}
	s.noteColumns(ctx, sent, sources.current)
	return s.newTable(ctx, s.addComputed(rel, sources.current))
}

// keyForTopicMap returns the key to record in the topic map for a change. An incomplete key is not recorded if a better
// source exists: the map would disagree with the catalog, and the table would be read again and again.
func (s *stream) keyForTopicMap(rel relation, sources keySources) tableKey {
	switch {
	case rel.keyProblem == nil:
	case sources.earlier != nil:
		return *sources.earlier
	case sources.current.columns != nil:
		return s.recordKey(rel.id, sources.current)
	}
	return s.recordKey(rel.id, rel)
}

// readKeySources returns what the catalog and the topic map know about a table that the stream has described.
func (s *stream) readKeySources(ctx context.Context, sent relation) (keySources, error) {
	sources := keySources{earlier: s.position.topicMap.key(sent.oid), xid: uint32(s.current.xid)}
	err := s.with(ctx, func(conn *pgx.Conn) (err error) {
		if err := s.awaitCatalog(ctx, conn, sent.oid); err != nil {
			return err
		}
		sources.current, err = s.describe(ctx, conn, sent.oid)
		if err == nil && sources.current.columns == nil {
			sources.sameName, err = s.describeNamed(ctx, conn, sent.id)
		}
		return err
	})
	return sources, err
}

// complete adds the key and the columns' attributes to the stream's description of a table. message.key.columns takes
// precedence over the table's own key.
func (s *stream) complete(sent relation, sources keySources) relation {
	overrideProblem := cmp.Or(s.checkOverrideIsWhole(sent.id, sent, sources.earlier),
		s.checkOverrideIsSent(sent, sources.current))
	if s.KeyOverride(sent.id, sent.columnNames()) != nil {
		rel := sources.withAttributes(sent)
		rel.keyProblem = overrideProblem
		return rel
	}
	rel, known := sources.complete(sent)
	rel.keyProblem = cmp.Or(overrideProblem, rel.keyProblem)
	if !known {
		s.warn(fmt.Sprintf(
			"changes of %s have no key, because the table was created and dropped before the connector could read its definition",
			sent.id))
	}
	return rel
}

// awaitCatalog waits until queries see the current transaction, which may have created or altered the table. A
// transaction is streamed as soon as its commit is flushed, but becomes visible only after any synchronous standby has
// confirmed it.
func (s *stream) awaitCatalog(ctx context.Context, conn *pgx.Conn, table uint32) error {
	current := chunkReader{recent: []uint32{uint32(s.current.xid)}}
	for start := time.Now(); time.Since(start) < maxCreationWait; {
		if visible, err := current.awaitVisible(ctx, conn); err != nil || visible {
			return err
		}
		// The synchronous standby may be this connector, which would then be waiting for itself. So keep waiting only
		// if the table is not visible at all.
		var exists bool
		err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_class WHERE oid = $1)", table).Scan(&exists)
		if err != nil || exists {
			return err
		}
	}
	return nil
}

// checkOverrideIsSent fails if message.key.columns also names a column that the stream lacks.
func (s *stream) checkOverrideIsSent(sent, current relation) error {
	for _, name := range s.KeyOverride(sent.id, current.columnNames()) {
		if current.columns[current.column(name)].unsent && sent.column(name) < 0 {
			return unsentKeyError(sent.id, name)
		}
	}
	return nil
}

// refresh returns a new version of a table if a row shows that its schema is wrong. The catalog is
// read later than the row was written, and the server does not announce a new label of an enum.
func (s *stream) refresh(ctx context.Context, t *table, row *tuple) (*table, error) {
	rel, stale := t.contradicted(row)
	if !stale {
		return t, nil
	}
	t, err := s.newTable(ctx, rel)
	s.tables[rel.oid] = t
	return t, err
}

// sync compares the topic map with the catalog that an earlier review has read. It is called between transactions, when
// all transactions that commit before reached have been processed. It ends the stream if a table needs a snapshot.
func (s *stream) sync(ctx context.Context, reached lsn) {
	// Wait until the stream has caught up with the catalog. Until then, older changes would undo the result.
	if s.pendingCatalog == nil || reached < s.pendingCatalog.at || s.resuming || s.until != 0 {
		return
	}
	catalogSync := s.catalogSync(s.pendingCatalog)
	s.pendingCatalog = nil
	for _, t := range catalogSync.server.tables {
		s.noteName(t.oid, t.id)
	}
	if sum := catalogSync.server.fingerprint(); sum != s.fingerprint {
		s.fingerprint = sum
		s.emitter.Redefined()
	}
	old := s.position.topicMap
	s.position.topicMap = catalogSync.sync(old)
	s.reconcile(ctx, catalogSync.server, old)
	next := s.position.topicMap
	if next.equal(old) {
		s.position.topicMap = old // keeps the cached encoding
	} else {
		s.position.checksums = s.position.checksums.within(next)
		s.advance(s.position)
		// Evict the cached tables whose key has changed, or that have started or stopped being skipped. Their next
		// change builds them again.
		for oid, t := range s.tables {
			key := next.key(oid)
			hasOtherKey := t != nil && key != nil && !key.equal(s.recordKey(t.ID, t.relation))
			if hasOtherKey || s.SkipsUnfit && old.tracks(oid) != next.tracks(oid) {
				delete(s.tables, oid)
			}
		}
	}
	obstacle := s.snapshotObstacle(catalogSync.server)
	s.setConditions(allTopics, catalogSync.streamWarnings(next, obstacle))
	s.finished = len(catalogSync.due(next)) > 0 && obstacle == ""
}
