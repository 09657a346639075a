package mysql

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/text/errcode"
)

// This file checks that a server is set up for change capture. Several mistakes would otherwise show only as missing
// data: with binlog_format=STATEMENT or a binlog-ignore-db option, the stream runs but receives no rows. The checks run
// when a configuration is validated, and again whenever a task starts. They change nothing on the server, and their
// messages name the statement or setting that fixes the problem.

// maxTableProblems bounds the problems that are reported about single tables.
const maxTableProblems = 10

// validate implements connect.Connector.Validate.
func validate(ctx context.Context, env connect.Env) []connect.Problem {
	s, problems := newSettings(env.Config)
	if connect.Errors(problems) != nil {
		return problems
	}
	c, err := open(ctx, env)
	if err != nil {
		property := "database.hostname"
		if isDenied(err) {
			property = "database.user"
		}
		return append(problems, connect.Problem{Property: property, Message: err.Error()})
	}
	defer c.close()
	_, more := inspect(s, c)
	problems = append(problems, more...)
	if connect.Errors(problems) != nil {
		return problems
	}
	return append(problems, s.ValidateHidden(func() error {
		_, err := s.describeTables(ctx, env, c)
		return err
	})...)
}

// inspection collects the problems of a server's set-up.
type inspection struct {
	*settings
	conn     *conn
	account  string
	problems []connect.Problem
}

func (in *inspection) fail(property, format string, args ...any) {
	in.problems = append(in.problems, connect.Problem{Property: property, Message: fmt.Sprintf(format, args...)})
}

func (in *inspection) warn(property, format string, args ...any) {
	in.problems = append(in.problems, connect.Problem{
		Property: property,
		Message:  fmt.Sprintf(format, args...),
		Warning:  true,
	})
}

// inspect checks the server's set-up without changing it.
func inspect(s *settings, c *conn) (variables, []connect.Problem) {
	in := &inspection{settings: s, conn: c, account: c.account()}
	v, err := c.variables()
	switch {
	case err != nil:
		in.fail("database.hostname", "%v", err)
	case v.isMariaDB() && !s.mariaDB:
		in.problems = append(in.problems, connect.Problem{
			Property: "database.hostname",
			Message:  fmt.Sprintf("the server is MariaDB (%s); set connector.class=%s", v["version"], mariaDBClass),
			Code:     string(errcode.IsMariaDB),
		})
	case !v.isMariaDB() && s.mariaDB:
		in.fail("database.hostname", "the server is MySQL (%s); set connector.class=%s", v["version"], mySQLClass)
	case v["log_bin"] != "ON":
		in.fail("database.hostname", "the binary log is disabled; %s", v.hosting().enableLog)
	default:
		// A connector that never streams does not depend on the format of the log.
		if s.mode != "initial_only" {
			in.checkVariables(v)
			in.checkRetention(v)
		}
		if s.mariaDB {
			in.checkMariaDB(v)
		}
		in.checkPrivileges(v)
		in.checkSignals()
		in.checkTables()
	}
	return v, in.problems
}

func (in *inspection) checkVariables(v variables) {
	set := v.howToSet
	if format := cmp.Or(v["binlog_format"], "ROW"); format != "ROW" {
		in.fail("database.hostname", "binlog_format is %s, so changes are not logged as rows; %s", format,
			set("binlog_format", "ROW"))
	}
	if image := v["binlog_row_image"]; image != "FULL" && image != "NOBLOB" {
		in.fail("database.hostname", "binlog_row_image is %s, so the binary log lacks columns; %s", image,
			set("binlog_row_image", "FULL"))
	}
	if options := v["binlog_row_value_options"]; options != "" {
		in.fail("database.hostname", "binlog_row_value_options is %s, so the binary log lacks whole JSON values; %s",
			options, set("binlog_row_value_options", ""))
	}
	logsQueries := "binlog_rows_query_log_events"
	if in.mariaDB {
		logsQueries = "binlog_annotate_row_events"
	}
	if in.cfg.Bool("include.query") && v[logsQueries] != "ON" {
		in.warn("include.query", "%s is OFF, so source.query is null; %s", logsQueries, set(logsQueries, "ON"))
	}
	if v["server_id"] == in.cfg.String("database.server.id") {
		in.fail("database.server.id", "%s is the server's own ID; choose another", v["server_id"])
	}
	if cmp.Or(v["log_replica_updates"], v["log_slave_updates"]) == "OFF" {
		// The error is ignored, because checkPrivileges reports a missing privilege.
		if channels, _ := in.conn.either("SHOW REPLICA STATUS", "SHOW SLAVE STATUS"); len(channels) > 0 {
			in.warn("database.hostname",
				"the server is a replica with log_replica_updates=OFF, so replicated changes are not captured; "+
					"set it to ON in the server's options and restart it")
		}
	}
}

