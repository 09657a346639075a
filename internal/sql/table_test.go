package sql_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// keyedTopic returns one partition with a record for each line KEY|VALUE. NULL is a missing key or value.
func keyedTopic(lines ...string) (records []*kgo.Record) {
	bytesOf := func(text string) []byte {
		if text == "NULL" {
			return nil
		}
		return []byte(text)
	}
	for i, line := range lines {
		key, v, _ := strings.Cut(line, "|")
		records = append(records, &kgo.Record{
			Key:       bytesOf(key),
			Value:     bytesOf(v),
			Offset:    int64(i),
			Timestamp: time.Unix(int64(i), 0),
		})
	}
	return records
}

// createTable runs a CREATE TABLE, and returns the table as the catalog gives it back, and the warnings.
func createTable(t *testing.T, data topics, text string) (stored sql.Table, warnings string, err error) {
	t.Helper()
	statements, err := syntax.Parse(text)
	must(t, err)
	source := &memorySource{topics: data}
	names, err := source.Topics(t.Context())
	must(t, err)
	table, err := sql.DeclareTable(statements[0], names)
	if err != nil {
		return table, "", err
	}
	options := sql.Options{Source: source, Warn: func(text string) { warnings += text + "\n" }}
	if table, err = sql.InspectTable(t.Context(), statements[0], table, options); err != nil {
		return table, warnings, err
	}
	encoded, err := json.Marshal(table)
	must(t, err)
	must(t, json.Unmarshal(encoded, &stored))
	stored.Name = table.Name
	return stored, warnings, nil
}

// tableRows returns the sorted rows of a query and its warnings, and checks that a live query and a view agree.
func tableRows(t *testing.T, data topics, table sql.Table, text string, r *rand.Rand) (rows, warnings string) {
	t.Helper()
	tables := []sql.Table{table}
	once := setup{tables: tables, memory: 2000}.must(t, data, text)
	want := once.rows(t, false)
	live := setup{tables: tables, follow: true, history: len(data[table.Topic]), batch: 1 + r.IntN(7)}
	if got := live.must(t, data, text).rows(t, false); !slices.Equal(got, want) {
		t.Errorf("with --follow: %s\n%s", text, difference(got, want))
	}
	v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v WITH (partitions = 3) AS "+text)
	must(t, err)
	ofView := setup{tables: []sql.Table{v.table}}.must(t, topics{"v": v.materialize(t, data, r)}, "SELECT * FROM v")
	if got := ofView.rows(t, false); !slices.Equal(got, want) {
		t.Errorf("as a view: %s\n%s", text, difference(got, want))
	}
	lines := strings.Split(once.String(), "; ")
	slices.Sort(lines)
	return strings.Join(lines, "; "), strings.Join(once.warnings, "\n")
}

func withSchema(fields, payload string) string {
	return fmt.Sprintf(`{"schema":{"type":"struct","fields":[%s]},"payload":%s}`, fields, payload)
}

const idField = `{"field":"id","type":"int32"}`

func idKey(id int) string { return withSchema(idField, fmt.Sprintf(`{"id":%d}`, id)) }

// eventWithSchema returns the line of a change event whose rows have an id and more fields.
func eventWithSchema(id int, fields, op, after string) string {
	envelope := fmt.Sprintf(`{"field":"before",%[1]s},{"field":"after",%[1]s},{"field":"op","type":"string"}`,
		`"type":"struct","optional":true,"fields":[`+idField+","+fields+`]`)
	payload := fmt.Sprintf(`{"before":null,"after":%s,"op":%q}`, after, op)
	return idKey(id) + "|" + withSchema(envelope, payload)
}

func decimalField(name string, precision, scale int) string {
	return fmt.Sprintf(`{"field":%q,"type":"bytes","name":"org.apache.kafka.connect.data.Decimal",`+
		`"parameters":{"scale":"%d","connect.decimal.precision":"%d"}}`, name, scale, precision)
}

