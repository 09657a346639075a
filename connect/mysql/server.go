package mysql

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file has the queries for the server's state: its variables, the end of its binary log, and its tables. It also
// checks that an offset is valid on this server. After a long outage the log file may have been purged, and after a
// failover the same file name and position denote unrelated events. conn.locate detects both before the stream starts,
// so that the task can name the cause or take a new snapshot.

// variables are the server's global variables by name.
type variables map[string]string

func (c *conn) variables() (variables, error) {
	v, err := c.queryMap(
		"SHOW GLOBAL VARIABLES WHERE variable_name IN ('version', 'server_id', 'server_uuid', 'log_bin', " +
			"'binlog_format', 'binlog_row_image', " +
			"'binlog_row_value_options', 'binlog_rows_query_log_events', 'gtid_mode', 'lower_case_table_names', " +
			"'character_set_server', 'collation_server', " +
			"'log_replica_updates', 'log_slave_updates', 'binlog_order_commits', 'basedir', 'aurora_version', " +
			"'binlog_annotate_row_events', 'binlog_storage_engine', 'innodb_native_foreign_keys', " +
			"'binlog_expire_logs_seconds', 'expire_logs_days', 'binlog_expire_logs_auto_purge')")
	if variables(v).isMariaDB() {
		variables(v).translateMariaDB()
	}
	return v, err
}

// either runs a statement, and falls back to its former spelling if the server is too old to parse it.
func (c *conn) either(statement, former string) ([][]string, error) {
	rows, err := c.query(statement)
	if hasCode(err, mysql.ER_PARSE_ERROR) {
		return c.query(former)
	}
	return rows, err
}

// logStatus returns the file, the position, binlog_do_db, binlog_ignore_db and, in MySQL, the executed GTIDs.
func (c *conn) logStatus() ([]string, error) {
	rows, err := c.either("SHOW BINARY LOG STATUS", "SHOW MASTER STATUS")
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 || len(rows[0]) < 4 {
		return nil, errors.New("the server has no binary log; start it with --log-bin")
	}
	return rows[0], nil
}

// logWritten returns the position up to which the binary log has been written. The result has GTIDs only for MySQL.
func (c *conn) logWritten() (o offset, err error) {
	const gtidColumn = 4
	status, err := c.logStatus()
	if err != nil {
		return o, err
	}
	o.file = status[0]
	if len(status) > gtidColumn {
		o.gtids = strings.ReplaceAll(status[gtidColumn], "\n", "")
	}
	o.pos, err = strconv.ParseInt(status[1], 10, 64)
	return o, err
}

// logEnd returns the position after the last transaction, with the GTIDs and the server's ID, for use as an offset.
func (c *conn) logEnd(v variables) (o offset, err error) {
	if v.isMariaDB() {
		o, err = c.mariaDBLogEnd()
	} else {
		o, err = c.logWritten()
	}
	o.serverUUID = v["server_uuid"]
	return o, err
}

// account returns the session's account as GRANT names it. It is used only in messages, so an error yields a
// placeholder.
func (c *conn) account() string {
	rows, err := c.query("SELECT CURRENT_USER()")
	if err != nil || len(rows) == 0 {
		return "USER"
	}
	i := strings.LastIndexByte(rows[0][0], '@')
	return ddl.Quote(rows[0][0][:max(i, 0)]) + "@" + ddl.Quote(rows[0][0][i+1:])
}

// listedTable is a table that exists on the server.
type listedTable struct {
	id      cdc.TableID
	engine  string
	rows    int64  // an estimate
	created string // create_time; see stillHas
}

// listTables returns the tables that the user can see and that keep selects, sorted by name.
func (c *conn) listTables(keep func(cdc.TableID) bool) (tables []listedTable, err error) {
	rows, err := c.query(
		"SELECT table_schema, table_name, engine, table_rows, create_time FROM information_schema.tables WHERE table_type = 'BASE TABLE'")
	for _, row := range rows {
		if id := (cdc.TableID{Namespace: row[0], Name: row[1]}); keep(id) {
			n, _ := strconv.ParseInt(row[3], 10, 64) // 0 if there is no estimate
			tables = append(tables, listedTable{id, row[2], n, row[4]})
		}
	}
	slices.SortFunc(tables, func(a, b listedTable) int { return strings.Compare(a.id.String(), b.id.String()) })
	return tables, err
}

// stillHas reports whether a name still belongs to the table that was listed, by comparing creation times. Some ALTER
// TABLE statements change that time too.
func (c *conn) stillHas(l listedTable) (bool, error) {
	rows, err := c.query("SELECT create_time FROM information_schema.tables WHERE " + namesTable(l.id))
	return slices.ContainsFunc(rows, func(row []string) bool { return row[0] == l.created }), err
}

