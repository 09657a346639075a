package verify

import (
	"bytes"
	"testing"

	"ottla.dev/ottla/connect"
)

func TestMySQLsJSONIsEqualInSnapshotAndStream(t *testing.T) {
	jsonSchema := &connect.Schema{Type: connect.TypeString, Name: "io.debezium.data.Json"}
	for _, c := range []struct {
		snapshot, stream string
		schema           *connect.Schema
		equal            bool
	}{
		{`{"a": [1, 2.5]}`, `{"a":[1,2.5]}`, jsonSchema, true},
		{`{"a": [1, 2.5]}`, `{"a":[1,2.5]}`, nil, true},
		{`[1e20, 123456789.123]`, `[100000000000000000000,123456789.1229999959468841552734375]`, jsonSchema, true},
		{`["2024-01-02 03:04:05.120000", "03:04:00.000000"]`, `["2024-01-02 03:04:05.12","03:04:00"]`, nil, true},
		{`"base64:type15:AP8="`, `"AP8="`, jsonSchema, true},
		{`{"a": 1}`, `{"a":1}`, &connect.Schema{Type: connect.TypeString}, false},
		{`{"a": "x y"}`, `{"a":"xy"}`, jsonSchema, false},
		{`[1, 2]`, `[12]`, jsonSchema, false},
		{`["1.50", null]`, `["1.5",null]`, jsonSchema, false},
		{`[18446744073709551615]`, `[18446744073709551614]`, jsonSchema, false},
	} {
		mysql := &capture{isMySQL: true}
		digest := func(text string) []byte {
			encoded, _ := mysql.digestOf(Row{{Name: "j", Schema: c.schema, Value: text}}).append(nil, 0)
			return encoded
		}
		if bytes.Equal(digest(c.snapshot), digest(c.stream)) != c.equal {
			t.Errorf("%s and %s: want equal to be %t", c.snapshot, c.stream, c.equal)
		}
	}
}