// event returns the line of a change event without a schema.
func event(id int, op, before, after string) string {
	return fmt.Sprintf(`{"id":%d}|{"before":%s,"after":%s,"source":{},"op":%q}`, id, before, after, op)
}

func streamed(id int, lsn, millis int64, after string) string {
	return fmt.Sprintf(`{"id":%d}|{"after":%s,"source":{"lsn":%d,"ts_ms":%d},"op":"u"}`, id, after, lsn, millis)
}

func TestTables(t *testing.T) {
	const (
		plain    = `CREATE TABLE t (id bigint PRIMARY KEY, n bigint)`
		debezium = ` WITH (format = 'debezium')`
		dayField = `{"field":"day","type":"int32","optional":true,"name":"io.debezium.time.Date"}`
	)
	for _, c := range []struct {
		name, create string
		lines        []string
		rows, warns  string
	}{
		{
			name:   "delete as JSON null",
			create: plain,
			lines:  []string{`{"id":1}|{"id":1,"n":1}`, `{"id":2}|{"id":2,"n":2}`, `{"id":2}|null`},
			rows:   `1 1`,
		},
		{
			name:   "delete with the key in an envelope",
			create: plain,
			lines:  []string{idKey(1) + `|{"id":1,"n":1}`, idKey(2) + `|{"id":2,"n":2}`, idKey(2) + `|NULL`},
			rows:   `1 1`,
		},
		{
			name:   "delete as __deleted",
			create: plain,
			lines: []string{
				`1|{"id":1,"n":1,"__deleted":"false"}`, `2|{"id":2,"n":2}`, `2|{"id":2,"n":0,"__deleted":"true"}`,
				`3|{"id":3}`, `3|{"id":3,"__deleted":true}`, `3|NULL`, `3|{"id":3,"n":3}`,
			},
			rows: `1 1; 3 3`,
		},
		{
			name:   "keys of the integer serializers and of StringConverter",
			create: plain,
			lines: []string{
				`1|{"n":1}`, `2|{"n":2}`, `3|{"n":3}`, `4|{"n":4}`,
				"\x00\x00\x00\x02|NULL", "\x00\x00\x00\x00\x00\x00\x00\x03|NULL", `Struct{id=4}|NULL`,
			},
			rows: `1 1`,
		},
		{
			name:   "text keys",
			create: `CREATE TABLE t (id text PRIMARY KEY, n bigint)`,
			lines:  []string{`1.50|{"n":1}`, `a|{"id":"a","n":2}`, `"a"|NULL`, `1.5|NULL`},
			rows:   `"1.50" 1`,
		},
		{
			name:   "broken records",
			create: plain,
			lines: []string{
				`1|{"id":1,"n":1}`, `1|{"id":1,"n":`, `1|text`, `1|{"id":1,"n":"x"}`, `1|{"error":5}`,
				`1|{"id":1,"n":2}`, `NULL|text`,
			},
			rows: `1 2`,
			warns: "partition 0, offset 1: the value is not an object (if each value is the column itself, create " +
				"the table with value_format = 'json', 'text' or 'binary' (big-endian)): the record was skipped 5 times",
		},
		{
			name:   "broken change events",
			create: plain + debezium,
			lines: []string{
				event(1, "c", "null", `{"id":1,"n":1}`), event(1, "u", "null", "null"),
				event(1, "x", "null", `{"id":1}`), `{"id":1}|{"id":1,"n":5}`, event(1, "u", "null", `{"id":1,"n":2}`),
			},
			rows:  `1 2`,
			warns: "no row in after: the record was skipped 3 times",
		},
		{
			name:   "types and key from schemas, and an added column",
			create: `CREATE TABLE t` + debezium,
			lines: []string{
				eventWithSchema(1, decimalField("total", 10, 2), "r", `{"id":1,"total":"BOI="}`),
				eventWithSchema(2, decimalField("total", 10, 2)+","+dayField, "c", `{"id":2,"total":"AQ==","day":1}`),
				eventWithSchema(3, decimalField("total", 10, 2)+","+dayField, "c", `{"id":3,"total":"AQ==","day":1}`),
				idKey(3) + "|NULL",
			},
			rows: `1 12.50 null; 2 0.01 "1970-01-02"`,
		},
		{
			name:   "a dropped and a retyped column",
			create: `CREATE TABLE t` + debezium,
			lines: []string{
				eventWithSchema(1, `{"field":"n","type":"int32"},`+dayField, "c", `{"id":1,"n":5,"day":1}`),
				eventWithSchema(2, `{"field":"n","type":"string"}`, "c", `{"id":2,"n":"x"}`),
			},
			rows: `1 "5"; 2 "x"`,
		},
		{
			name: "default encodings without schemas",
			create: `CREATE TABLE t (id int, d date, us timestamp, ms timestamp(3), c time, b bytea, s numeric(9,2), ` +
				`n numeric(9,2), j jsonb)` + debezium,
			lines: []string{event(1, "c", "null", `{"id":1,"d":19000,"us":1700000000000001,"ms":1700000000001,`+
				`"c":3600000000,"b":"AQI=","s":"12.50","n":0.1,"j":"{\"a\":1}"}`)},
			rows: `1 "2022-01-08" "2023-11-14T22:13:20.000001Z" "2023-11-14T22:13:20.001Z" "01:00:00" "\\x0102" ` +
				`12.50 0.10 {"a":1}`,
		},
		{
			name:   "unwrapped rows with the default encodings",
			create: `CREATE TABLE t (id int PRIMARY KEY, at timestamp)` + debezium,
			lines:  []string{`{"id":1}|{"id":1,"at":1700000000001000}`, `{"id":2}|{"id":2}`, `{"id":2}|null`},
			rows:   `1 "2023-11-14T22:13:20.001Z"`,
		},
		{
			// Flink failed on both: FLINK-18700 and FLINK-18705.
			name:   "a tombstone, and an update without before",
			create: plain + debezium,
			lines: []string{
				event(1, "r", "null", `{"id":1,"n":1}`), event(1, "u", "null", `{"id":1,"n":2}`),
				event(2, "c", "null", `{"id":2,"n":1}`), event(2, "d", `{"id":2,"n":0}`, "null"), `{"id":2}|NULL`,
				event(3, "c", "null", `{"id":3,"n":1}`), event(3, "d", "null", "null"),
			},
			rows: `1 2`,
		},
		{
			// RisingWave showed the placeholder (issue 21577), and Materialize had no answer to it (issue 3466).
			name:   "unchanged TOAST values",
			create: `CREATE TABLE t (id int, n int, s text, b bytea, j jsonb)` + debezium,
			lines: []string{
				event(1, "c", "null", `{"id":1,"n":1,"s":"long","b":"AQ==","j":"[1]"}`),
				event(1, "u", "null", `{"id":1,"n":2,"s":"__debezium_unavailable_value",`+
					`"b":"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==","j":"__debezium_unavailable_value"}`),
			},
			rows: `1 2 "long" "\\x01" [1]`,
		},
		{
			name:   "a source table without a key",
			create: plain + debezium,
			lines: []string{
				`NULL|{"op":"c","after":{"id":1,"n":1}}`,
				`NULL|{"op":"u","before":{"id":1,"n":1},"after":{"id":2,"n":1}}`,
				`NULL|{"op":"c","after":{"id":3,"n":1}}`, `NULL|{"op":"d","before":{"id":3,"n":1}}`, `NULL|NULL`,
			},
			rows: `2 1`,
		},
		{
			name:   "a repeated event does not take a row back",
			create: plain + debezium,
			lines: []string{
				streamed(1, 10, 1, `{"id":1,"n":1}`), streamed(1, 20, 2, `{"id":1,"n":2}`),
				streamed(1, 10, 1, `{"id":1,"n":1}`),
			},
			rows: `1 2`,
		},
		{
			name:   "positions start again after a restore",
			create: plain + debezium,
			lines:  []string{streamed(1, 900, 1, `{"id":1,"n":1}`), streamed(1, 20, 2, `{"id":1,"n":2}`)},
			rows:   `1 2`,
		},
		{
			name:   "a truncation of one of the tables in a topic",
			create: plain + debezium,
			lines: []string{
				`{"id":1}|{"op":"c","after":{"id":1},"source":{"table":"a"}}`,
				`{"id":2}|{"op":"c","after":{"id":2,"n":2},"source":{"table":"b"}}`,
				`NULL|{"op":"t","source":{"table":"a"}}`,
			},
			rows: `2 2`,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			data := topics{"t": keyedTopic(c.lines...)}
			table, _, err := createTable(t, data, c.create)
			must(t, err)
			rows, warnings := tableRows(t, data, table, `SELECT * FROM t`, rand.New(rand.NewPCG(1, 1)))
			if rows != c.rows || !strings.Contains(warnings, c.warns) || c.warns == "" && warnings != "" {
				t.Errorf("got %s\nwant %s\nwarnings: %s", rows, c.rows, warnings)
			}
		})
	}
}

