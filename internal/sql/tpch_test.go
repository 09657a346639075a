package sql_test

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/testbed"
)

// tpchHistory is a table's inserts, the changes that follow them, and the rows that are left.
type tpchHistory struct {
	inserts, changes []*kgo.Record
	rows             []json.RawMessage
	offsets          [3]int64 // the next one of each partition
}

func (h *tpchHistory) record(key, value []byte) *kgo.Record {
	partition := int32(crc32.ChecksumIEEE(key) % uint32(len(h.offsets)))
	h.offsets[partition]++
	return &kgo.Record{
		Key:       key,
		Value:     value,
		Partition: partition,
		Offset:    h.offsets[partition] - 1,
		Timestamp: time.Unix(0, 0),
	}
}

// newTPCHHistory first gives some rows the values of others, and later corrects half of those. It deletes further
// rows, and inserts half of them again. The small tables stay, because most results would be empty without them.
func newTPCHHistory(t *testing.T, tpch testbed.TPC, table testbed.TPCTable, r *rand.Rand) *tpchHistory {
	const smallTable = 100
	h := new(tpchHistory)
	keys, values := tpch.Records(t, table)
	mixed := func(key []byte) []byte {
		var members map[string]json.RawMessage
		must(t, json.Unmarshal(values[r.IntN(len(values))], &members))
		must(t, json.Unmarshal(key, &members))
		data, err := json.Marshal(members)
		must(t, err)
		return data
	}
	var later [][2][]byte
	for i, key := range keys {
		versions := [][]byte{values[i]}
		if len(keys) > smallTable && r.IntN(8) == 0 {
			versions = [][][]byte{
				{mixed(key), values[i]}, {values[i], mixed(key)}, {values[i], nil}, {values[i], nil, values[i]},
			}[r.IntN(4)]
		}
		h.inserts = append(h.inserts, h.record(key, versions[0]))
		for _, v := range versions[1:] {
			later = append(later, [2][]byte{key, v})
		}
		if last := versions[len(versions)-1]; last != nil {
			h.rows = append(h.rows, last)
		}
	}
	for _, change := range later {
		h.changes = append(h.changes, h.record(change[0], change[1]))
	}
	return h
}

func TestTPCHOverChangingTables(t *testing.T) {
	tpch := testbed.TPCH(t, "0.01")
	conn := startPostgres(t)
	r := rand.New(rand.NewPCG(1, 1))
	histories := map[string]*tpchHistory{}
	data := topics{}
	var tables []sql.Table
	for _, table := range tpch.Tables {
		h := newTPCHHistory(t, tpch, table, r)
		histories[table.Name] = h
		data[table.Name] = slices.Concat(h.inserts, h.changes)
		tables = append(tables, declare(t, table.Name, table.Create))
		_, err := conn.Exec(t.Context(), table.Create)
		must(t, err)
		insert := "INSERT INTO %[1]s SELECT * FROM json_populate_recordset(NULL::%[1]s, $1)"
		_, err = conn.Exec(t.Context(), fmt.Sprintf(insert, table.Name), h.rows)
		must(t, err)
	}
	_, err := conn.Exec(t.Context(), "CREATE INDEX ON lineitem (l_partkey)")
	must(t, err)
	_, err = conn.Exec(t.Context(), "ANALYZE")
	must(t, err)

	for i, text := range tpch.Queries {
		t.Run(fmt.Sprint("query ", i+1), func(t *testing.T) {
			rows, _ := conn.Query(t.Context(), text)
			want, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
				values, err := row.Values()
				for i, v := range values {
					if date, ok := v.(time.Time); ok {
						values[i] = date.Format(time.DateOnly)
					}
				}
				return canonicalRow(values), err
			})
			must(t, err)
			got := setup{tables: tables, strict: true}.must(t, data, text).rows(t, true)
			if !slices.Equal(got, want) {
				t.Errorf("as a query: %s", difference(got, want))
			}

			v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v AS "+text)
			must(t, err)
			written := topics{"v": v.applyHistories(t, histories)}
			got = setup{tables: []sql.Table{v.table}}.must(t, written, "SELECT * FROM v").rows(t, false)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("as a view: %s\n%s", difference(got, want), v.explain)
			}
		})
	}
}

// applyHistories returns the records of a view that gets all inserts, and then the changes.
func (v view) applyHistories(t *testing.T, histories map[string]*tpchHistory) []*kgo.Record {
	d := v.start(t, driver.Config{})
	for _, topic := range v.inputs {
		for _, record := range histories[topic].inserts {
			write(t, d, topic, record)
		}
	}
	must(t, d.Commit())
	for _, topic := range v.inputs {
		for _, record := range histories[topic].changes {
			write(t, d, topic, record)
		}
		_, err := d.CommitOnce()
		must(t, err)
	}
	must(t, d.Commit())
	if bad := d.Counts().Bad; bad > 0 {
		t.Errorf("%d bad records", bad)
	}
	return read(d, v.table.Topic)
}

// declare returns the table of a CREATE TABLE.
func declare(tb testing.TB, topic, create string) sql.Table {
	tb.Helper()
	statements, err := syntax.Parse(create)
	must(tb, err)
	table, err := sql.DeclareTable(statements[0], []string{topic})
	must(tb, err)
	return table
}
