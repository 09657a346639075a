package sql_test

import (
	"math/rand/v2"
	"testing"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/test/changetest"
)

func TestTableOfChangeEvents(t *testing.T) {
	const key = `{"id":"1"}|`
	for _, c := range changetest.Events() {
		if c.Op == change.None || c.Document { // TestTables has the records that are broken for SQL
			continue
		}
		first := `{"id":"1","n":1}`
		if c.Op == change.Truncate { // it only removes the rows of its own source table
			first = `{"op":"c","after":` + first + `,"source":{"db":"d","schema":"s","table":"t","lsn":1}}`
		} else if c.Form == changetest.Envelope {
			first = `{"op":"c","before":null,"after":` + first + "}"
		}
		data := topics{"t": keyedTopic(key+first, key+c.Value)}
		table, _, err := createTable(t, data,
			`CREATE TABLE t (id text PRIMARY KEY, n bigint) WITH (format = 'debezium')`)
		must(t, err)
		want := ""
		if c.Op == change.Upsert {
			want = "2"
		}
		if got, _ := tableRows(t, data, table, "SELECT n FROM t", rand.New(rand.NewPCG(1, 1))); got != want {
			t.Errorf("%s: got the rows %q, want %q", c.Name, got, want)
		}
	}
}
