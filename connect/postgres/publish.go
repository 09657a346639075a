package postgres

import (
	"slices"
	"strings"
)

// This file plans the CREATE PUBLICATION and ALTER PUBLICATION statements that publication.autocreate.mode calls for.
// It runs nothing: the statements go to review.setup, and task.setUp executes them, so validation can use the same
// code.
//
// Publishing a table that has no replica identity makes PostgreSQL reject the application's UPDATE and DELETE on it.
// The plan therefore leaves such a table out, or fails with the statement that fixes the table.

// managesTables reports whether the connector adds the captured tables to the publication.
func (s *settings) managesTables(srv *server) bool {
	return !srv.allTables && (srv.paired || s.cfg.String(autocreateProperty) == "filtered")
}

// wanted reports whether a table belongs in the publication.
func (r *review) wanted(t tableInfo) bool {
	return r.captures(t.id) && !t.unlogged && !r.unlistedRoots[t.oid] && !r.unlistedPartitions[t.oid]
}

// publishedName returns a table's name for use in a publication statement. ONLY keeps PostgreSQL from also publishing
// the tables that inherit from it.
func publishedName(t tableInfo) string { return when(t.inherited, "ONLY ") + quoteTable(t.id) }

// tableList returns the matching tables for a publication's statement.
func (r *review) tableList(match func(tableInfo) bool) string {
	var names []string
	for _, t := range r.server.tables {
		if match(t) {
			names = append(names, publishedName(t))
		}
	}
	return strings.Join(names, ", ")
}

// publish plans the changes to the publication, and returns a model of the publication after them.
func (r *review) publish() *publication {
	srv := &r.server
	r.perTable(true, "table.include.list", "changes of unlogged tables cannot be captured; exclude them, or run",
		func(t tableInfo) string {
			return when(r.captures(t.id) && t.unlogged, "ALTER TABLE "+quoteTable(t.id)+" SET LOGGED;")
		})
	if srv.paired && !srv.viaRoot {
		r.unlistRoots()
	}
	if r.SkipsUnfit {
		r.unlistPartitions()
	}
	r.withdrawOmitted()
	switch {
	case !srv.publication:
		return r.createPublication()
	case r.SkipsUnfit && r.altersPublication(): // alter it even if no wanted table remains
	case r.SkipsUnfit, !r.managesTables(srv), srv.standby, !slices.ContainsFunc(srv.tables, r.wanted):
		return srv.published()
	}
	return r.alterPublication()
}

// alterPublication plans the changes of a filtered publication. It adds and drops single tables,
// because SET TABLE would remove the column lists and row filters of the others.
func (r *review) alterPublication() *publication {
	srv := &r.server
	alter := "ALTER PUBLICATION " + quote(r.publication)
	// A running task removes nothing, or two connectors that share a publication would never agree.
	removes := !r.running && !srv.paired
	removed := func(t tableInfo) bool {
		// A table that this connector has never captured may be listed for the reader of another slot.
		isOwn := !srv.hasOtherSlots || r.isTracked(t.oid)
		return removes && isOwn && !r.wanted(t) && srv.listed[t.oid].oid != 0
	}
	// Tables that have lost their replica identity are dropped even by a running task, to make them writable again.
	withdrawn := r.withdraw()
	kept := newPublication(srv.tables, func(t tableInfo) bool {
		return srv.hasMember(t) && !removed(t) && !withdrawn[t.oid]
	}, srv.viaRoot)
	added := func(t tableInfo) bool {
		if _, sent := kept.sentAs(t); sent || !r.wanted(t) {
			return false
		}
		remedies, _ := r.remedies(kept, t)
		return remedies == "" // coverage warns about a table that must be fixed first
	}
	if list := r.tableList(removed); list != "" {
		r.setup = append(r.setup, alter+" DROP TABLE "+list+";")
	}
	if list := r.tableList(func(t tableInfo) bool { return withdrawn[t.oid] }); list != "" {
		r.setup = append(r.setup, alter+" DROP TABLE "+list+";")
	}
	if list := r.tableList(added); list != "" {
		r.setup = append(r.setup, alter+" ADD TABLE "+list+";")
	}
	return newPublication(srv.tables, func(t tableInfo) bool { return kept.member(t) || added(t) }, srv.viaRoot)
}

