package postgres

import (
	"context"
	"regexp"
	"slices"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect/internal/cdc"
)

// A connector that captures a whole database should not fail because one log table has no primary key. With
// ottla.skip.unfit.tables, it skips each "unfit" table, meaning a table that it cannot capture correctly (see
// unfit.go).
//
// Whenever the catalog is read, the unfit tables are moved from server.tables to server.omitted, so validation, the
// publication and snapshots need no special cases. Once the user fixes a table, it looks like a newly selected table:
// the task publishes it and takes a snapshot of it.

// repackTable matches the temporary tables that pg_repack creates while it rebuilds a table.
var repackTable = regexp.MustCompile(`^repack\.(log|table)_\d+$`)

// omittedTable is a table that omitTables has removed from server.tables.
type omittedTable struct {
	tableInfo
	// reason explains why the table is skipped. It is empty if the table is not reported separately, as for the
	// partitions of a skipped table.
	reason string
	// withdrawn is set if the table must be dropped from the publication.
	withdrawn bool
}

// omitTables moves the tables that are left out from srv.tables to srv.omitted.
func (srv *server) omitTables(ctx context.Context, conn *pgx.Conn, s *settings) error {
	srv.omitted = nil
	if !s.SkipsUnfit && s.Removed == nil {
		return nil
	}
	if err := srv.readKeyTypes(ctx, conn, s); err != nil {
		return err
	}
	omitted := newReview(s, *srv).omissions()
	var kept []tableInfo
	for _, t := range srv.tables {
		if o, found := omitted[t.oid]; found {
			srv.omitted = append(srv.omitted, o)
			delete(srv.definitions, t.oid)
		} else {
			kept = append(kept, t)
		}
	}
	srv.tables = kept
	return nil
}

// readKeyTypes finds the types of key columns that the records cannot hold.
func (srv *server) readKeyTypes(ctx context.Context, conn *pgx.Conn, s *settings) error {
	srv.unknownKeyTypes = map[uint32]bool{}
	types := &catalog{conn: conn, borrowed: true}
	for _, t := range srv.tables {
		definition := srv.definitions[t.oid]
		for _, name := range s.recordKey(t.id, definition).Names {
			a := definition.columns[definition.column(name)]
			if _, seen := srv.unknownKeyTypes[a.typ]; seen {
				continue
			}
			typ, err := types.dataType(ctx, a.typ)
			if err != nil {
				return err
			}
			described, _ := s.types.column(a, typ, false)
			srv.unknownKeyTypes[a.typ] = described.Schema == nil
		}
	}
	return nil
}

// planned returns a model of the existing publication. If there is none yet, the model is empty and has the configured
// options.
func (r *review) planned() *publication {
	p := r.server.published()
	if !r.server.publication {
		p.viaRoot = r.cfg.Bool("publish.via.partition.root")
	}
	return p
}

// omissions returns the tables to leave out, by their OIDs.
func (r *review) omissions() map[uint32]omittedTable {
	r.findCapturedPartitions()
	p := r.planned()
	tables := slices.Clone(r.server.tables)
	slices.SortStableFunc(tables, func(a, b tableInfo) int { return len(p.ancestors(a)) - len(p.ancestors(b)) })

	omitted := map[uint32]omittedTable{}
	isLeftOut := func(t tableInfo) bool { return omitted[t.oid].reason != "" || r.Removed.Match(t.id.String()) }
	isCaptured := func(t tableInfo) bool { return r.captures(t.id) && omitted[t.oid].oid == 0 }
	for _, t := range tables { // a root precedes its partitions
		switch {
		case t.partition && slices.ContainsFunc(p.ancestors(t), isCaptured):
		// The check of the root has covered it.
		case t.partition && slices.ContainsFunc(p.ancestors(t), isLeftOut):
			omitted[t.oid] = omittedTable{tableInfo: t, withdrawn: true}
		case !r.SkipsUnfit || !r.captures(t.id) || r.isSignalTable(t.id):
		case repackTable.MatchString(t.id.String()), r.capturesByPartition(p, t):
			omitted[t.oid] = omittedTable{tableInfo: t, withdrawn: true}
		default:
			if reason := r.unfitness(p, t); reason != "" {
				// Drop the table from the publication only if publishing it breaks the application's writes.
				remedies, _ := r.remedies(p, t)
				omitted[t.oid] = omittedTable{tableInfo: t, reason: reason, withdrawn: remedies != ""}
			}
		}
	}
	return omitted
}

