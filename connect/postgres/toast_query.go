package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/connect/internal/incremental"
)

// This file has the query with which toast.go reads large values, together with the facts that date them.

var (
	errInvisible     = errors.New("queries do not see the transaction yet")
	errOtherTable    = errors.New("the name belongs to another table by now")
	errBatchTooLarge = errors.New("the values do not fit the memory of one query")
)

// toastQuery is one transaction in one round trip. Its arguments are two timeouts, the table's OID and name, the names
// of the large columns, the select list and the condition. With row_security off, a policy causes an error instead of
// hiding rows. The last statement leaves out the rows of inheriting tables, but not those of partitions.
const toastQuery = `SET TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL row_security = off;
	SET LOCAL lock_timeout = %[1]d; SET LOCAL statement_timeout = %[2]d;
	SELECT pg_is_in_recovery(), ` + flushedEnd + `,
		` + currentLSN + `, txid_current_snapshot(), (SELECT string_agg(xmin::text, ',') FROM pg_attribute
			WHERE attrelid = %[3]d AND attname IN (%[5]s)), %[8]s::regclass::oid = %[3]d;
	SELECT xmin, cmin::text = '0' AND xmax::text = '0', %[6]s FROM %[4]s
		WHERE %[7]s AND (tableoid = %[3]d OR (SELECT relkind = 'p' FROM pg_class WHERE oid = %[3]d))`

// toastRows is the result of toastQuery.
type toastRows struct {
	byKey   map[string]*toastRow // by the identities that were requested; nil if there is not exactly one such row
	columns []int                // that were read
	size    int                  // of their values

	isStandby         bool
	flushed, inserted lsn      // the ends of the WAL just after the snapshot
	horizon           uint32   // the snapshot's xmax
	running           []uint32 // the transactions below horizon that the snapshot does not see
	alteredBy         []uint32 // the transactions that last altered the columns
}

type toastRow struct {
	values [][]byte // by column
	xmin   uint32
	// isOfFirstCommand is set if the first command of its transaction wrote the version. A command changes a row once.
	isOfFirstCommand bool
}

// sees reports whether the query saw a streamed transaction. A standby streams only the WAL that it has replayed.
func (rows *toastRows) sees(xid uint32) bool {
	return rows.isStandby || follows(rows.horizon, xid) && !slices.Contains(rows.running, xid)
}

func (rows *toastRows) hasColumns(columns []int) bool {
	return !slices.ContainsFunc(columns, func(i int) bool { return !slices.Contains(rows.columns, i) })
}

// hasValues reports whether a row has the values that a change omits, in columns that were not altered since. A later
// ALTER TABLE can convert a column, or give its name to another column.
func (rows *toastRows) hasValues(row *toastRow, c rowChange) bool {
	isLater := func(xid uint32) bool { return follows(xid, c.xid) && follows(rows.horizon, xid) }
	return row != nil && !slices.ContainsFunc(rows.alteredBy, isLater) &&
		!slices.ContainsFunc(c.omitted, func(i int) bool { return row.values[i] == nil })
}

// queryBatch reads the rows of the first updates among changes, and adapts reader.limit to the size of their values.
func (s *stream) queryBatch(
	ctx context.Context, t *table, reader *toastReader, changes []rowChange,
) (*toastRows, error) {
	for {
		keys := map[string][]string{}
		var columns []int
		for _, c := range changes {
			if len(c.omitted) > 0 && c.key != "" && len(keys) < reader.limit {
				keys[c.key] = c.keyValues
				columns = append(columns, c.omitted...)
			}
		}
		slices.Sort(columns)
		rows := &toastRows{columns: slices.Compact(columns)}
		err := s.with(ctx, func(conn *pgx.Conn) error {
			return rows.read(ctx, conn, t, keys, s.cfg.Int(queryTimeout)/2)
		})
		if errors.Is(err, errBatchTooLarge) {
			reader.limit = len(keys) / 2
			continue
		}
		if len(keys) == reader.limit && rows.size < maxBatchBytes/4 {
			reader.limit = min(2*reader.limit, maxBatchRows)
		}
		return rows, err
	}
}