func TestCreateTableChecksRecords(t *testing.T) {
	const debezium = ` WITH (format = 'debezium')`
	schemaless := event(1, "c", "null", `{"id":1,"total":"BOI=","at":1700000000000}`)
	padded := event(1, "c", "null", `{"id":1,"c":"a  "}`)
	keyless := strings.Replace(eventWithSchema(1, `{"field":"n","type":"int32"}`, "c", `{"id":1,"n":1}`), idKey(1),
		"NULL", 1)
	withField := func(schema string) string {
		return eventWithSchema(1, `{"field":"n","type":"int64",`+schema+`}`, "c", `{"id":1,"n":1}`)
	}
	for _, c := range []struct {
		create, line string
		fails, warns string
	}{
		{create: `t` + debezium, line: withField(`"optional":true,"default":0`)},
		{create: `t (id int, c text)` + debezium, line: padded, warns: "looks like a char(3)"},
		{create: `t (id int, c char(3))` + debezium, line: padded},
		{create: `t` + debezium, line: withField(`"name":"io.debezium.time.MicroDuration"`)},
		{create: `t` + debezium, fails: "has no rows"},
		{create: `t` + debezium, line: schemaless, fails: "have no schema; declare them"},
		{create: `t` + debezium, line: keyless, fails: "cannot infer the key"},
		{create: `t (PRIMARY KEY (id))` + debezium, line: keyless},
		{create: `t (PRIMARY KEY (id))`, line: keyless, fails: "add the option format = 'debezium'"},
		{create: `t (id int, total numeric(10,2))` + debezium, line: schemaless, fails: "decimal.handling.mode"},
		{create: `t (id int, at timestamp)` + debezium, line: schemaless, fails: "time.precision.mode"},
		{create: `t (id int, at timestamp(6))` + debezium, line: schemaless},
		{create: `t (id int, at bigint PRIMARY KEY)` + debezium, line: schemaless, fails: "which is (id)"},
		{create: `t (id int, totl text)` + debezium, line: schemaless, warns: "no record has the column totl"},
		{create: `t (id int PRIMARY KEY)`, line: schemaless, warns: "use the option format = 'debezium'"},
		{create: `t (id int, nme text)`, line: `1|{"id":1,"name":"a"}`, warns: "no record has the column nme"},
	} {
		data := topics{"t": nil}
		if c.line != "" {
			data["t"] = keyedTopic(c.line)
		}
		_, warnings, err := createTable(t, data, "CREATE TABLE "+c.create)
		wrongError := (err == nil) != (c.fails == "") || !strings.Contains(fmt.Sprint(err), c.fails)
		if wrongError || (warnings == "") != (c.warns == "") || !strings.Contains(warnings, c.warns) {
			t.Errorf("%s: got the error %v and the warnings %q", c.create, err, warnings)
		}
	}
}