// capturesByPartition reports whether each partition of a table counts as a table of its own. That includes a root
// whose keys are only on its partitions: two partitions may have the same key, so they cannot share a topic.
func (r *review) capturesByPartition(p *publication, t tableInfo) bool {
	leaves := p.descendants[t.oid]
	isUnselected := func(leaf tableInfo) bool {
		return !r.captures(leaf.id) && !r.Tables.Exclude.Match(leaf.id.String())
	}
	if !t.partitioned || slices.ContainsFunc(leaves, isUnselected) {
		return false
	}
	hasKey := func(member tableInfo) bool { return r.uniqueKey(member) != nil }
	keysOnlyBelow := !hasKey(t) && slices.ContainsFunc(leaves, hasKey)
	return !p.viaRoot || keysOnlyBelow && !r.server.hasMember(t)
}

// isUnderCapturedRoot reports whether the rows of a table go to the topic of an ancestor.
func (r *review) isUnderCapturedRoot(p *publication, t tableInfo) bool {
	isCaptured := func(ancestor tableInfo) bool { return r.captures(ancestor.id) }
	return p.viaRoot && t.partition && slices.ContainsFunc(p.ancestors(t), isCaptured)
}

// unlistPartitions keeps the partitions that a wide pattern selects out of the publication. Their root covers them,
// and with entries of their own they would stay published if it is withdrawn.
func (r *review) unlistPartitions() {
	r.unlistedPartitions = map[uint32]bool{}
	p := r.planned()
	for _, t := range r.server.tables {
		r.unlistedPartitions[t.oid] = r.isUnderCapturedRoot(p, t) && r.server.listed[t.oid].oid == 0
	}
}

// withdrawOmitted plans the removal of omitted tables from the publication, such as a table that has lost its key and
// on which UPDATE and DELETE now fail. An entry with a column list or row filter stays, as it could not be restored.
func (r *review) withdrawOmitted() {
	for _, t := range r.server.omitted {
		entry, listed := r.server.listed[t.oid]
		switch {
		case !t.withdrawn:
		case listed && r.altersPublication() && !entry.hasColumns && !entry.hasFilter:
			drop := "ALTER PUBLICATION " + quote(r.publication) + " DROP TABLE " + publishedName(t.tableInfo) + ";"
			r.setup = append(r.setup, drop)
		case t.reason != "" && r.server.hasMember(t.tableInfo):
			r.warn("publication.name", "PostgreSQL rejects UPDATE and DELETE on %s while publication %s has it: %s",
				t.id, quote(r.publication), t.reason)
		}
	}
}

// noteSkipped brings the skipped tables in the status up to date with a catalog.
func (t *task) noteSkipped(srv *server) {
	repairs := t.emitter.Repairs
	skipped := map[cdc.TableID]bool{}
	for _, o := range srv.omitted {
		if o.reason != "" {
			skipped[o.id] = true
			wasCaptured := t.position.topicMap != nil && slices.Contains(t.position.topicMap.Retired, o.id.String())
			repairs.Skip(o.id, o.reason, wasCaptured)
		}
	}
	for _, id := range repairs.SkippedTables() {
		if !skipped[id] {
			repairs.Unskip(id)
		}
	}
}

// awaitsReview reports whether the stream drops the changes of a selected table because no check of the catalog has
// found the table fit yet. No rows are lost: the check that accepts the table also schedules its snapshot.
func (s *stream) awaitsReview(sent relation) bool {
	return s.SkipsUnfit && !s.isTracked(sent.oid) && (s.mirrors(sent.id) || s.emitter.Repairs.Skipped(sent.id))
}