func (rows *toastRows) read(
	ctx context.Context, conn *pgx.Conn, t *table, keys map[string][]string, millis int64,
) error {
	var names, list []string
	for _, i := range rows.columns {
		names = append(names, valueLiteral(t.relation.columns[i].name))
	}
	for _, i := range slices.Concat(rows.columns, t.identity) {
		list = append(list, quote(t.relation.columns[i].name))
	}
	results := conn.PgConn().Exec(ctx, fmt.Sprintf(toastQuery, maxChunkWait.Milliseconds(), millis, t.relation.oid,
		quoteTable(t.ID), strings.Join(names, ", "), strings.Join(list, ", "),
		keyCondition(t.identityNames(), slices.Collect(maps.Values(keys))), valueLiteral(quoteTable(t.ID))))
	rows.byKey = map[string]*toastRow{}
	rows.size = 0
	var err error
	for isFirst := true; results.NextResult(); {
		result := results.ResultReader()
		for err == nil && result.NextRow() {
			if isFirst {
				err = rows.setFacts(texts(result.Values()))
				isFirst = false
				continue
			}
			rows.add(t, result)
			if rows.size > maxBatchBytes && len(keys) > 1 {
				err = errBatchTooLarge
			}
		}
		_, _ = result.Close() // results.Close returns the error
	}
	for key := range keys {
		if _, isFound := rows.byKey[key]; !isFound {
			rows.byKey[key] = nil
		}
	}
	return cmp.Or(results.Close(), err)
}

// setFacts parses the row of the first SELECT of toastQuery.
func (rows *toastRows) setFacts(row []string) (err error) {
	rows.isStandby = row[0] == "t"
	if rows.flushed, err = pglogrepl.ParseLSN(row[1]); err != nil {
		return err
	}
	if rows.inserted, err = pglogrepl.ParseLSN(row[2]); err != nil {
		return err
	}
	snapshot := parseXIDs(row[3]) // XMIN:XMAX:RUNNING,RUNNING
	rows.horizon = snapshot[1]
	rows.running = snapshot[2:]
	rows.alteredBy = parseXIDs(row[4])
	if row[5] != "t" {
		return errOtherTable
	}
	return nil
}

// add stores the current row of the last SELECT of toastQuery.
func (rows *toastRows) add(t *table, result *pgconn.ResultReader) {
	fields := cloneValues(result.Values())
	rows.size += memoryOf(fields)
	row := &toastRow{
		values:           make([][]byte, len(t.columns)),
		xmin:             parseXIDs(string(fields[0]))[0],
		isOfFirstCommand: string(fields[1]) == "t",
	}
	fields = fields[2:]
	for n, i := range rows.columns {
		row.values[i] = fields[n]
	}
	key := incremental.Identity(texts(fields[len(rows.columns):]))
	if _, isDuplicate := rows.byKey[key]; isDuplicate { // partitions can have the same key
		row = nil
	}
	rows.byKey[key] = row
}

// parseXIDs returns the transaction IDs in a text, without their epochs.
func parseXIDs(text string) (xids []uint32) {
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ':' || r == ',' }) {
		xid, _ := strconv.ParseUint(field, 10, 64) // the server has printed a number
		xids = append(xids, uint32(xid))
	}
	return xids
}

func (t *table) identityNames() (names []string) {
	for _, i := range t.identity {
		names = append(names, quote(t.relation.columns[i].name))
	}
	return names
}

// keyCondition returns the SQL condition for the rows with these keys. The literals take the types of the columns.
func keyCondition(columns []string, keys [][]string) string {
	list := make([]string, len(keys))
	for i, key := range keys {
		literals := make([]string, len(key))
		for j, value := range key {
			literals[j] = valueLiteral(value)
		}
		list[i] = "(" + strings.Join(literals, ", ") + ")"
	}
	return "(" + strings.Join(columns, ", ") + ") IN (" + strings.Join(list, ", ") + ")"
}

// valueLiteral quotes text from a table. Unlike that of literal, the result does not depend on
// standard_conforming_strings.
func valueLiteral(text string) string { return "E" + literal(strings.ReplaceAll(text, `\`, `\\`)) }