func TestIntegerOfAnEarlierReleaseHasAnIntegerSum(t *testing.T) {
	data := topics{"t": keyedTopic(`1|{"id":1,"n":3000000001}`)}
	for _, key := range []string{"", " PRIMARY KEY"} {
		table, _, err := createTable(t, data, "CREATE TABLE t (id bigint"+key+", n bigint)")
		must(t, err)
		table.RecallIntegers("CREATE TABLE t (id bigint" + key + ", n int)")
		got := setup{tables: []sql.Table{table}}.must(t, data, "SELECT sum(id) / 2, sum(n) / 2 FROM t")
		if want := "0.5 1500000000"; got.String() != want {
			t.Errorf("with the key %q: got %s, want %s", key, got, want)
		}
	}
}

func TestAmbiguousValueFailsAQuery(t *testing.T) {
	const create = `CREATE TABLE t (id int PRIMARY KEY, total numeric(10,2)) WITH (format = 'debezium')`
	table, _, err := createTable(t, topics{"t": nil}, create)
	must(t, err)
	data := topics{"t": keyedTopic(event(1, "c", "null", `{"id":1,"total":"BOI="}`))}
	_, err = setup{tables: []sql.Table{table}}.run(t, data, `SELECT sum(total) FROM t`)
	if !strings.Contains(fmt.Sprint(err), "decimal.handling.mode") {
		t.Errorf("got %v", err)
	}
}

