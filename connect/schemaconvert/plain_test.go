package schemaconvert

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
)

func TestAGoStructSurvivesEachFormat(t *testing.T) {
	type address struct{ City string }
	type base struct {
		ID uint64 `json:"id"`
	}
	type customer struct {
		base
		Age     uint8
		Rank    int8
		Score   float32
		Note    *string `json:"note"`
		Joined  time.Time
		Photo   []byte
		Home    address
		Work    *address
		Former  []address
		Visits  map[int]int
		Tags    map[string]string
		Options struct{ Mail bool }
		Limits  struct{ Daily int }
	}
	in := customer{
		base: base{1 << 62}, Age: 255, Rank: -1, Score: 0.1, Joined: time.UnixMilli(1500).UTC(), Photo: []byte{1},
		Home: address{"Oslo"}, Former: []address{{"Rome"}}, Visits: map[int]int{1: 2},
		Tags: map[string]string{"a": "b"},
	}
	want, _ := json.Marshal(in)
	schema, err := connect.SchemaFor[customer]()
	if err != nil {
		t.Fatal(err)
	}
	value, err := new(connect.Normalizer).Value(schema, in)
	if err != nil {
		t.Fatal(err)
	}
	r := start(t)
	for topic, plugin := range map[string]connect.Plugin[connect.Converter]{
		"avro": Avro(), "protobuf": Protobuf(), "json": JSONSchema(),
	} {
		c := r.converter(plugin, "optional.for.nullables=true")
		_, decoded, err := c.Decode(t.Context(), connect.Target{}, r.encode(c, topic, value.(*connect.Struct)))
		if got, _ := json.Marshal(decoded); err != nil || string(got) != string(want) {
			t.Errorf("%s: error %v\n got %s\nwant %s", topic, err, got, want)
		}

		// An int64 is not a plain value, so the converter has to check it.
		large := record("Large", "n", of(connect.TypeInt32), int64(1<<31))
		_, err = c.Encode(t.Context(), connect.Target{Topic: topic + "-large"}, large.Schema, large)
		if err == nil || !strings.Contains(err.Error(), "field n: the number is out of range for INT32") {
			t.Errorf("%s: an int64 that overflows its field gives the error %v", topic, err)
		}
	}
}
