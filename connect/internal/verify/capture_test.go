package verify

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/verify/verifytest"
	"ottla.dev/ottla/internal/data/change"
)

// A source is a table and its topic, whose records are written as text: an operation, the key, and the JSON of the
// row. Further words are a partition such as @1, a log position such as #7, and headers.
type source struct {
	*testing.T
	log  verifytest.Log
	time int64
}

func (s *source) json(text string) any {
	value, err := convert.ParseJSON([]byte(strings.ReplaceAll(text, "TOAST", change.DefaultPlaceholder)))
	if err != nil {
		s.Fatal(text, err)
	}
	return value
}

func (s *source) record(text string) connect.Record {
	words := strings.Fields(text)
	s.time++
	r := connect.Record{Topic: "t", Timestamp: time.UnixMilli(s.time)}
	position := "0"
	for _, word := range words[3:] {
		name, value, _ := strings.Cut(word, "=")
		switch {
		case word[0] == '@':
			r.Partition = int32(word[1] - '0')
		case word[0] == '#':
			position = word[1:]
		case name == change.OldValuesHeader:
			r.Headers = append(r.Headers, connect.Header{
				Name:  name,
				Value: base64.StdEncoding.EncodeToString([]byte(value)),
			})
		default:
			r.Headers = append(r.Headers, connect.Header{Name: name, Value: value})
		}
	}
	if words[1] != "-" {
		r.Key = s.json(`{"id":` + words[1] + `}`)
	}
	switch words[0] {
	case "tombstone":
	case "row":
		r.Value = s.json(words[2])
	default:
		connector := "postgresql"
		if strings.HasSuffix(words[0], "!") {
			connector = "mongodb"
		}
		r.Value = s.json(fmt.Sprintf(`{"op":"%.1s","before":null,"after":%s,"ts_ms":%d,`+
			`"source":{"connector":%q,"name":"shop","table":"t","lsn":%s}}`, words[0],
			words[2],
			s.time,
			connector,
			position))
	}
	return r
}

func (s *source) write(lines ...string) {
	for _, line := range lines {
		s.log.Append(s.record(line))
	}
}

// verify compares the topic with rows. The lines in during are written after the read.
func (s *source) verify(repair bool, rows, during []string) []connect.Comparison {
	v := s.log.Verification()
	v.Repair = repair
	v.Tables = []string{"public.t"}
	v.ReadTables = func(ctx context.Context, reads []connect.TableRead) []error {
		return []error{v.ReadTable(ctx, reads[0])}
	}
	v.ReadTable = func(_ context.Context, read connect.TableRead) error {
		err := read.Start("t", 0)
		for _, row := range rows {
			r := &connect.SinkRecord{Record: s.record(row)}
			r.Origin.Topic = r.Topic
			write, rowErr := read.Each(r)
			err = errors.Join(err, rowErr)
			if write {
				s.write(row)
			}
		}
		if read.RemoveGone {
			s.write("tombstone 9 -")
		}
		s.write(during...)
		return err
	}
	env := connecttest.Env(s, connect.ConfigDef{{Name: "*"}}, map[string]string{
		"topic.prefix": "shop", "transforms.u.add.fields": "lsn", "transforms.u.add.fields.prefix": "x_",
		"transforms.v.add.fields": "op",
	})
	results, err := Capture(s.Context(), env, v)
	if err != nil {
		s.Fatal(err)
	}
	return results
}

func lines(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ';' })
}

