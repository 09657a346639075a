package payload

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/decode"
)

func TestDecode(t *testing.T) {
	const date = `{"schema":{"type":"int32","name":"io.debezium.time.Date"},"payload":1}`
	d := Decoder{Registry: func(lookup decode.Lookup) (*decode.Codec, error) {
		if lookup.ID.Number != 7 {
			return nil, errors.New("not found")
		}
		return &decode.Codec{Native: func([]byte) ([]byte, error) { return []byte(`{"id":1}`), nil }}, nil
	}}
	for _, c := range []struct {
		data       string
		ask, found Format
		text       string
		fails      bool
	}{
		{`{"a": 1}`, Auto, JSON, `{"a": 1}`, false},
		{"grüß\n", Auto, Text, "grüß\n", false},
		{"\xff\x00", Auto, Hex, "ff00", false},
		{`{"a": 1}`, Decoded, JSON, `{"a": 1}`, false},
		{date, Decoded, Decoded, `"1970-01-02"`, false},
		{"\x00\x00\x00\x00\x08\x02", Decoded, Hex, "000000000802", true},
		{"{}", Hex, Hex, "7b7d", false},
		{"{", JSON, Text, "{", true},
		{"\x00\x00\x00\x00\x07\x02", Auto, Registry, `{"id":1}`, false},
		{"\x00\x00\x00\x00\x08\x02", Auto, Hex, "000000000802", true},
		{
			"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x12\x02hi\x1a\x02\x08\x01",
			Protobuf,
			Protobuf,
			`{"1":18446744073709551615,"2":"hi","3":{"1":1}}`,
			false,
		},
		{"\x08", Protobuf, Hex, "08", true},
	} {
		p := d.Decode(&kgo.Record{Value: []byte(c.data)}, decode.ValuePart, c.ask)
		if p.Format != c.found || p.Text != c.text || (p.Err != nil) != c.fails {
			t.Errorf("%q as %q: got %s %q, %v", c.data, c.ask, p.Format, p.Text, p.Err)
		}
	}
}

func TestFilter(t *testing.T) {
	m := new(Decoder).Message(&kgo.Record{
		Value:   []byte(`{"id":9007199254740993,"a b":{"c.d":["x \"y\""]},"city":"Berlin","total":10.50}`),
		Headers: []kgo.RecordHeader{{Key: "source", Value: []byte("web")}},
	}, Auto)
	for text, want := range map[string]bool{
		"berlin WEB":                true,
		"berlin paris":              false,
		`"city":"Berlin"`:           true,
		"key=null":                  true,
		"header.source=web":         true,
		"header.source!=web":        false,
		"value.id=9007199254740993": true, "value.id=9007199254740992": false, "value.id > 9007199254740992": true,
		"value.total=10.5":                 true,
		"value.total<9":                    false,
		"value.total<=10.5":                true,
		"value.city~ERL":                   true,
		"value.city=berlin":                false,
		"value.city>5":                     false,
		"value.none=1":                     false,
		"value.none!=1":                    true,
		Equals("value.a b.c.d.0", `x "y"`): true,
		"value.id<1e999999999":             false,
	} {
		if f, err := ParseFilter(text); err != nil || f.Match(m) != want {
			t.Errorf("%s: want %v (error: %v)", text, want, err)
		}
	}
}
