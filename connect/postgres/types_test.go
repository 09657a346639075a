package postgres

import (
	"encoding/binary"
	"fmt"
	"maps"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
)

// settingsWith returns valid settings with additional properties, given as names and values.
func settingsWith(tb testing.TB, pairs ...string) *settings {
	config := map[string]string{
		"database.hostname": "db", "database.user": "app", "database.dbname": "shop", "topic.prefix": "p",
	}
	for i := 0; i < len(pairs); i += 2 {
		maps.Copy(config, map[string]string{pairs[i]: pairs[i+1]})
	}
	s, problems := newSettings(connecttest.Env(tb, properties(), config).Config)
	if problems != nil {
		tb.Fatal(problems)
	}
	return s
}

func typeNamed(name string) *dataType {
	if name[0] == '_' {
		return &dataType{name: name, builtin: true, element: typeNamed(name[1:])}
	}
	return &dataType{name: name, builtin: name != "hstore" && name != "geometry" && name != "vector"}
}

const numeric12x2 = 12<<16 | 2 + 4

// Except where noted, the values are those that Debezium 3.7.1 wrote.
func TestValues(t *testing.T) {
	const (
		decimals = "decimal.handling.mode"
		times    = "time.precision.mode"
	)
	for _, c := range []struct {
		typ        string
		typmod     int
		text, want string
		mode       []string
	}{
		{"int8", -1, "9223372036854775807", `9223372036854775807`, nil},
		{"float8", -1, "1e+21", `1.0E21`, nil},
		{"float4", -1, "NaN", `"NaN"`, nil},
		{"numeric", numeric12x2, "12345.67", `"EtaH"`, nil},
		{"numeric", 30<<16 + 4, "123456789012345678901234567890", `"AY7pD/bDc+DuTj8K0g=="`, nil},
		{"numeric", -1, "1.2500", `{"scale":2,"value":"fQ=="}`, nil},
		// The next three values are Ottla's own.
		{"numeric", -1, "1.20", `{"scale":2,"value":"eA=="}`, []string{verbatimProperty, "true"}},
		{"varbit", -1, "0010", `"0010"`, []string{verbatimProperty, "true"}},
		{"timetz", -1, "01:00:00.5+02", `"01:00:00.5+02:00"`, []string{verbatimProperty, "true"}},
		{"numeric", -1, "0.000", `{"scale":0,"value":"AA=="}`, nil},
		{"numeric", -1, "100", `{"scale":0,"value":"ZA=="}`, nil},
		{"numeric", -1, "Infinity", `"POSITIVE_INFINITY"`, []string{decimals, "string"}},
		{"money", -1, "-$1,234,567.89", `"+KQy6w=="`, nil},
		{"money", -1, "1.234,56 €", `"1234.56"`, []string{decimals, "string"}}, // not observed
		{"bytea", -1, `\x00ff`, `"AP8="`, nil},
		{"bit", 10, "1000000011", `"AwI="`, nil},
		{"bit", 10, "0000000000", `""`, nil},
		{
			"hstore", -1, `"a"=>"1", "b"=>"2", "zz"=>NULL, "q\"x"=>"y"`,
			`"{\"zz\":null,\"a\":\"1\",\"b\":\"2\",\"q\\\"x\":\"y\"}"`, nil,
		},
		{
			"lseg",
			-1,
			"[(0,0),(1,2)]",
			`{"wkb":"AQIAAAACAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAPA/AAAAAAAAAEA=","srid":null,"extensions":{"type":"lseg"}}`,
			nil,
		},
		// not observed
		{
			"geometry", -1, "0107000020E610000000000000",
			`{"wkb":"AQcAACDmEAAAAAAAAA==","srid":4326,"extensions":null}`, nil,
		},
		{"vector", -1, "[1,2.5]", `[1.0,2.5]`, nil}, // not observed
		{"date", -1, "0044-03-15 BC", `-735160`, nil},
		{"date", -1, "-infinity", `-2147472691`, nil},
		{"date", -1, "infinity", `"+5877611-06-21Z"`, []string{times, "isostring"}},
		{"time", 3, "12:14:15.12", `44055120`, nil},
		{"time", -1, "24:00:00", `86400000000`, nil},
		{"timetz", -1, "01:00:00+01:30", `"23:30:00Z"`, nil},
		{"timestamp", 0, "infinity", `9223372036825200000`, nil},
		{"timestamp", -1, "1969-12-31 23:59:59.999999", `-1`, []string{times, "connect"}},
		{"timestamp", -1, "2024-02-29 12:14:15.123456", `1709208855123456`, nil},
		{"timestamptz", -1, "2024-02-29 11:14:15.12+00", `"2024-02-29T11:14:15.120000Z"`, nil},
		{"timestamptz", 0, "20000-01-01 00:00:00+00", `"+20000-01-01T00:00:00Z"`, nil},
		{"timestamptz", -1, "0044-03-15 12:00:00+00 BC", `"-0043-03-15T12:00:00.000000Z"`, nil},
		{
			"interval", -1, "1 year 2 mons 3 days 04:05:06.789", `37091106789000`,
			[]string{"interval.handling.mode", "numeric"},
		},
		{
			"interval", -1, "-1 mons -2 days -00:00:01.5", `"P0Y-1M-2DT0H0M-1.5S"`,
			[]string{"interval.handling.mode", "string"},
		},
		{"_text", -1, `{a,"b c","q\"\\","NULL",NULL,""}`, `["a","b c","q\"\\","NULL",null,""]`, nil},
		{
			"pg_lsn", -1, "0/10", `"302f3130"`,
			[]string{"include.unknown.datatypes", "true", "binary.handling.mode", "hex"},
		},
	} {
		codec := settingsWith(t, c.mode...).types.codec(typeNamed(c.typ), c.typmod)
		value, err := codec.decode([]byte(c.text))
		if err != nil {
			t.Errorf("%s %s: %v", c.typ, c.text, err)
		} else if got := must(convert.AppendJSON(nil, codec.schema.AsOptional(), value)); string(got) != c.want {
			t.Errorf("%s %s: got %s, want %s", c.typ, c.text, got, c.want)
		}
		for end := range len(c.text) { // damaged text may fail, but must not panic
			_, _ = codec.decode([]byte(c.text[:end]))
		}
	}
}

