package postgres

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect/internal/cdc"
)

// With publish_via_partition_root, all partitions of a table share one topic. If the partition orders_2020 is then
// dropped, detached or truncated, the stream has no event, and the topic would keep its rows for ever.
//
// So the offset keeps a "stamp" for each partition, with its storage file and the transactions that attached it. Each
// comparison with the catalog (catalogSync) checks the stamps, and a missing or changed stamp marks the topic as stale.

// partStamp identifies a partition's storage and its attachment to the root.
type partStamp struct {
	File  uint32 `json:"file,omitempty"`  // relfilenode, which TRUNCATE replaces; 0 if it is unknown
	Links uint32 `json:"links,omitempty"` // the sum of the transactions that attached it and its ancestors
	// FirstXID replaces Links for a partition that only the stream has shown. It is the transaction of
	// its first change.
	FirstXID uint32 `json:"firstXid,omitempty"`
}

// withPart returns the topic map with a stamp for a partition that appeared in the stream. Without it, a partition that
// is created, filled and dropped between two catalog syncs would go unnoticed.
func (l *topicMap) withPart(root string, part, xid uint32) *topicMap {
	if _, known := l.Topics[root].Stamps[part]; known {
		return l
	}
	return l.withTopic(root, func(topic *topicState) {
		stamps := map[uint32]partStamp{part: {File: part, FirstXID: xid}} // a table's first file has its OID
		maps.Copy(stamps, topic.Stamps)
		topic.Stamps = stamps
	})
}

// withRootTruncated returns the topic map after a streamed TRUNCATE of a whole table. The statement gives each
// partition a new file, which the next catalog sync must not mistake for an unreported truncation.
func (l *topicMap) withRootTruncated(root string, xid uint32) *topicMap {
	// A new table has no stamps yet, but its first catalog sync needs TruncatedXID too.
	if topic := l.Topics[root]; len(topic.Stamps) == 0 && topic.Origin != originCreated {
		return l
	}
	return l.withTopic(root, func(topic *topicState) {
		topic.TruncatedXID = xid
		topic.Stamps = maps.Clone(topic.Stamps)
		for part, stamp := range topic.Stamps {
			stamp.File = 0
			topic.Stamps[part] = stamp
		}
	})
}

// syncStamps replaces a topic's stamps with the catalog's, and reports whether a known partition may have lost rows.
// VACUUM FULL and CLUSTER also replace the file, so they count as a TRUNCATE.
func (s catalogSync) syncStamps(topic *topicState, root tableInfo) (lost bool) {
	stamps := map[uint32]partStamp{}
	for _, leaf := range s.published.descendants[root.oid] {
		earlier, known := topic.Stamps[leaf.oid]
		stamp := partStamp{File: leaf.file}
		attachedLater := false
		for _, t := range append([]tableInfo{leaf}, s.published.ancestors(leaf)...) {
			if t.oid == root.oid {
				break
			}
			stamp.Links += t.attachedXID
			attachedLater = attachedLater || follows(t.attachedXID, earlier.FirstXID)
		}
		stamps[leaf.oid] = stamp
		// A new file is expected if it comes from a TRUNCATE that the stream has reported.
		sameFile := earlier.File == leaf.file || earlier.File == 0 && leaf.alteredXID == topic.TruncatedXID
		sameLinks := earlier.Links == stamp.Links || earlier.FirstXID != 0 && !attachedLater
		lost = lost || known && (!sameFile || !sameLinks)
	}

	// Look for partitions that were dropped or detached.
	var gone []uint32
	for _, part := range slices.Sorted(maps.Keys(topic.Stamps)) {
		if _, remains := stamps[part]; !remains {
			gone = append(gone, part)
		}
	}
	lost = lost || gone != nil
	topic.Detached = s.published.formerParts(root, topic.Detached, gone)
	topic.TruncatedXID = 0
	topic.Stamps = nil // as it is after an empty map has been stored
	if len(stamps) > 0 {
		topic.Stamps = stamps
	}
	return lost
}

// maxFormerParts bounds the former partitions that an offset has for a table, and so the size of cdc.DetachedHeader.
const maxFormerParts = 100

// A formerPart is a table that has been detached from a partitioned table, under its current name.
type formerPart struct {
	OID       uint32 `json:"oid"`
	Namespace string `json:"namespace,omitempty"` // empty if it is that of the partitioned table
	Name      string `json:"name"`
}

