package sqlsuite

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// The states of a connection.
	idle              = 'I'
	failedTransaction = 'E'

	// plainOutput keeps the order of day and month, which also applies to input.
	plainOutput = `SET LOCAL DateStyle = ISO; SET LOCAL IntervalStyle = postgres; SET LOCAL bytea_output = hex;
		SET LOCAL extra_float_digits = 1; SET LOCAL statement_timeout = '1min'`
	timedOut = "canceling statement due to statement timeout"
	// briefly limits the variants of a query. If one fails, the answer counts as determined.
	briefly = "SET LOCAL statement_timeout = '3s'"
)

// ask runs statements, and returns the last result.
func (r *recorder) ask(text string) (a Answer) {
	results := r.conn.Exec(r.tb.Context(), text)
	for results.NextResult() {
		a = Answer{}
		rows := results.ResultReader()
		for _, field := range rows.FieldDescriptions() {
			a.Types = append(a.Types, field.DataTypeOID)
		}
		for rows.NextRow() {
			row := make([]string, len(a.Types))
			for i, cell := range rows.Values() {
				row[i] = string(cell)
				if cell == nil {
					row[i] = Null
				}
			}
			a.Rows = append(a.Rows, row)
		}
	}
	err := results.Close()
	if rejected, ok := errors.AsType[*pgconn.PgError](err); ok {
		return Answer{Error: rejected.Message}
	}
	check(r.tb, err)
	return a
}

func (r *recorder) must(text string) [][]string {
	a := r.ask(text)
	if a.Error != "" {
		r.tb.Fatalf("%s: %s", text, a.Error)
	}
	return a.Rows
}

// begin starts a transaction or a savepoint, and returns the function that rolls it back.
func (r *recorder) begin() (rollback func()) {
	if r.conn.TxStatus() == idle {
		r.must("BEGIN; " + plainOutput)
		return func() { r.must("ROLLBACK") }
	}
	r.must("SAVEPOINT probe; " + plainOutput)
	return func() { r.must("ROLLBACK TO probe; RELEASE probe") }
}

// try runs statements without an effect on the session.
func (r *recorder) try(statements ...string) Answer {
	defer r.begin()()
	return r.ask(strings.Join(statements, ";\n"))
}

// recordQuery reports whether the query can be compared.
func (r *recorder) recordQuery(file string, st statement) bool {
	if r.conn.TxStatus() == failedTransaction {
		return false
	}
	q := Query{File: file, Line: st.line, Text: st.text, Settings: map[string]string{}}
	for _, relation := range r.relations(st) {
		if relation[1] == "pg_catalog" {
			return false
		}
		q.Tables = append(q.Tables, r.snapshot(relation[0]))
	}

	rollback := r.begin()
	micros, err := strconv.ParseInt(r.must("SELECT (extract(epoch FROM now()) * 1000000)::bigint")[0][0], 10, 64)
	check(r.tb, err)
	q.Now = time.UnixMicro(micros).UTC()
	for _, name := range []string{"timezone", "datestyle", "standard_conforming_strings"} {
		q.Settings[name] = r.must("SHOW " + name)[0][0]
	}
	start := time.Now()
	q.Answer = r.ask(st.text)
	q.Took = time.Since(start)
	rollback()
	if q.Answer.Error == timedOut {
		return false
	}

	if q.Answer.Error == "" {
		q.Runs, q.Undetermined = r.runs(st, q.Answer)
		q.Undetermined = q.Undetermined || r.variesWithInput(q)
	}
	r.Queries = append(r.Queries, q)
	return true
}

// relations returns the name and the schema of each table and view whose name is a word of the statement.
func (r *recorder) relations(st statement) [][]string {
	var words []string
	for _, t := range st.tokens {
		if word.FindString(t.text) == t.text {
			words = append(words, "'"+t.text+"'")
		}
	}
	return r.must(`SELECT relname, relnamespace::regnamespace FROM pg_class WHERE relkind IN ('r', 'v', 'm', 'p')
		AND pg_table_is_visible(oid) AND relname IN (` + strings.Join(words, ", ") + `) ORDER BY 1`)
}

// snapshot returns the index of the current content of a table. One that cannot be read has no columns.
func (r *recorder) snapshot(name string) int {
	if i, ok := r.current[name]; ok {
		return i
	}
	t := Table{Name: name}
	quoted := pgx.Identifier{name}.Sanitize()
	content := r.try("SET LOCAL TimeZone = UTC", "TABLE "+quoted)
	if content.Error == "" {
		t.Rows = content.Rows
		for _, column := range r.must(`SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute
			WHERE attrelid = '` + quoted + `'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum`) {
			t.Columns = append(t.Columns, column[0])
			t.Types = append(t.Types, column[1])
		}
	}
	fingerprint := sha256.Sum256(fmt.Appendf(nil, "%q", t))
	if _, ok := r.known[fingerprint]; !ok {
		r.known[fingerprint] = len(r.Tables)
		r.Tables = append(r.Tables, t)
	}
	r.current[name] = r.known[fingerprint]
	return r.current[name]
}

// runs finds the ties of ORDER BY by breaking them in both directions. A run ends where both orders have returned
// the same rows. If they never have, a LIMIT has split a run.
func (r *recorder) runs(st statement, a Answer) (runs []int, undetermined bool) {
	end := st.orderEnd()
	if end < 0 || len(a.Rows) == 0 {
		return []int{len(a.Rows)}, false
	}
	ordered := func(direction string) [][]string {
		var keys strings.Builder
		for i := range a.Types {
			fmt.Fprintf(&keys, ", %d %s ", i+1, direction)
		}
		return r.try(briefly, st.text[:end]+keys.String()+st.text[end:]).Rows
	}
	up := ordered("ASC")
	down := ordered("DESC")
	if len(up) != len(a.Rows) || len(down) != len(a.Rows) { // a column has no order
		return slices.Repeat([]int{1}, len(a.Rows)), false
	}
	surplus := map[string]int{}
	count := func(row []string, n int) {
		line := rowText(row)
		surplus[line] += n
		if surplus[line] == 0 {
			delete(surplus, line)
		}
	}
	start := 0
	for i := range up {
		count(up[i], 1)
		count(down[i], -1)
		if len(surplus) == 0 || i == len(up)-1 {
			runs = append(runs, i+1-start)
			start = i + 1
		}
	}
	return runs, len(surplus) > 0
}

// variesWithInput reports whether the query has other rows when it runs again, over reversed copies of its tables.
func (r *recorder) variesWithInput(q Query) bool {
	statements := []string{briefly, "CREATE SCHEMA reversed"}
	for _, i := range q.Tables {
		statements = append(statements, fmt.Sprintf(
			"CREATE UNLOGGED TABLE reversed.%[1]s AS SELECT * FROM %[1]s ORDER BY row_number() OVER () DESC",
			pgx.Identifier{r.Tables[i].Name}.Sanitize()))
	}
	again := r.try(append(statements, "SET LOCAL search_path = reversed, pg_temp, public", q.Text)...)
	whole := []int{len(q.Answer.Rows)}
	return again.Error == "" && !slices.Equal(lines(again.Rows, whole), lines(q.Answer.Rows, whole))
}
