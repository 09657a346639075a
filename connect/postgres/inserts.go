package postgres

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// A publication FOR ALL TABLES can break the application: if a table without a replica identity is created later,
// PostgreSQL rejects UPDATE and DELETE on it. A publication that lists its tables is safe, but misses the first rows of
// a new table.
//
// So by default the connector creates and subscribes to two publications. The main publication (publication.name) lists
// the captured tables, and the task adds each new table that has a replica identity. The "insert publication" is FOR
// ALL TABLES, but sends only inserts and truncations, which need no replica identity.

const (
	autocreateProperty = "publication.autocreate.mode"
	insertsSuffix      = "_ottla_inserts"
	maxNameBytes       = 63
)

var errInsertsChanged = errors.New("the publications have changed; the task must restart")

// insertPublication returns the name of the insert publication.
func (s *settings) insertPublication() string { return withSuffix(s.publication, insertsSuffix) }

// withSuffix returns a name that is derived from another.
func withSuffix(name, suffix string) string {
	if len(name+suffix) <= maxNameBytes {
		return name + suffix
	}
	// PostgreSQL would truncate the name. The hash keeps long names with a common prefix distinct.
	end := fmt.Sprintf("_%08x%s", crc32.ChecksumIEEE([]byte(name)), suffix)
	return strings.ToValidUTF8(name[:maxNameBytes-len(end)], "") + end
}

// insertsQuery reports whether the insert publication exists, and whether the stream may use it. The server sends the
// union of both publications, so the insert publication would override the row filters, column lists and options of the
// main publication. It is used only while the two agree.
const insertsQuery = `SELECT count(*) > 0, coalesce(bool_and(p.pubinsert AND (p.pubtruncate OR NOT i.pubtruncate)
		AND to_json(p)->>'pubviaroot' IS NOT DISTINCT FROM to_json(i)->>'pubviaroot'
		AND to_json(p)->>'pubgencols' IS NOT DISTINCT FROM to_json(i)->>'pubgencols'
		AND NOT EXISTS (SELECT FROM pg_publication_rel r WHERE prpubid = p.oid
			AND (to_json(r)->>'prattrs' IS NOT NULL OR to_json(r)->>'prqual' IS NOT NULL))), false)
	FROM pg_publication p, pg_publication i WHERE p.pubname = $1 AND NOT p.puballtables AND i.pubname = $2`

// readInserts reads whether the publication has an insert publication.
func (srv *server) readInserts(ctx context.Context, conn *pgx.Conn, s *settings) error {
	if s.cfg.String(autocreateProperty) != "all_tables" {
		return nil
	}
	return conn.QueryRow(ctx, insertsQuery, s.publication, s.insertPublication()).Scan(&srv.paired, &srv.sendsInserts)
}

// createInsertsSQL returns the statements that create the insert publication. They first drop any insert publication
// that was left over when the main publication was dropped.
func (r *review) createInsertsSQL() string {
	name := quote(r.insertPublication())
	return "DROP PUBLICATION IF EXISTS " + name + "; CREATE PUBLICATION " + name + " FOR ALL TABLES" +
		r.publicationOptions("publish = 'insert, truncate'") + ";"
}

// unlistRoots marks the partitioned tables whose partitions are all captured, so that the publication lists the
// partitions instead. Listing the root would publish each new partition even if it has no replica identity, and would
// miss the changes of a partition while it is detached.
func (r *review) unlistRoots() {
	r.unlistedRoots = map[uint32]bool{}
	descendants := r.server.published().descendants
	isLeftOut := func(leaf tableInfo) bool { return !r.captures(leaf.id) }
	for _, t := range r.server.tables {
		if t.partitioned && !slices.ContainsFunc(descendants[t.oid], isLeftOut) {
			r.unlistedRoots[t.oid] = true
		}
	}
}

// publicationNames returns the publications that the stream subscribes to.
func (t *task) publicationNames() string {
	return quote(t.publication) + when(t.withInserts, ","+quote(t.insertPublication()))
}