// checkPrivileges tests the replication privileges by running harmless statements that require them.
func (in *inspection) checkPrivileges(v variables) {
	missing := func(privilege string) {
		in.fail("database.user", "missing privilege %s; run: GRANT %[1]s ON *.* TO %s;", privilege, in.account)
	}
	need := func(privilege string, err error) {
		if isDenied(err) {
			missing(privilege)
		} else if err != nil {
			in.fail("database.hostname", "%v", err)
		}
	}
	_, err := in.conn.logStatus()
	need("REPLICATION CLIENT", err)
	switch {
	case in.mode == "initial_only":
	case !in.mariaDB:
		_, err = in.conn.either("SHOW REPLICAS", "SHOW SLAVE HOSTS")
		need("REPLICATION SLAVE", err)
	case !in.conn.hasGrant("ALL PRIVILEGES", "REPLICATION SLAVE"):
		// MariaDB's SHOW SLAVE HOSTS needs another privilege, so its grants are read instead.
		missing("REPLICATION SLAVE")
	}
	locking := in.cfg.String("snapshot.locking.mode")
	if locking == "none" || in.mode == "never" {
		return
	}
	if strings.Contains(locking, "percona") {
		in.warn("snapshot.locking.mode",
			"backup locks are not used, so a snapshot on MySQL %s takes the global read lock for a moment; "+
				"to avoid it, set snapshot.locking.mode=none", v["version"])
	}
	// Trying the lock would block the application's writes, so read the grants.
	if !in.conn.hasGrant("ALL PRIVILEGES", "RELOAD", "FLUSH_TABLES", "LOCK TABLES") {
		in.warn("database.user", "missing privilege RELOAD, without which a snapshot fails; %s", lockRemedy(in.account))
	}
}

func lockRemedy(account string) string {
	return "run: GRANT RELOAD, LOCK TABLES ON *.* TO " + account + "; or set snapshot.locking.mode=none"
}

// checkTables checks that the filters select tables, and that these tables are logged and readable.
func (in *inspection) checkTables() {
	tables, err := in.conn.listTables(in.captures)
	if err != nil {
		in.fail("database.hostname", "%v", err)
		return
	}
	in.problems = append(in.problems, cdc.CheckGuardrail(in.cfg, len(tables))...)
	// The server does not list a table on which the user has no privilege, so that looks like a wrong pattern.
	invisible := "or the user cannot see it; for that, run: GRANT SELECT ON database.table TO " + in.account + ";"
	if len(tables) == 0 && !in.SkipsUnfit {
		in.warn("table.include.list", "no table matches the filters, whose names have the form DATABASE.TABLE, %s",
			invisible)
		return
	}
	for i, pattern := range in.Tables.Include {
		matches := func(t listedTable) bool { return pattern.MatchString(t.id.String()) }
		if !in.SkipsUnfit && in.Removed == nil && !slices.ContainsFunc(tables, matches) {
			in.warn("table.include.list", "expression %d matches no table in the captured databases, %s", i+1,
				invisible)
		}
	}
	var only, ignored []string
	// Read binlog-do-db and binlog-ignore-db. checkPrivileges has reported any error of this query.
	if status, err := in.conn.logStatus(); err == nil && in.mode != "initial_only" {
		only = strings.FieldsFunc(status[2], isComma)
		ignored = strings.FieldsFunc(status[3], isComma)
	}
	limit := len(in.problems) + maxTableProblems
	for _, t := range tables {
		if len(in.problems) >= limit {
			return
		}
		db := t.id.Namespace
		// The server uses binlog-ignore-db only if binlog-do-db is empty.
		if len(only) > 0 && !slices.Contains(only, db) || len(only) == 0 && slices.Contains(ignored, db) {
			in.warn("database.include.list",
				"changes to %s are not captured, because binlog-do-db or binlog-ignore-db keeps its database out of "+
					"the binary log; change that option and restart the server", t.id)
		}
		if in.snapshots(t.id) {
			in.checkReadable(t)
		}
	}
}

func isComma(r rune) bool { return r == ',' }

// checkReadable checks that a snapshot can read a table consistently. It reports only warnings, because a task that has
// completed its snapshot can stream without reading the table.
func (in *inspection) checkReadable(t listedTable) {
	name := ddl.QuoteTable(t.id)
	if !in.SkipsUnfit && isDenied(in.conn.exec("SHOW CREATE TABLE "+name, "SELECT 1 FROM "+name+" LIMIT 0")) {
		in.warn("database.user",
			"missing privilege SELECT on %s, without which a snapshot fails; run: GRANT SELECT ON %s TO %s;", t.id,
			ddl.QuoteTable(t.id), in.account)
	}
	if t.engine != "InnoDB" && in.cfg.String("snapshot.locking.mode") != "extended" {
		in.warn("snapshot.locking.mode",
			"%s uses the engine %s, so its snapshot can contain changes that are then streamed again; "+
				"set snapshot.locking.mode=extended, or run: ALTER TABLE %s ENGINE = InnoDB;", t.id, t.engine,
			ddl.QuoteTable(t.id))
	}
}