func TestArrayWithAnotherLowerBoundIsInexact(t *testing.T) {
	codec := settingsWith(t).types.codec(typeNamed("_int4"), -1)
	value, err := codec.decode([]byte("[0:1]={7,8}"))
	if got := fmt.Sprint(value, " ", err); !strings.HasPrefix(got, "[7 8] an array does not start at index 1") {
		t.Errorf("got %s", got)
	}
}

func TestDefaults(t *testing.T) {
	m := settingsWith(t).types
	for _, c := range []struct {
		typ, expression string
		want            any
	}{
		{"int4", "nextval('t_id_seq'::regclass)", int32(0)},
		{"int4", "'-5'::integer", int32(-5)},
		{"int4", "(1 + 2)", nil},
		{"text", "'it''s'::text", "it's"},
		{"varchar", "NULL::character varying", nil},
		{"uuid", "gen_random_uuid()", "00000000-0000-0000-0000-000000000000"},
		{"timestamptz", "CURRENT_TIMESTAMP", "1970-01-01T00:00:00.000000Z"},
		{"interval", "'01:00:00'::interval", int64(3600000000)},
		{"interval", "'1 mon'::interval", int64(secondsPerMonth * 1e6)},
		{"numeric", "2.5", nil},
		{"bytea", `'\x01'::bytea`, nil},
	} {
		got, _ := m.column(attribute{typmod: -1, expression: c.expression}, typeNamed(c.typ), false)
		if got.Schema.Default != c.want {
			t.Errorf("%s DEFAULT %s: got %#v, want %#v", c.typ, c.expression, got.Schema.Default, c.want)
		}
	}
}

func TestNoComputedDefaultReplacesNull(t *testing.T) {
	s := settingsWith(t)
	for _, c := range []struct {
		typ, expression string
		want            any
	}{
		{"int4", "nextval('t_id_seq'::regclass)", nil},
		{"timestamptz", "CURRENT_TIMESTAMP", nil},
		{"text", "CURRENT_USER", nil},
		{"text", "('a'::text || (random())::text)", nil},
		{"int4", "7", int32(7)},
		{"int4", "'-5'::integer", int32(-5)},
		{"bool", "true", true},
		{"varchar", "'f(x)'::character varying(5)", "f(x)"},
		{"timestamp", "'1970-01-01 00:00:01'::timestamp without time zone", int64(1e6)},
	} {
		a := attribute{name: "nullable", typmod: -1, expression: c.expression}
		nullable, _ := s.types.column(a, typeNamed(c.typ), false)
		a.name = "required"
		a.notNull = true
		required, _ := s.types.column(a, typeNamed(c.typ), false)
		table := must(s.NewTable(cdc.TableID{}, []cdc.Column{nullable, required}, []string{"nullable"}, nil))
		if got := table.Value.Fields[0].Schema.Default; got != c.want {
			t.Errorf("%s DEFAULT %s: got %#v, want %#v", c.typ, c.expression, got, c.want)
		}
		marked := table.Value.Fields[0].Schema.Parameter(cdc.ComputedDefaultParameter) != ""
		if marked != (c.want == nil) {
			t.Errorf("%s DEFAULT %s: marked as computed is %t", c.typ, c.expression, marked)
		}
		if table.Value.Fields[1].Schema.Default == nil || table.Key.Fields[0].Schema.Default == nil {
			t.Errorf("%s DEFAULT %s: a required field or the key has lost its default", c.typ, c.expression)
		}
	}
}

func TestTruncatedTuple(t *testing.T) {
	data := append(binary.BigEndian.AppendUint32([]byte{0, 3, 'n', 'u', 't'}, 2), "ab"...)
	for end := range len(data) + 1 {
		var row tuple
		r := reader{data: data[:end]}
		r.tuple(&row, 3)
		if (r.check() == nil) != (end == len(data)) {
			t.Errorf("%d bytes: the error is %v", end, r.check())
		}
	}
}