// createPublication plans a missing publication.
func (r *review) createPublication() *publication {
	srv := &r.server
	name := quote(r.publication)
	mode := r.cfg.String(autocreateProperty)
	allowed := srv.creates && (mode != "all_tables" || srv.superuser)
	// If the connector cannot create the publication, the statement is still built, for the error message.
	manual := mode == "disabled" || srv.standby || !allowed
	filtered := slices.ContainsFunc(
		[]string{"table.include.list", "table.exclude.list", "schema.include.list", "schema.exclude.list"},
		func(property string) bool { return r.cfg.String(property) != "" },
	)
	// By default, create a list of tables together with an insert publication (see inserts.go).
	paired := !manual && !r.cfg.IsSet(autocreateProperty)
	if paired && !r.cfg.Bool("publish.via.partition.root") {
		r.unlistRoots()
	}
	// The superuser of a hosted service may publish all tables, but can list only tables that it owns.
	if foreign := r.tableNames(func(t tableInfo) bool { return r.wanted(t) && !t.owned }); paired && foreign != "" {
		r.fail(autocreateProperty, "role %s does not own %s, so it cannot list them in publication %s; grant it the "+
			"owner's role, or set %s=all_tables, with which UPDATE and DELETE fail on new tables that have no key",
			r.user, foreign, name, autocreateProperty)
	}
	// A publication for all tables would also have the omitted tables, and make their UPDATE and DELETE fail.
	omits := r.SkipsUnfit || srv.omitted != nil
	all := mode == "all_tables" && !paired && (!manual || !filtered && !omits)

	create := "CREATE PUBLICATION " + name
	member := r.wanted
	switch list := r.tableList(r.wanted); {
	case all:
		create += " FOR ALL TABLES"
		member = func(t tableInfo) bool { return !t.unlogged }
	case mode == "no_tables":
		member = func(tableInfo) bool { return false }
	case list != "":
		create += " FOR TABLE " + list
	}
	create += r.publicationOptions() + ";"
	p := newPublication(srv.tables, member, r.cfg.Bool("publish.via.partition.root"))

	// Find the tables whose writes the publication would break, and then either schedule the statement or fail.
	broken := r.tableNames(func(t tableInfo) bool { return r.breaks(p, t) })
	caution := when(broken != "",
		"creating it makes UPDATE and DELETE fail on "+broken+", so first correct them, and then ")
	others := r.tableNames(func(t tableInfo) bool { return r.breaks(p, t) && !r.captures(t.id) })
	switch {
	case mode == "disabled" || srv.standby:
		r.fail("publication.name", "publication %s does not exist; %srun on the primary: %s", name, caution, create)
	case !allowed:
		r.fail("publication.name",
			"publication %s does not exist, and role %s may not create it; %srun as a superuser: %s", name, r.user,
			caution, create)
	case all && omits:
		r.fail(autocreateProperty, "a publication for all tables cannot leave tables out; set %s=filtered",
			autocreateProperty)
	case all && others != "":
		r.fail("publication.autocreate.mode",
			"creating publication %s for all tables would make UPDATE and DELETE fail on tables that have no usable "+
				"replica identity and are not captured (%s); "+
				"remove publication.autocreate.mode, or set it to filtered", name, others)
	case paired:
		r.setup = append(r.setup, create, r.createInsertsSQL())
	default:
		r.setup = append(r.setup, create)
	}
	message := "creating publication " + name + " would make UPDATE and DELETE fail on tables that have no usable " +
		"replica identity; exclude them, add a primary key that is not deferrable, or run"
	r.perTable(false, "publication.name", message, func(t tableInfo) string {
		if remedies, _ := r.remedies(p, t); t.partitioned && remedies != "" && p.covers(t) {
			return r.rootRemedy(p, t)
		}
		statement, _ := r.remedy(t)
		return when(r.breaks(p, t) && (r.captures(t.id) || !all), statement)
	})
	return p
}

// publicationOptions returns the WITH clause of a new publication.
func (r *review) publicationOptions(options ...string) string {
	if r.cfg.Bool("publish.via.partition.root") {
		options = append(options, "publish_via_partition_root = true")
	}
	// Without this option, PostgreSQL 18 rejects updates of a table whose replica identity has a stored generated
	// column.
	if r.server.version >= version18 {
		options = append(options, "publish_generated_columns = stored")
	}
	return when(options != nil, " WITH ("+strings.Join(options, ", ")+")")
}
