package streams_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/streams"
)

type everything struct {
	S      string `json:"s"`
	I      int64  `json:"i,omitempty"`
	Small  int8
	U      uint16
	F      float64
	F32    float32
	B      bool
	Key    string `json:"k"`
	Hidden int    `json:"-"`
	Nested struct {
		X int
		Y []string
	}
	P      *int
	M      map[string]int
	Any    any
	At     time.Time
	Addr   netip.Addr
	Number json.Number
	Raw    json.RawMessage
	Data   []byte
}

type quoted struct {
	I int `json:"i,string"`
	everything
}

type similar struct {
	A int `json:"s"`
	B int `json:"S"`
}

func sameAsStandard[T any](t *testing.T, serde streams.Serde[T], data []byte) {
	var got, want T
	gotErr := serde.Decode(data, &got)
	wantErr := json.Unmarshal(data, &want)
	if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) || !reflect.DeepEqual(got, want) {
		t.Fatalf("%q:\n got %+v, %v\nwant %+v, %v", data, got, gotErr, want, wantErr)
	}
}

func FuzzJSONIsEncodingJSON(f *testing.F) {
	values := []string{
		`"a"`, `"é"`, "\"\xff\"", `"\u00e9\n"`, `"\x"`, "\"\t\"", `"a`, `"2026-11-01T10:00:00Z"`, `"10.0.0.1"`,
		`"YQ=="`, `"1"`,
		`1`, `-0`, `01`, `-`, `1.`, `1.5`, `1e2`, `1e`, `128`, `1e999`, `9223372036854775808`, `+1`, `true`, `false`,
		`tru`, `null`, `nul`, `nullx`,
		`{}`, `{"x":1,"y":["a"]}`, `{"X":1,}`, `{"a":1} `, `[]`, `[1,{"a":"]"}]`, `[1`, `1 2`, ``,
		strings.Repeat("[", 200) + strings.Repeat("]", 200),
	}
	// The Kelvin sign folds to k.
	for _, key := range strings.Fields(
		"\u212a " + `s S i small U F f32 B k K \u006b Hidden - Nested P M Any At Addr Number Raw Data other`,
	) {
		for _, value := range values {
			f.Add(fmt.Appendf(nil, `{"%s":%s}`, key, value))
		}
		f.Add(fmt.Appendf(nil, ` { "%[1]s" : 1 , "%[1]s" : null } `, key))
	}
	for _, text := range append(
		values, `{`, `{"s"}`, `{"s":"a"}x`, `{"s":"a",}`, `{,}`, `{"M":{"a":1},"M":{"b":2}}`, "{\v}",
	) {
		f.Add([]byte(text))
	}
	a := streams.JSON[everything]()
	b := streams.JSON[quoted]()
	c := streams.JSON[similar]()
	f.Fuzz(func(t *testing.T, data []byte) {
		sameAsStandard(t, a, data)
		sameAsStandard(t, b, data)
		sameAsStandard(t, c, data)
	})
}

func TestJSONIsEncodingJSONForDamagedInput(t *testing.T) {
	const valid = `{"s":"a\n","i":-12,"Small":7,"F":1.5e3,"B":true,"k":"é","Nested":{"X":0,"Y":["a"]},"P":null,` +
		`"other":[{"a":"}"}],"M":{"a":1}}`
	const alphabet = "{}[]\",:\\ \t-+.01e9ntfKS\xff"
	serde := streams.JSON[everything]()
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		data := []byte(valid)
		for range 1 + random.IntN(2) {
			i := random.IntN(len(data) - 1)
			n := random.IntN(len(alphabet))
			data = slices.Replace(data, i, i+random.IntN(2), []byte(alphabet[n:n+random.IntN(2)])...)
		}
		sameAsStandard(t, serde, data)
	}
}

type bid struct {
	Auction int64  `json:"auction"`
	Bidder  int64  `json:"bidder"`
	Price   int64  `json:"price"`
	Channel string `json:"channel"`
	URL     string `json:"url"`
	Time    int64  `json:"time"`
}

const bidJSON = `{"auction":100423,"bidder":20931,"price":734021,"channel":"channel-17",` +
	`"url":"https://example.com/a/b/item?q=1","time":1793527205000}`

func TestJSONDecodesOrdinaryObjectsWithOneAllocationForEachString(t *testing.T) {
	serde := streams.JSON[bid]()
	data := []byte(bidJSON)
	v := new(bid)
	if n := testing.AllocsPerRun(100, func() { _ = serde.Decode(data, v) }); n > 2 || v.Price != 734021 {
		t.Errorf("%v allocations for %+v", n, v)
	}
}

func BenchmarkJSON(b *testing.B) {
	data := []byte(bidJSON)
	v := new(bid)
	for name, decode := range map[string]func([]byte, *bid) error{
		"serde":    streams.JSON[bid]().Decode,
		"standard": func(data []byte, v *bid) error { return json.Unmarshal(data, v) },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := decode(data, v); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
