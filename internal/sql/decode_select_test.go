package sql_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/internal/data/decode"
	formats "ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

func TestSelectionsGiveTheRowsOfWholeValues(t *testing.T) {
	const (
		avroRow = `{"type":"record","name":"Row","fields":[{"name":"id","type":"int"},{"name":"Name","type":"string"},
			{"name":"at","type":["null",{"type":"record","name":"At","fields":[{"name":"zip","type":"long"}]}]},
			{"name":"__deleted","type":"string"}]}`
		avroEvent = `{"type":"record","name":"Envelope","fields":[{"name":"before","type":["null",` + avroRow + `]},
			{"name":"after","type":["null","Row"]},{"name":"op","type":"string"},{"name":"ts_ms","type":"long"},
			{"name":"source","type":{"type":"record","name":"Source","fields":[{"name":"lsn","type":"long"}]}}]}`
		protoRow = `message Row { int32 id = 1; string Name = 2; At at = 3; string __deleted = 4; }
			message At { int64 zip = 1; }`
		protoEvent = `message Envelope { Row before = 1; Row after = 2; string op = 3; int64 ts_ms = 4; Source source = 5; }
			message Source { int64 lsn = 1; }` + protoRow
		columns = "CREATE TABLE t (id int PRIMARY KEY, name text, at jsonb, other int)"

		avroOrder = `{"type":"record","name":"Order","fields":[{"name":"id","type":"int"},
			{"name":"items","type":{"type":"array","items":["null",` + avroRow + `]}},{"name":"note","type":"string"}]}`
		protoOrder = `message Order { int32 id = 1; repeated Row items = 2; string note = 3; }` + protoRow
		unnested   = " FROM t, unnest(t.items) i"
	)
	var rows, events, orders []string
	for i := range 30 {
		at := []string{"null", fmt.Sprintf(`{"zip":%d}`, i)}[i%2]
		row := fmt.Sprintf(`{"id":%d,"Name":"n%d","at":%s,"__deleted":"%t"}`, i%7, i, at, i%9 == 8)
		rows = append(rows, row)
		items := strings.Join(rows[i-i%4:i], ",")
		orders = append(orders, fmt.Sprintf(`{"id":%d,"items":[%s],"note":"n"}`, i, items))
		change := `"op":"u","before":null,"after":` + row
		if i%9 == 8 {
			change = `"op":"d","after":null,"before":` + row
		}
		events = append(events, fmt.Sprintf(`{%s,"ts_ms":%d,"source":{"lsn":%[2]d}}`, change, i))
	}
	for _, c := range []struct {
		avro, protobuf string
		values         []string
		query          string
	}{
		{avroRow, protoRow, rows, "SELECT _offset, id, name, at.zip, at.none FROM t"},
		{avroRow, protoRow, rows, `SELECT *, at, "name" FROM t WHERE id > 2`},
		{avroOrder, protoOrder, orders, "SELECT t.note, i.name, i.at.zip, i->>'name', i.none" + unnested},
		{avroOrder, protoOrder, orders, "SELECT count(*)" + unnested},
		{avroOrder, protoOrder, orders, "SELECT i.id, i" + unnested},
		{avroOrder, protoOrder, orders, "SELECT i.id, t.items[1]" + unnested},
		{avroOrder, protoOrder, orders, "SELECT i.id, t.ITEMS" + unnested},
		{avroOrder, protoOrder, orders, "SELECT i.id, j.name" + unnested + ", unnest(t.items) j"},
		{avroOrder, protoOrder, orders, "SELECT i.id, (SELECT count(*) FROM jsonb_object_keys(i))" + unnested},
		{avroOrder, protoOrder, orders, "SELECT i.id" + unnested + " UNION ALL SELECT i.at.zip" + unnested},
		{avroOrder, protoOrder, orders, "SELECT i.id::text" + unnested + " UNION ALL SELECT i::text" + unnested},
		{avroRow, protoRow, rows, columns + "; SELECT * FROM t ORDER BY id"},
		{avroRow, protoRow, rows, columns + " WITH (format = 'debezium'); SELECT * FROM t ORDER BY id"},
		{avroEvent, protoEvent, events, columns + " WITH (format = 'debezium'); SELECT * FROM t ORDER BY id"},
	} {
		for schemaType, text := range map[string]string{"AVRO": c.avro, "PROTOBUF": `syntax = "proto3";` + c.protobuf} {
			registered, err := formats.NewRegistered(schemaType, text, nil)
			must(t, err)
			records := jsonTopic(c.values...)
			for i, r := range records {
				data, err := registered.FromJSON(r.Value)
				must(t, err)
				r.Key = fmt.Appendf(nil, `{"id":%d}`, i%7)
				r.Value = append([]byte{0, 0, 0, 0, 1}, data...)
			}
			if !strings.HasPrefix(c.query, "CREATE") {
				records[10].Value = append(records[10].Value, 0xff)
			}

			whole := registered.Codec
			whole.NewSelector = nil
			selecting := registered.Codec
			var selected atomic.Int64
			selecting.NewSelector = func(s *decode.Selection) decode.Selector {
				read := registered.NewSelector(s)
				return func(data []byte) bool {
					ok := read(data)
					if ok {
						selected.Add(1)
					}
					return ok
				}
			}
			want := runWithCodec(t, topics{"t": records}, &whole, c.query)
			if got := runWithCodec(t, topics{"t": records}, &selecting, c.query); got != want {
				t.Errorf("%s, %s:\ngot  %s\nwant %s", schemaType, c.query, got, want)
			}
			if selected.Load() < int64(len(records)/2) {
				t.Errorf("%s, %s: only %d records were selected", schemaType, c.query, selected.Load())
			}
		}
	}
}

// runWithCodec returns the rows and warnings of a query, which may follow the declaration of the table t.
func runWithCodec(t *testing.T, data topics, codec *decode.Codec, script string) string {
	var tables []sql.Table
	var warnings string
	options := sql.Options{
		Source:   &memorySource{topics: data},
		Registry: func(decode.Lookup) (*decode.Codec, error) { return codec, nil },
		Tables:   func(context.Context, []string) ([]sql.Table, error) { return tables, nil },
		Warn:     func(text string) { warnings += text },
		Memory:   1 << 20,
		// The topic has records that cannot be decoded.
		NullOnError: true,
	}
	statements, err := syntax.Parse(script)
	must(t, err)
	if len(statements) > 1 {
		table, err := sql.DeclareTable(statements[0], []string{"t"})
		must(t, err)
		tables = append(tables, table)
	}
	q, err := sql.Prepare(t.Context(), statements[len(statements)-1], options)
	must(t, err)
	defer q.Close()
	var got result
	must(t, q.Run(t.Context(), &got))
	return got.String() + warnings
}
