package postgres

import (
	"slices"
	"strings"
)

// publish plans the publication, and returns it as it will be.
func (r *review) publish() *publication {
	srv := &r.server
	name := quote(r.publication)
	var names []string
	var oids []uint32
	for _, t := range srv.tables {
		if r.wanted(t) {
			names = append(names, quoteTable(t.id))
			oids = append(oids, t.oid)
		}
	}
	r.perTable(
		true,
		"table.include.list",
		"changes of unlogged tables cannot be captured; exclude them, or run",
		func(t tableInfo) string {
			return when(r.captures(t.id) && t.unlogged, "ALTER TABLE "+quoteTable(t.id)+" SET LOGGED;")
		},
	)
	list := strings.Join(names, ", ")
	if !srv.publication {
		return r.createPublication(list)
	}
	if r.cfg.String("publication.autocreate.mode") != "filtered" || srv.allTables || names == nil || srv.standby {
		return newPublication(
			srv.tables,
			func(t tableInfo) bool { return srv.members[t.oid] || srv.allTables && !t.unlogged },
			srv.viaRoot,
		)
	}
	if !slices.Equal(slices.Sorted(slices.Values(oids)), slices.Sorted(slices.Values(srv.listed))) {
		r.setup = append(r.setup, "ALTER PUBLICATION "+name+" SET TABLE "+list+";")
	}
	removed := r.tableNames(func(t tableInfo) bool { return !r.wanted(t) && slices.Contains(srv.listed, t.oid) })
	if removed != "" {
		r.warn(
			"publication.name",
			"with publication.autocreate.mode=filtered, a start removes %s from publication %s, "+
				"so a connector that shares it would miss their changes; "+
				"give each connector its own publication.name",
			removed,
			name,
		)
	}
	return newPublication(srv.tables, r.wanted, srv.viaRoot)
}

// unpublished warns a running task about the captured tables that only its next start would publish.
func (r *review) unpublished() {
	srv := &r.server
	if !srv.publication || srv.allTables || srv.standby || r.cfg.String("publication.autocreate.mode") != "filtered" {
		return
	}
	p := newPublication(srv.tables, func(t tableInfo) bool { return srv.members[t.oid] }, srv.viaRoot)
	if missing := r.tableNames(func(t tableInfo) bool { return r.wanted(t) && !p.covers(t) }); missing != "" {
		r.warn(
			"publication.name",
			"publication %s lacks %s, so their changes are not sent; "+
				"restart the task to add them, and give each connector its own publication.name",
			quote(r.publication),
			missing,
		)
	}
}

// wanted reports whether a table belongs in the publication.
func (r *review) wanted(t tableInfo) bool { return r.captures(t.id) && !t.unlogged }

// createPublication plans a missing publication. list has the wanted tables.
func (r *review) createPublication(list string) *publication {
	srv := &r.server
	name := quote(r.publication)
	mode := r.cfg.String("publication.autocreate.mode")
	viaRoot := r.cfg.Bool("publish.via.partition.root")
	allowed := srv.creates && (mode != "all_tables" || srv.superuser)
	manual := mode == "disabled" || srv.standby || !allowed
	filtered := slices.ContainsFunc(
		[]string{"table.include.list", "table.exclude.list", "schema.include.list", "schema.exclude.list"},
		func(property string) bool { return r.cfg.String(property) != "" },
	)
	all := mode == "all_tables" && (!manual || !filtered)

	create := "CREATE PUBLICATION " + name + when(list != "", " FOR TABLE "+list)
	member := r.wanted
	if all {
		create = "CREATE PUBLICATION " + name + " FOR ALL TABLES"
		member = func(t tableInfo) bool { return !t.unlogged }
	} else if mode == "no_tables" {
		create = "CREATE PUBLICATION " + name
		member = func(tableInfo) bool { return false }
	}
	create += when(viaRoot, " WITH (publish_via_partition_root = true)") + ";"
	p := newPublication(srv.tables, member, viaRoot)

	// The error has the caution too, because a rejected request shows no warnings.
	broken := r.tableNames(func(t tableInfo) bool { return r.breaks(p, t) })
	caution := when(
		broken != "",
		"creating it makes UPDATE and DELETE fail on "+broken+
			", so first give each a primary key or REPLICA IDENTITY FULL, and then ",
	)
	others := r.tableNames(func(t tableInfo) bool { return r.breaks(p, t) && !r.captures(t.id) })
	switch {
	case mode == "disabled" || srv.standby:
		r.fail("publication.name", "publication %s does not exist; %srun on the primary: %s", name, caution, create)
	case !allowed:
		r.fail(
			"publication.name",
			"publication %s does not exist, and role %s may not create it; %srun as a superuser: %s", name, r.user,
			caution, create,
		)
	case all && others != "":
		r.fail(
			"publication.autocreate.mode",
			"creating publication %s for all tables would make UPDATE and DELETE fail on tables that have no replica "+
				"identity and are not captured (%s); "+
				"set publication.autocreate.mode=filtered",
			name,
			others,
		)
	default:
		r.setup = append(r.setup, create)
	}
	return p
}

// identityRule returns the entry of replica.identity.autoset.values for a table.
func (r *review) identityRule(t tableInfo) (identityRule, bool) {
	for _, rule := range r.identities {
		if r.captures(t.id) && rule.tables.Match(t.id.String()) {
			return rule, true
		}
	}
	return identityRule{}, false
}

// unidentified reports whether a table with rows has no replica identity, and gets none at the start.
func (r *review) unidentified(t tableInfo) bool {
	_, set := r.identityRule(t)
	return !set && !t.identified && !t.partitioned
}

// breaks reports whether a publication makes PostgreSQL reject UPDATE and DELETE on a table.
func (r *review) breaks(p *publication, t tableInfo) bool { return r.unidentified(t) && p.covers(t) }

func fullIdentitySQL(t tableInfo) string {
	return "ALTER TABLE " + quoteTable(t.id) + " REPLICA IDENTITY FULL;"
}

// identity plans replica.identity.autoset.values, and warns about published tables without a
// replica identity.
func (r *review) identity(p *publication) {
	var first []string // before the tables are published
	for _, t := range r.server.tables {
		rule, set := r.identityRule(t)
		if set && (rule.code != t.identity || rule.code == "i" && rule.index != t.index) {
			first = append(first, "ALTER TABLE "+quoteTable(t.id)+" REPLICA IDENTITY "+rule.clause+";")
		}
	}
	r.setup = append(first, r.setup...)
	message := "PostgreSQL rejects UPDATE and DELETE on published tables without a replica identity; add a primary key, or run"
	if !r.server.publication {
		message = "once publication " + quote(r.publication) +
			" is created, PostgreSQL will reject UPDATE and DELETE on its tables without a replica identity; add a primary key, or run"
	}
	r.perTable(true, "publication.name", message, func(t tableInfo) string {
		return when(r.breaks(p, t), fullIdentitySQL(t))
	})
}
