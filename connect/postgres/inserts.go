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

// A publication FOR ALL TABLES makes UPDATE and DELETE fail on each table that is created later without
// a replica identity. So by default the connector creates two. The named one lists the captured tables,
// and the task adds new ones that have an identity. The insert publication is for all tables, but sends
// only inserts and truncations, which need no identity, so that a new table's first rows are not missed.

const (
	autocreateProperty = "publication.autocreate.mode"
	insertsSuffix      = "_ottla_inserts"
	maxNameBytes       = 63
)

var errInsertsChanged = errors.New("the publications have changed; the task must restart")

// insertPublication returns the name of the insert publication.
func (s *settings) insertPublication() string {
	name := s.publication + insertsSuffix
	if len(name) <= maxNameBytes {
		return name
	}
	end := fmt.Sprintf("_%08x%s", crc32.ChecksumIEEE([]byte(s.publication)), insertsSuffix)
	return strings.ToValidUTF8(s.publication[:maxNameBytes-len(end)], "") + end
}

// The insert publication would override the row filters, column lists and options of the named one,
// so it is used only while they agree.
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

// createInsertsSQL returns the statements that create the insert publication. One may remain from a
// named publication that was dropped.
func (r *review) createInsertsSQL() string {
	name := quote(r.insertPublication())
	return "DROP PUBLICATION IF EXISTS " + name + "; CREATE PUBLICATION " + name + " FOR ALL TABLES" +
		r.publicationOptions("publish = 'insert, truncate'") + ";"
}

// unlistRoots leaves out the partitioned tables whose partitions are all captured. An entry for such
// a table would publish each new partition, with or without a replica identity, and would end for
// a partition while it is detached.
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