// namesTable returns the condition that selects a table's rows in the information schema. The names are written in
// hexadecimal, which needs no escaping.
func namesTable(id cdc.TableID) string {
	return fmt.Sprintf("table_schema = _utf8mb4 X'%x' AND table_name = _utf8mb4 X'%x'", id.Namespace, id.Name)
}

// compareTables defines the order in which a snapshot reads tables: by the patterns of table.include.list, and then by
// name.
func (s *settings) compareTables(a, b cdc.TableID) int {
	return cmp.Or(
		cmp.Compare(s.Tables.Include.Index(a.String()), s.Tables.Include.Index(b.String())),
		strings.Compare(a.String(), b.String()),
		strings.Compare(a.Name, b.Name), // names with dots can have the same qualified name
	)
}

// showCreate returns the statement that creates a table.
func (c *conn) showCreate(id cdc.TableID) (ddl.Statement, error) {
	rows, err := c.query("SHOW CREATE TABLE " + ddl.QuoteTable(id))
	if isDenied(err) {
		err = fmt.Errorf("%w; run: GRANT SELECT ON %s TO %s;", err, ddl.QuoteTable(id), c.account())
	}
	if err != nil {
		return ddl.Statement{}, err
	}
	if len(rows) == 0 {
		return ddl.Statement{}, fmt.Errorf("the server returned no definition of %s", id)
	}
	return ddl.Statement{SQL: strings.ToValidUTF8(rows[0][1], "\uFFFD"), Database: id.Namespace}, nil
}

// locate checks that the server has everything after an offset, and otherwise describes the gap. With byGTID, it may
// add transactions that the gtid.source filters exclude to the offset's GTID set.
func (c *conn) locate(o *offset, byGTID bool, v variables, sources cdc.Filter) (gap string, err error) {
	if byGTID && v.isMariaDB() {
		return c.locateMariaDB(o, sources)
	}
	if byGTID {
		return c.locateGTIDs(o, sources)
	}
	if o.serverUUID != "" && o.serverUUID != v["server_uuid"] {
		return fmt.Sprintf(
			"the offset belongs to the server %s, but this is %s, and without GTIDs its position means nothing here "+
				"(if this server has the same binary log files, remove ottla_server_uuid from the offset)",
			o.serverUUID, v["server_uuid"]), nil
	}
	files, err := c.query("SHOW BINARY LOGS")
	if err != nil {
		return "", err
	}
	for _, file := range files {
		if size, _ := strconv.ParseInt(file[1], 10, 64); file[0] == o.file && size < o.pos {
			return fmt.Sprintf("the binary log %s ends at %d, before the offset's position %d",
				o.file, size, o.pos), nil
		} else if file[0] == o.file {
			return "", nil
		}
	}
	return fmt.Sprintf("the binary log %s has been purged", o.file), nil
}

// locateGTIDs implements locate for an offset with MySQL's GTIDs.
func (c *conn) locateGTIDs(o *offset, sources cdc.Filter) (gap string, err error) {
	rows, err := c.query("SELECT @@global.gtid_executed, @@global.gtid_purged")
	if err != nil {
		return "", err
	}
	executed, err1 := parseGTIDs(rows[0][0])
	purged, err2 := parseGTIDs(rows[0][1])
	done, err3 := parseGTIDs(o.gtids)
	if err := errors.Join(err1, err2, err3); err != nil {
		return "", err
	}

	// The transactions of an excluded source must not count as a gap. If the offset does not list the source, treat all
	// of them as done, and otherwise only the purged transactions.
	for id, all := range executed.intervals {
		if sources.Match(id.String()) {
			continue
		}
		if done.intervals[id] == nil {
			done.intervals[id] = all
		} else if gone := purged.intervals[id]; gone != nil {
			if err := done.intervals.Update((&mysql.MysqlGTIDSet{id: gone}).String()); err != nil {
				return "", err
			}
		}
	}
	o.gtids = done.String()

	// The offset must contain every purged transaction, and no captured transaction that the server lacks.
	if !done.Contain(purged) {
		return fmt.Sprintf("the server has purged the transactions %s, and the offset has only %s", purged, done), nil
	}
	for id, seen := range done.intervals {
		if sources.Match(id.String()) && !executed.intervals.Contain(&mysql.MysqlGTIDSet{id: seen}) {
			return fmt.Sprintf(
				"the offset has the transactions %s, but the server has executed only %q, so it is another server, "+
					"a lagging replica or a restored one", done, executed), nil
		}
	}
	return "", nil
}
