package mysql

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file has MariaDB's differences in configuration, log positions and validation. Both connector classes run the
// same task, so MariaDB's TLS modes and variables are translated to MySQL's names where possible. GTIDs need code of
// their own: MariaDB does not report them with the log position, and it accepts a replica's position in some cases in
// which it lacks the transactions. Events and column types are in mariadbevents.go and mariadbtypes.go.

const (
	mySQLClass   = "io.debezium.connector.mysql.MySqlConnector"
	mariaDBClass = "io.debezium.connector.mariadb.MariaDbConnector"

	mariaDBStructMaker = "io.debezium.connector.mariadb.MariaDbSourceInfoStructMaker"
)

// mariaDBProperties returns MySQL's properties with the differences of Debezium's MariaDB connector.
func mariaDBProperties() connect.ConfigDef {
	def := properties()
	for i := range def {
		p := &def[i]
		p.Group = strings.Replace(p.Group, "MySQL", "MariaDB", 1)
		switch p.Name {
		case "database.ssl.mode":
			p.Default = "disable"
			p.Values = []string{"disable", "trust", "verify-ca", "verify-full"}
		case "sourceinfo.struct.maker":
			p.Default = mariaDBStructMaker
		case "database.protocol":
			p.Default = "jdbc:mariadb"
		case "snapshot.locking.mode":
			p.Values = []string{"minimal", "extended", "none"}
			p.Doc = strings.Replace(p.Doc, " and its variants", "", 1)
		case "gtid.source.includes", "gtid.source.excludes":
			p.Doc = strings.Replace(p.Doc, "the UUIDs of the servers", "the `DOMAIN` or `DOMAIN-SERVER` of GTIDs", 1)
		case "include.query":
			p.Doc = strings.Replace(p.Doc, "binlog_rows_query_log_events", "binlog_annotate_row_events", 1)
		}
	}
	return def
}

// isMariaDB reports whether a configuration was parsed with mariaDBProperties. connector.class has several spellings,
// so it checks sourceinfo.struct.maker, whose default differs between the connectors and cannot be overridden.
func isMariaDB(cfg connect.Config) bool {
	return strings.EqualFold(cfg.String("sourceinfo.struct.maker"), mariaDBStructMaker)
}

// connectorName returns the connector's name in records and in the names of schemas.
func (s *settings) connectorName() string {
	if s.mariaDB {
		return "mariadb"
	}
	return "mysql"
}

// product returns the name of the server for messages.
func product(cfg connect.Config) string {
	if isMariaDB(cfg) {
		return "MariaDB"
	}
	return "MySQL"
}

// configuredSSLMode returns database.ssl.mode by MySQL's name for it.
func configuredSSLMode(cfg connect.Config) string {
	switch mode := cfg.String("database.ssl.mode"); mode {
	case "disable":
		return "disabled"
	case "trust":
		return "required"
	case "verify-ca":
		return "verify_ca"
	case "verify-full":
		return "verify_identity"
	default:
		return mode
	}
}

func (v variables) isMariaDB() bool { return strings.Contains(v["version"], "MariaDB") }

// translateMariaDB fills in two variables that only MySQL has. MariaDB identifies a server by its server_id, and always
// logs GTIDs.
func (v variables) translateMariaDB() {
	v["server_uuid"] = v["server_id"]
	v["gtid_mode"] = "ON"
}

// mariaDBLogEnd returns the position after the last transaction that queries see. SHOW MASTER STATUS can be
// ahead of that, while a commit is in progress.
func (c *conn) mariaDBLogEnd() (o offset, err error) {
	// The GTIDs and the file position come from separate queries. Read the GTIDs before and after the position, to find
	// out whether they belong to it.
	const stateQuery = "SELECT CONCAT(@@global.gtid_binlog_state, ',', @@global.gtid_binlog_pos)"
	before, err := c.value(stateQuery)
	if err != nil {
		return o, err
	}
	if o, err = c.mariaDBCommitted(); err != nil {
		return o, err
	}
	written, err := c.logWritten()
	if err != nil {
		return o, err
	}
	state, err := c.value(stateQuery)
	if err != nil {
		return o, err
	}
	// If a transaction was logged in between or is still committing, have the server compute the GTIDs at the position.
	// That is slower, because the server scans the file.
	if state != before || written.String() != o.String() {
		if state, err = c.mariaDBGTIDsAt(o); err != nil {
			return o, err
		}
	}
	set, err := parseGTIDs(state)
	if err == nil {
		o.setGTIDs(set)
	}
	return o, err
}

// mariaDBCommitted returns the file and the position up to which queries see the transactions.
func (c *conn) mariaDBCommitted() (o offset, err error) {
	status, err := c.queryMap("SHOW SESSION STATUS LIKE 'Binlog_snapshot_%'")
	if err != nil {
		return o, err
	}
	o.file = status["Binlog_snapshot_file"]
	o.pos, err = strconv.ParseInt(status["Binlog_snapshot_position"], 10, 64)
	return o, err
}