func TestViewKeepsItsColumnsAndLaterDigits(t *testing.T) {
	first := eventWithSchema(1, decimalField("total", 10, 2), "c", `{"id":1,"total":"BOI="}`)
	before := topics{"t": keyedTopic(first)}
	table, _, err := createTable(t, before, `CREATE TABLE t WITH (format = 'debezium')`)
	must(t, err)
	v, err := planView(t, before, []sql.Table{table}, `CREATE MATERIALIZED VIEW v AS SELECT * FROM t`)
	must(t, err)

	widened := decimalField("total", 12, 4) + `,{"field":"note","type":"string","optional":true}`
	after := topics{"t": keyedTopic(first, eventWithSchema(2, widened, "c", `{"id":2,"total":"AQ==","note":"x"}`))}
	records := v.materialize(t, after, rand.New(rand.NewPCG(1, 1)))
	got := setup{tables: []sql.Table{v.table}}.must(t, topics{"v": records}, `SELECT * FROM v ORDER BY id`)
	if got.String() != `1 12.50; 2 0.0001` {
		t.Errorf("the view has %s", got)
	}
	got = setup{tables: []sql.Table{table}}.must(t, after, `SELECT * FROM t ORDER BY id`)
	if got.String() != `1 12.5000 null; 2 0.0001 "x"` {
		t.Errorf("a new query has %s", got)
	}
}

// A repair deletes a row with the schema of its last record.
func TestDeletesDoNotBringBackOldColumns(t *testing.T) {
	const old = `{"field":"a","type":"int32","optional":true}`
	lines := []string{
		eventWithSchema(1, old+`,{"field":"b","type":"int32","optional":true}`, "c", `{"id":1,"a":2,"b":3}`),
	}
	for id := 2; id < 20; id++ {
		lines = append(lines, eventWithSchema(id, old, "d", "null"))
	}
	data := topics{"t": keyedTopic(lines...)}
	table, _, err := createTable(t, data, `CREATE TABLE t WITH (format = 'debezium')`)
	must(t, err)
	if got := (setup{tables: []sql.Table{table}}).must(t, data, `SELECT * FROM t`); got.String() != `1 2 3` {
		t.Errorf("the table has %s", got)
	}
}

