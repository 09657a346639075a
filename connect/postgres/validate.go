package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/text/human"
)

// This file checks a server against a configuration, so that a user learns of a wrong wal_level or a missing grant
// before a task fails, together with the statement that fixes it. Such a check is called a review. It changes nothing:
// it only collects problems, and the statements that would set up the publication.
//
// Validation reports the problems. A task runs the same review at its start and periodically while it streams, and also
// executes the statements.

const (
	oldestVersion = 120000
	version15     = 150000 // the first with column lists, row filters and schemas in publications
	version18     = 180000 // the first that publishes generated columns
	// maxListed bounds the statements in one message.
	maxListed = 20
)

func validate(ctx context.Context, env connect.Env) []connect.Problem {
	s, problems := newSettings(env.Config)
	if problems != nil {
		return problems
	}
	c := &catalog{env: env}
	defer c.close(ctx)
	if err := s.choosePublication(ctx, c, false); err != nil {
		return append([]connect.Problem{connectionProblem(s, err)}, tlsWarnings(env.Config)...)
	}
	r := inspect(ctx, s, c, false)
	problems = r.problems
	if connect.Errors(problems) == nil {
		problems = append(problems, s.ValidateHidden(func() error { return c.buildSchemas(ctx, r) })...)
	}
	if connect.Errors(problems) == nil && s.streams() && isProxied(c.conn.PgConn()) {
		problems = append(problems, checkReplicationPasses(ctx, env)...)
	}
	return append(problems, tlsWarnings(env.Config)...)
}

// buildSchemas builds the schemas of all captured tables.
func (c *catalog) buildSchemas(ctx context.Context, r *review) error {
	for _, t := range r.server.tables {
		if definition, isCaptured := r.server.definitions[t.oid]; isCaptured {
			if _, err := c.schemasOf(ctx, r.settings, t.id, definition); err != nil {
				return err
			}
		}
	}
	return nil
}

// inspect reads the server's set-up and reviews it. The result has the statements that a task must run, and the
// problems that only an operator can fix. If the server cannot be read, the result has only that problem, and its
// settings are nil.
func inspect(ctx context.Context, s *settings, c *catalog, running bool) *review {
	var srv server
	err := c.with(ctx, func(conn *pgx.Conn) error { return srv.readNow(ctx, conn, s) })
	if err == nil && srv.version >= oldestVersion {
		c.hosting = srv.hosting
		srv.slot, err = c.readSlot(ctx)
	}
	if err != nil {
		return &review{problems: []connect.Problem{connectionProblem(s, err)}}
	}
	c.version = srv.version
	c.standby = srv.standby
	r := newReview(s, srv)
	r.running = running
	if c.wasWritable == nil {
		c.wasWritable = map[uint32]bool{}
	}
	r.wasWritable = c.wasWritable
	r.run()
	return r
}

// connectionProblem attributes a connection error to the property that most likely caused it.
func connectionProblem(s *settings, err error) connect.Problem {
	user := quote(s.cfg.String("database.user"))
	database := quote(s.cfg.String("database.dbname"))
	service := hostingAt(s.cfg.String("database.hostname"))
	property := "database.hostname"
	fix := ""
	switch sqlState(err) {
	case "28P01": // invalid_password
		property = "database.password"
		fix = "; correct the user and password, or " + service.createRole(user)
	case "28000": // invalid_authorization_specification
		property = "database.user"
		fix = "; " + service.admit(user)
	case "3D000": // invalid_catalog_name
		property = "database.dbname"
		fix = "; to list the databases, run: SELECT datname FROM pg_database;"
	case insufficientPrivilege:
		property = "database.user"
		fix = "; run: GRANT CONNECT ON DATABASE " + database + " TO " + user + ";"
	}
	return connect.Problem{Property: property, Message: err.Error() + fix}
}

// review compares a server's set-up with a configuration.
type review struct {
	*settings
	server   server
	user     string
	running  bool        // the task is streaming, so it changes only what new tables need
	setup    []string    // the statements that the task must run
	affected []tableInfo // the tables whose writes setup could make fail
	problems []connect.Problem

	unlistedRoots      map[uint32]bool // the partitioned tables whose partitions are listed in their place
	unlistedPartitions map[uint32]bool // see unlistPartitions
	underCapturedRoot  map[uint32]bool // see findCapturedPartitions
	wasWritable        map[uint32]bool // shared with catalog.wasWritable, so it outlasts the review
}

func newReview(s *settings, srv server) *review {
	return &review{settings: s, server: srv, user: quote(s.cfg.String("database.user"))}
}

func (r *review) fail(property, format string, args ...any) {
	r.problems = append(r.problems, connect.Problem{Property: property, Message: fmt.Sprintf(format, args...)})
}

func (r *review) warn(property, format string, args ...any) {
	r.problems = append(r.problems, connect.Problem{
		Property: property,
		Message:  fmt.Sprintf(format, args...),
		Warning:  true,
	})
}

// tableNames lists the tables that match, or returns "".
func (r *review) tableNames(match func(tableInfo) bool) string {
	var names []string
	for _, t := range r.server.tables {
		if match(t) {
			names = append(names, t.id.String())
		}
	}
	return human.List(names, maxListed)
}