// formerParts returns the earlier former partitions of a table and the leaves that have just gone, as far as they still
// exist outside of it. A leaf may have left with a partition above it, so its ancestors are listed too.
func (p *publication) formerParts(root tableInfo, earlier []formerPart, gone []uint32) (parts []formerPart) {
	var candidates []tableInfo
	for _, part := range earlier {
		candidates = append(candidates, p.tables[part.OID])
	}
	for _, oid := range gone {
		leaf := p.tables[oid]
		candidates = append(append(candidates, leaf), p.ancestors(leaf)...)
	}
	isRoot := func(t tableInfo) bool { return t.oid == root.oid }
	for _, t := range candidates {
		isListed := slices.ContainsFunc(parts, func(part formerPart) bool { return part.OID == t.oid })
		if t.oid == 0 || isListed || slices.ContainsFunc(p.ancestors(t), isRoot) {
			continue
		}
		part := formerPart{OID: t.oid, Name: t.id.Name}
		if t.id.Namespace != root.id.Namespace {
			part.Namespace = t.id.Namespace
		}
		parts = append(parts, part)
	}
	return parts[max(0, len(parts)-maxFormerParts):]
}

// noteDetached looks for new former partitions of a table whose TRUNCATE the stream has reached. If the statement
// follows a DETACH PARTITION at once, no catalog sync has run in between, and its event would lack cdc.DetachedHeader.
func (s *stream) noteDetached(ctx context.Context, name string) error {
	topic := s.position.topicMap.Topics[name]
	if _, hasOwnFile := topic.Stamps[topic.OID]; hasOwnFile || len(topic.Stamps) == 0 {
		return nil
	}
	oids := slices.Collect(maps.Keys(topic.Stamps))
	for _, part := range topic.Detached {
		oids = append(oids, part.OID)
	}
	var tables []tableInfo
	err := s.with(ctx, func(conn *pgx.Conn) (err error) {
		if err = s.awaitCatalog(ctx, conn, topic.OID); err == nil {
			tables, err = queryTables(ctx, conn, " AND (c.oid = ANY ($1) OR relkind = 'p')", oids)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot read the partitions of %s: %w", name, err)
	}
	detached := newPublication(tables, nil, true).sparedParts(topic, uint32(s.current.xid))
	s.position.topicMap = s.position.topicMap.withTopic(name, func(topic *topicState) { topic.Detached = detached })
	return nil
}

// sparedParts returns the former partitions that have kept their rows when transaction xid truncated a table. The
// catalog is ahead of the stream, so a partition may have left only after the truncation. It then has a new file
// without rows, and has been altered since.
func (p *publication) sparedParts(topic topicState, xid uint32) []formerPart {
	root := p.tables[topic.OID] // without an OID if it has been dropped since
	var candidates []uint32
	for _, oid := range slices.Sorted(maps.Keys(topic.Stamps)) {
		leaf := p.tables[oid]
		earlier := topic.Stamps[oid].File
		isEmptied := earlier != 0 && earlier != leaf.file && leaf.rows == 0 && !follows(xid, leaf.alteredXID)
		if !isEmptied && !slices.ContainsFunc(p.ancestors(leaf), func(t tableInfo) bool { return t.oid == root.oid }) {
			candidates = append(candidates, oid)
		}
	}
	return p.formerParts(root, topic.Detached, candidates)
}

// detachedFrom is cdc.Emitter.Detached.
func (t *task) detachedFrom(id cdc.TableID) (tables []cdc.TableID) {
	if t.position.topicMap == nil { // a connector that does not stream has none
		return nil
	}
	for _, part := range t.position.topicMap.Topics[id.String()].Detached {
		tables = append(tables, cdc.TableID{Namespace: part.Namespace, Name: part.Name})
	}
	return tables
}

// hasNewFile reports whether a partition was rewritten or truncated between two catalog syncs.
func hasNewFile(earlier, current map[uint32]partStamp) bool {
	for part, stamp := range current {
		if file := earlier[part].File; file != 0 && file != stamp.File {
			return true
		}
	}
	return false
}

// fileOrigin classifies the change of a table's storage file since the last catalog sync.
type fileOrigin int

const (
	fileUnchanged fileOrigin = iota
	fileOfRewrite
	fileOfTruncator // a transaction whose truncation the stream has had, and which may have rewritten the table too
)

// syncFile tracks the file of a table without partitions, as the topic's only stamp. A table that is made UNLOGGED for
// a time sends no changes, and a new file is the only trace of that.
func syncFile(topic topicState, t tableInfo, srv *server) (topicState, fileOrigin) {
	earlier, known := topic.Stamps[t.oid]
	truncated := earlier.File == 0 && t.alteredXID == topic.TruncatedXID
	topic.Stamps = nil
	topic.TruncatedXID = 0
	// PostgreSQL rejects SET UNLOGGED for a table that a publication lists by name. And if truncations are not
	// published, a new file is not conclusive.
	if topic.Member == 0 || srv.listed[t.oid].oid != 0 || !strings.Contains(srv.operations, "t") {
		return topic, fileUnchanged
	}
	topic.Stamps = map[uint32]partStamp{t.oid: {File: t.file}}
	switch {
	case !known, earlier.File == t.file:
		return topic, fileUnchanged
	case truncated:
		return topic, fileOfTruncator
	}
	return topic, fileOfRewrite
}

// follows reports whether a transaction ID is later than another. IDs wrap around.
func follows(xid, other uint32) bool { return xid != other && xid-other < 1<<31 }