func TestTableAfterAddingPartitions(t *testing.T) {
	records := keyedTopic(`1|{"n":1}`, `2|{"n":1}`, `3|{"n":1}`, `3|NULL`, `1|{"n":2}`, `2|NULL`, `3|{"n":2}`)
	for _, r := range records[4:] {
		r.Partition = 2
	}
	for _, order := range [][]*kgo.Record{records, slices.Concat(records[4:], records[:4])} {
		data := topics{"t": order}
		table, _, err := createTable(t, data, `CREATE TABLE t (id bigint PRIMARY KEY, n bigint)`)
		must(t, err)
		if rows, _ := tableRows(t, data, table, `SELECT * FROM t`, rand.New(rand.NewPCG(1, 1))); rows != `1 2; 3 2` {
			t.Errorf("got %s", rows)
		}
	}
}

func TestUnknownDefinitionIsRefused(t *testing.T) {
	for _, stored := range []string{
		`{"topic":"t","columns":[{"name":"id","type":"bigint"}],"format":"maxwell"}`,
		`{"topic":"t","columns":[{"name":"id","type":"bigint"}],"ttl":5}`,
	} {
		table := sql.Table{Name: "t"}
		must(t, json.Unmarshal([]byte(stored), &table))
		_, err := setup{tables: []sql.Table{table}}.run(t, topics{"t": nil}, `SELECT * FROM t`)
		if !strings.Contains(fmt.Sprint(err), "upgrade this client") {
			t.Errorf("%s: got %v", stored, err)
		}
	}

	const withDummy = `{"columns":[{"type":"change table"},{"type":"bigint"}],"format":"debezium"}`
	var table sql.Table
	must(t, json.Unmarshal([]byte(withDummy), &table))
	if len(table.Columns) != 1 || table.Unsupported != "" {
		t.Errorf("a definition with the dummy column is read as %+v", table)
	}
}

func TestProtobufTableNeedsDeclaredTypes(t *testing.T) {
	row := decode.NewObject("Value", nil)
	row.Fields = []decode.Field{
		{Name: "id", Schema: decode.NewSchema(value.TypeInteger(), "", nil)},
		{Name: "day", Schema: decode.NewSchema(value.TypeInteger(), "", nil)},
		{Name: "j", Schema: decode.NewSchema(value.TypeText(), "", nil)},
	}
	envelope := decode.NewObject("Envelope", nil)
	envelope.Fields = []decode.Field{{Name: "after", Schema: row}}
	codec := &decode.Codec{
		Format: decode.Protobuf,
		Decode: func(data []byte) ([]byte, *decode.Schema, error) { return data, envelope, nil },
	}
	const prefix = "\x00\x00\x00\x00\x01"
	data := topics{"t": keyedTopic(`{"id":1}|` + prefix + `{"op":"c","after":{"id":1,"day":1,"j":"[1]"}}`)}

	var table sql.Table
	var warnings string
	options := sql.Options{
		Source:   &memorySource{topics: data},
		Registry: func(decode.Lookup) (*decode.Codec, error) { return codec, nil },
		Tables:   func(context.Context, []string) ([]sql.Table, error) { return []sql.Table{table}, nil },
		Warn:     func(text string) { warnings += text },
		Memory:   1 << 20,
	}
	for columns, want := range map[string]string{"": `1 1 "[1]"`, "(id int, day date, j jsonb)": `1 "1970-01-02" [1]`} {
		warnings = ""
		statements, err := syntax.Parse("CREATE TABLE t " + columns + " WITH (format = 'debezium'); SELECT * FROM t")
		must(t, err)
		table, err = sql.DeclareTable(statements[0], []string{"t"})
		must(t, err)
		table, err = sql.InspectTable(t.Context(), statements[0], table, options)
		must(t, err)
		q, err := sql.Prepare(t.Context(), statements[1], options)
		must(t, err)
		var got result
		must(t, q.Run(t.Context(), &got))
		q.Close()
		if got.String() != want || strings.Contains(warnings, "declare the columns") != (columns == "") {
			t.Errorf("with the columns %q: got %s and the warnings %q", columns, &got, warnings)
		}
		if !strings.Contains(warnings, "optional.for.nullables=true") {
			t.Errorf("with the columns %q: no warning about NULL in %q", columns, warnings)
		}
	}
}