// mariaDBGTIDsAt returns the GTID position at a position in a file. The server reads the file up to there.
func (c *conn) mariaDBGTIDsAt(o offset) (string, error) {
	const unknown = "unknown"
	gtids, err := c.value(fmt.Sprintf("SELECT IFNULL(BINLOG_GTID_POS(X'%x', %d), '%s')", o.file, o.pos, unknown))
	if err == nil && gtids == unknown {
		return "", fmt.Errorf("the binary log has no event at %s", o)
	}
	return gtids, err
}

// locateMariaDB checks that a MariaDB server can resume after the offset's GTIDs, and otherwise describes the gap.
func (c *conn) locateMariaDB(o *offset, sources cdc.Filter) (gap string, err error) {
	logged, replicated, purged, err := c.mariaDBGTIDs()
	if err != nil {
		return "", err
	}
	done, err := o.gtidSet()
	if err != nil {
		return "", err
	}

	// Every purged transaction must precede the offset. If the gtid.source filters exclude it, it is added to the
	// offset instead, so that the stream does not request it.
	for _, from := range purged.latest {
		last := purged.last(from)
		switch {
		case done.has(last):
		case last.matches(sources):
			return fmt.Sprintf("the server has purged the transactions up to %s, and the offset has only %s",
				purged, done), nil
		default:
			done.add(last)
		}
	}
	// The server must also have every transaction of the offset. Its own check is too weak: it accepts a position in a
	// domain that it does not know. Without gtid_strict_mode, it also accepts a sequence number that it has passed with
	// another server's transactions.
	for _, from := range done.latest {
		last := done.last(from)
		if last.matches(sources) && logged.sequences[from] < last.number && replicated.sequences[from] != last.number {
			return fmt.Sprintf("the offset has the transaction %s, but the server has logged only %q, so it is "+
				"another server, a lagging replica or a restored one", last, logged), nil
		}
	}
	o.setGTIDs(done)
	return "", nil
}

// mariaDBGTIDs returns the transactions that the server has logged, that it has applied as a replica, and
// that precede its oldest file.
func (c *conn) mariaDBGTIDs() (logged, replicated, purged *gtidSet, err error) {
	files, err := c.query("SHOW BINARY LOGS")
	if err != nil || len(files) == 0 {
		return nil, nil, nil, fmt.Errorf("cannot list the binary logs: %w", err)
	}
	oldest, errOldest := c.mariaDBGTIDsAt(offset{file: files[0][0], pos: firstEvent})
	state, errState := c.value("SELECT @@global.gtid_binlog_state")
	applied, errApplied := c.value("SELECT @@global.gtid_slave_pos")
	logged, errLogged := parseGTIDs(state)
	replicated, errReplicated := parseGTIDs(applied)
	purged, errPurged := parseGTIDs(oldest)
	return logged, replicated, purged, errors.Join(errOldest, errState, errApplied, errLogged, errReplicated, errPurged)
}

// isSystemVersioned reports whether a table_type denotes a table that keeps the old versions of its rows. Such a table
// cannot be captured: the log has its deletes as updates, and its old versions as new rows with the same key.
func isSystemVersioned(tableType string) bool { return tableType == "SYSTEM VERSIONED" }

// checkMariaDB reports the features of a MariaDB server that the connector cannot capture.
func (in *inspection) checkMariaDB(v variables) {
	if engine := v["binlog_storage_engine"]; engine != "" {
		in.fail("database.hostname", "binlog_storage_engine is %s, and only a binary log in plain files is "+
			"supported; remove the option and restart the server", engine)
	}
	// With ottla.skip.unfit.tables, the task lists system-versioned tables as skipped.
	if in.SkipsUnfit {
		return
	}
	versioned, err := in.versionedTables(in.conn)
	if err != nil {
		in.fail("database.hostname", "%v", err)
	}
	for _, id := range versioned[:min(len(versioned), maxTableProblems)] {
		in.warn("table.include.list", "%s %s", id, versioningProblem(id))
	}
}

// versionedTables returns the selected tables that are system-versioned. listTables does not have them.
func (s *settings) versionedTables(c *conn) (ids []cdc.TableID, _ error) {
	if !s.mariaDB {
		return nil, nil
	}
	rows, err := c.query("SELECT table_schema, table_name, table_type FROM information_schema.tables")
	for _, row := range rows {
		if id := (cdc.TableID{Namespace: row[0], Name: row[1]}); isSystemVersioned(row[2]) && s.captures(id) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// versioningProblem returns the part of a message that follows the name of a system-versioned table.
func versioningProblem(id cdc.TableID) string {
	return "is system-versioned, which is not supported, because the binary log has its deletes as updates; " +
		"exclude it, or to delete its history, run: ALTER TABLE " + ddl.QuoteTable(id) + " DROP SYSTEM VERSIONING;"
}

// hasGrant reports whether the account or its role has one of these privileges. It also returns true if the grants
// cannot be read.
func (c *conn) hasGrant(wanted ...string) bool {
	grants, err := c.query("SHOW GRANTS")
	return err != nil || slices.ContainsFunc(grants, func(row []string) bool {
		privileges, _, _ := strings.Cut(row[0], " ON ")
		return slices.ContainsFunc(wanted, func(p string) bool { return strings.Contains(privileges, p) })
	})
}