// perTable reports a problem that some tables have, with the statement that fixes each.
func (r *review) perTable(warning bool, property, message string, fix func(t tableInfo) string) {
	var statements []string
	seen := map[string]bool{}
	for _, t := range r.server.tables {
		// The partitions of a table can share one statement.
		if statement := fix(t); statement != "" && !seen[statement] {
			seen[statement] = true
			statements = append(statements, statement)
		}
	}
	if n := len(statements); n > maxListed {
		statements = append(statements[:maxListed], fmt.Sprintf("-- and the same for %d more tables", n-maxListed))
	}
	if statements != nil {
		r.problems = append(r.problems, connect.Problem{
			Property: property,
			Message:  message + ": " + strings.Join(statements, " "),
			Warning:  warning,
		})
	}
}

// when returns statement if condition holds, and otherwise "".
func when(condition bool, statement string) string {
	if condition {
		return statement
	}
	return ""
}

func (r *review) run() {
	if r.server.version < oldestVersion {
		r.fail("database.hostname", "unsupported PostgreSQL version %d: the connector needs version 12 or later",
			r.server.version/10000)
		return
	}
	isCaptured := func(t tableInfo) bool { return r.captures(t.id) }
	if !r.SkipsUnfit && !slices.ContainsFunc(r.server.tables, isCaptured) {
		r.problems = append(r.problems, connect.Problem{
			Property: "table.include.list",
			Warning:  true,
			Message:  "no table is captured; the table filters match whole names with their schema, such as public.orders",
		})
	}
	if r.snapshots() && !r.SkipsUnfit {
		// If the slot exists, only warn: the snapshot may be complete, and streaming needs no SELECT right.
		r.perTable(r.server.slot.exists, "database.user", "permission denied for tables that a snapshot reads; run",
			func(t tableInfo) string {
				return when(r.inSnapshot(t.id) && !t.readable, r.grantSelectSQL(t))
			})
		if slices.ContainsFunc(r.server.tables, func(t tableInfo) bool { return r.inSnapshot(t.id) && t.rowSecurity }) {
			r.problems = append(r.problems, connect.Problem{
				Property: "database.user",
				Warning:  true,
				Message:  "row-level security may hide rows from a snapshot; run: ALTER ROLE " + r.user + " BYPASSRLS;",
			})
		}
	}
	r.problems = append(r.problems, cdc.CheckGuardrail(r.cfg, len(r.server.definitions))...)
	if r.streams() {
		r.replication()
		r.findCapturedPartitions()
		// The following checks apply to the publication as it will be after the planned statements.
		p := r.publish()
		r.coverage(p)
		r.families(p)
		r.identity(p)
		r.generatedColumns()
		r.signals()
	}
}

func (r *review) signals() {
	for _, id := range r.signalTables {
		if !slices.ContainsFunc(r.server.tables, func(t tableInfo) bool { return t.id == id }) {
			r.problems = append(r.problems, connect.Problem{
				Property: "signal.data.collection",
				Warning:  true,
				Message: fmt.Sprintf("table %s does not exist, so no signal can be sent; "+
					"run: CREATE TABLE %s (id varchar(42) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048));",
					id, quoteTable(id)),
			})
		}
	}
}

// replication checks the server settings, the role and the slot that logical replication needs.
func (r *review) replication() {
	srv := &r.server
	slot := r.server.slot
	if srv.walLevel != "logical" {
		r.fail("database.hostname", "wal_level is %s, but must be logical; %s%s",
			srv.walLevel, when(srv.standby, "on the primary, "), srv.hosting.enableLogical())
	}
	if srv.standby && srv.version < 160000 {
		r.fail("database.hostname",
			"the server is a standby, and logical decoding on a standby needs PostgreSQL 16; connect to the primary")
	}
	if srv.maxSenders == 0 {
		r.fail("database.hostname", "max_wal_senders is 0; %s", srv.hosting.set("max_wal_senders", 10))
	}
	if !srv.replicates {
		r.fail("database.user", "role %s lacks the REPLICATION attribute; %s",
			r.user, srv.hosting.allowReplication(r.user))
	}
	// Slot names are shared by all databases of a server, but a logical slot serves one database and one plugin.
	switch {
	case !slot.exists && srv.slots >= srv.maxSlots:
		r.fail("slot.name", "all %d replication slots are in use; drop one, or %s",
			srv.maxSlots, srv.hosting.set("max_replication_slots", srv.maxSlots+10))
	case !slot.exists:
	case slot.database != r.cfg.String("database.dbname"):
		r.fail("slot.name",
			"replication slot %s does not belong to database %s; choose another slot.name, or if nothing uses the slot, run: %s",
			r.slot, r.cfg.String("database.dbname"), dropSlotSQL(r.slot))
	case slot.plugin != "pgoutput":
		r.fail("slot.name",
			"replication slot %s uses the plugin %s, and only pgoutput is supported; set snapshot.mode=when_needed and run: %s",
			r.slot, slot.plugin, dropSlotSQL(r.slot))
	}
}