func TestCapture(t *testing.T) {
	const announced = change.OldValuesHeader +
		`={"schema":{"type":"struct","fields":[{"field":"n","type":"int32","optional":true}]},"payload":{"n":5}}`
	for name, c := range map[string]struct{ topic, table, during, want string }{
		"equal": {
			topic: `r 1 {"v":1}; c 2 {"v":2}; u 1 {"v":3}; c 3 {"v":4}; d 3 null; tombstone 3 -`,
			table: `r 1 {"v":3}; r 2 {"v":2}`,
			want:  "2 equal",
		},
		"each kind of difference": {
			topic: `r 1 {"v":1,"w":1}; r 2 {"v":2,"w":2}; r 3 {"v":null,"w":3}; r 9 {"v":9,"w":9}`,
			table: `r 1 {"v":1,"w":1}; r 2 {"v":2,"w":0}; r 3 {"v":"","w":3}; r 4 {"v":4,"w":4}`,
			want:  "1 equal, different id=2 [w], different id=3 [v], extra id=9, missing id=4",
		},
		"swapped rows": {
			topic: `r 1 {"v":1}; r 2 {"v":2}`,
			table: `r 1 {"v":2}; r 2 {"v":1}`,
			want:  "0 equal, different id=1 [v], different id=2 [v]",
		},
		"an empty table": {topic: `r 1 {"v":1}`, want: "0 equal, extra id=1"},
		"changes during the read": {
			topic:  `r 1 {"v":1}; r 2 {"v":1}; r 3 {"v":1}; r 4 {"v":1}; r 6 {"v":1}`,
			table:  `r 1 {"v":1}; r 2 {"v":2}; r 3 {"v":1}; r 5 {"v":1}; r 6 {"v":0}`,
			during: `u 1 {"v":2}; u 2 {"v":2}; u 2 {"v":3}; d 3 null; u 4 {"v":2}; c 5 {"v":1}`,
			want:   "4 equal, different id=6 [v], 1 changing",
		},
		"a truncation": {
			topic: `r 1 {"v":1}; r 2 {"v":1} @1; t - null; c 3 {"v":1} @1`,
			table: `r 3 {"v":1}`,
			want:  "1 equal",
		},
		"a truncation in each partition": {
			topic: `r 1 {"v":1}; r 2 {"v":1} @1; t - null __ottla.partitions=2; c 3 {"v":1}; t - null @1 __ottla.partitions=2`,
			table: `r 3 {"v":1}`,
			want:  "1 equal",
		},
		"a truncation during the read": {topic: `r 1 {"v":1}`, during: `t - null`, want: "0 equal, 1 changing"},
		"a key in two partitions": {
			topic: `r 2 {"v":0}; r 1 {"v":1,"big":"a"} @1; u 1 {"v":2,"big":"TOAST"}`,
			table: `r 1 {"v":2,"big":"a"}; r 2 {"v":0,"big":null}`,
			want:  "2 equal",
		},
		"a key that returns to its partition": {
			topic: `r 1 {"v":1,"big":"a"}; u 1 {"v":2,"big":"b"} @1; u 1 {"v":3,"big":"TOAST"}`,
			table: `r 1 {"v":3,"big":"b"}`,
			want:  "1 equal",
		},
		"unchanged large values": {
			topic: `r 1 {"v":1,"big":"a"}; u 1 {"v":2,"big":"TOAST"}; u 1 {"v":3,"big":"b"}; u 1 {"v":4,"big":"TOAST"};
				u 2 {"v":1,"big":"TOAST"}; c 3 {"v":1,"big":"TOAST"}`,
			table: `r 1 {"v":4,"big":"b"}; r 2 {"v":1,"big":"lost"}; r 3 {"v":1,"big":"TOAST"}`,
			want:  "2 equal, different id=2 [big]",
		},
		"a large value whose key changes twice": {
			topic: `c 9 {"big":"x"} @1; r 1 {"big":"a"}; d 1 null #7 __debezium.newkey; c 2 {"big":"TOAST"} @1 #7 __debezium.oldkey;
				c 1 {"big":"b"}; d 2 null @1 #8 __debezium.newkey; c 3 {"big":"TOAST"} #8 __debezium.oldkey`,
			table: `r 1 {"big":"b"}; r 3 {"big":"a"}; r 9 {"big":"x"}`,
			want:  "3 equal",
		},
		"an added column": {
			topic: `r 1 {"v":1}; r 2 {"v":1}; c 3 {"v":1,"n":6} ` + announced,
			table: `r 1 {"v":1,"n":5}; r 2 {"v":1,"n":null}; r 3 {"v":1,"n":6}`,
			want:  "2 equal, different id=2 [n]",
		},
		"a column without an event": {
			topic: `r 1 {"v":1}; r 2 {"v":1}`,
			table: `r 1 {"v":1,"n":null}; r 2 {"v":1,"n":7}`,
			want:  "1 equal, different id=2 [n]",
		},
		"a dropped column": {topic: `r 1 {"v":1,"old":2}`, table: `r 1 {"v":1}`, want: "1 equal"},
		"a column that is dropped during the read": {
			topic:  `r 1 {"v":1,"old":2}`,
			table:  `r 1 {"v":1,"old":2}`,
			during: `c 2 {"v":1}`,
			want:   "1 equal, 1 changing",
		},
		"a column that returns": {
			topic: `r 1 {"v":1,"n":2}; c 2 {"v":1}; c 3 {"v":1,"n":3}`,
			table: `r 1 {"v":1,"n":null}; r 2 {"v":1,"n":null}; r 3 {"v":1,"n":3}`,
			want:  "3 equal",
		},
		"a column that is added during the read": {
			table: `r 1 {"v":1}; r 2 {"v":1,"n":1}`,
			want:  "0 equal, limit: its rows do not all have the same columns; if it was altered, run the comparison again",
		},
		"unwrapped rows": {
			topic: `row 1 {"v":1,"__op":"c","x_lsn":1}; row 2 {"v":1,"__op":"c","x_lsn":2}; row 2 {"v":1,"__deleted":"true"};
				row 3 {"v":1,"__op":"c","x_lsn":3}`,
			table: `row 1 {"v":1,"__op":"r","x_lsn":9}; row 3 {"v":2,"__op":"r","x_lsn":9}`,
			want:  "1 equal, different id=3 [v]",
		},
		"a column with two underscores": {
			topic: `row 1 {"__v":1,"__op":"c"}`,
			table: `row 1 {"__v":2,"__op":"r"}`,
			want:  "0 equal, different id=1 [__v]",
		},
		"documents": {
			topic: `r! 1 "{a}"; r! 2 "{a}"; r! 3 "{a}"; u! 3 null`,
			table: `r! 1 "{a}"; r! 2 "{b}"; r! 3 "{c}"`,
			want: "1 equal, different id=2 [value], limit: the topic does not show all values of 1 row: their last " +
				"records are partial updates, or precede a column",
		},
		"a record without a key": {
			topic: `c - {"v":1}; tombstone - -`,
			want:  "0 equal, limit: 1 record of topic t could not be read as a change of a row with a key",
		},
		"a table without a key": {table: `r - {"v":1}`, want: "0 equal, limit: its records have no key"},
	} {
		t.Run(name, func(t *testing.T) {
			s := &source{T: t}
			s.write(lines(c.topic)...)
			if got := verifytest.Describe(s.verify(false, lines(c.table), lines(c.during))); got != c.want {
				t.Errorf(" got %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestRepairWritesOnlyTheRowsThatDiffer(t *testing.T) {
	s := &source{T: t}
	var table []string
	for id := 10; id < 3*1024; id++ {
		table = append(table, fmt.Sprintf(`r %d {"v":1}`, id))
	}
	s.write(table[1:]...)
	s.write(`u 20 {"v":2}`, `c 9 {"v":1}`)
	if result := s.verify(true, table, nil)[0]; !result.Repaired || len(result.Keys) != 3 {
		t.Errorf("got %+v", result)
	}
	if got, want := verifytest.Describe(s.verify(false, table, nil)), fmt.Sprint(len(table), " equal"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	const rewritten = 3
	partitions, _ := s.log.Verification().Partitions(t.Context(), "t")
	if got, want := partitions[0].End, int64(len(table)+1+rewritten); got != want {
		t.Errorf("the topic has %d records, want %d", got, want)
	}
}

func TestManyDifferencesAreCountedButNotListed(t *testing.T) {
	s := &source{T: t}
	for id := range 3 * maxListed {
		s.write(fmt.Sprintf(`r %d {"v":1}`, id))
	}
	if result := s.verify(false, nil, nil)[0]; result.Extra != 3*maxListed || len(result.Keys) != maxListed {
		t.Errorf("got %d extra keys, of which %d are listed", result.Extra, len(result.Keys))
	}
}

func TestWidenedValuesAreEqual(t *testing.T) {
	debezium := func(name string) *connect.Schema { return &connect.Schema{Name: "io.debezium." + name} }
	decimal := func(text string) connect.Decimal {
		d, _ := connect.ParseDecimal(text)
		return d
	}
	variable := debezium("data.VariableScaleDecimal")
	variable.Fields = []connect.Field{{Name: "scale"}, {Name: "value"}}
	groups := [][]Field{
		{{Value: int16(100)}, {Value: int64(100)}, {Value: decimal("100.00")}, {Value: float32(100)}},
		{
			{Value: decimal("1.50")},
			{Value: 1.5},
			{Value: &connect.Struct{Schema: variable, Values: []any{int32(1), []byte{15}}}},
		},
		{
			{Schema: debezium("time.Date"), Value: int32(1)},
			{Schema: debezium("time.Timestamp"), Value: int64(86_400_000)},
			{Schema: debezium("time.MicroTimestamp"), Value: int64(86_400_000_000)},
			{Value: time.Unix(86_400, 0)},
		},
		{{Schema: debezium("time.MicroTimestamp"), Value: int64(86_400_000_001)}},
		{
			{Schema: debezium("time.ZonedTimestamp"), Value: "2024-02-29T01:02:30.500000Z"},
			{Schema: debezium("time.ZonedTimestamp"), Value: "2024-02-29T01:02:30.5Z"},
		},
		{{Value: []any{"a", "b"}}},
		{{Value: []any{"ab"}}},
		{{Value: []any{"ab", nil}}},
		{
			{Value: connect.Map{{Key: "a", Value: nil}, {Key: "b", Value: "1"}}},
			{Value: connect.Map{{Key: "b", Value: "1"}, {Key: "a", Value: nil}}},
		},
		{{Value: connect.Map{{Key: "b", Value: "1"}}}},
	}
	seen := map[string]int{}
	for i, group := range groups {
		for _, f := range group {
			seen[string(appendCanonical(nil, f.Schema, f.Value))] = i
		}
		if len(seen) != i+1 {
			t.Fatalf("after group %d, the forms are %v", i, seen)
		}
	}
}

func TestCodecKeepsRows(t *testing.T) {
	nested := &connect.Schema{
		Type:   connect.TypeStruct,
		Fields: []connect.Field{{Name: "a", Schema: connect.DateSchema()}},
	}
	negative, _ := connect.ParseDecimal("-1.50")
	row := Row{{Name: "unknown", Unknown: true}}
	for i, value := range []any{
		nil, int8(-1), int16(2), int32(3), int64(math.MinInt64), float32(-0.1), math.Inf(-1), true, false, "",
		[]byte{},
		negative,
		[]any{nil, "a"},
		connect.Map{{Key: int32(1), Value: nil}},
		&connect.Struct{Schema: nested, Values: []any{time.Unix(-1, 5).UTC()}},
	} {
		row = append(row, Field{Name: fmt.Sprint(i), Schema: nested, Value: value})
	}
	var c codec
	d := decoder{&c, c.appendRow(nil, row)}
	if got := d.row(); !reflect.DeepEqual(got, row) || len(d.data) > 0 {
		t.Errorf(" got %v\nwant %v", got, row)
	}
}
