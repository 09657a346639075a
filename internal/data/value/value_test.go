package value_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"
	"unicode"

	"ottla.dev/ottla/internal/data/value"
)

// FuzzJSON holds the reader against encoding/json.
func FuzzJSON(f *testing.F) {
	for _, text := range []string{
		``, `{`, `{}`, ` { } `, `{}x`, `{,}`, `{"a"}`, `{"a":}`, `{"a":1,}`, `{"a":1]`, `{"a":[1,]}`, `{"a":[}`,
		`{"a":01}`, `{"a":-}`, `{"a":1.}`, `{"a":1e}`,
		`{"a":tru}`, `{"a":@1}`, `{"a":"\x"}`, `{"a":"\u12"}`, `{"a":"\u+123"}`, "{\"a\":\"\n\"}", `{"a":"`,
		`{"a":"\`, `[1]`, `{a:1}`, `{"a":1 "b":2}`,
		`{"a":-0.5E+2,"b":[[],{},null,true,false],"a\u0062":"\ud83d\ude00\ud83d\/\b\u001b\u009b"}`,
		"{\"\xff\":\"\xc3\x7f\"}", `{"a":"\udc00\ud800x"}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if strings.HasPrefix(text, "\ufeff") || strings.Count(text, "[")+strings.Count(text, "{") >= value.MaxDepth {
			return
		}
		it := value.Fields(text, false)
		for it.Next() {
			value.AppendKey([]byte(it.Name()), it.Value())
		}
		if _, ok := value.ParseJSON(text); ok != json.Valid([]byte(text)) {
			t.Fatalf("ParseJSON(%q) reports %v", text, ok)
		}
		valid := json.Valid([]byte(text)) && strings.TrimSpace(text)[0] == '{'
		if it.Valid() != valid {
			t.Fatalf("%q: valid is %v", text, it.Valid())
		}
		if !valid {
			return
		}
		v, _ := value.ParseJSON(text)
		printed := string(value.AppendJSON(nil, v))
		decode := func(text string) (v any) {
			d := json.NewDecoder(strings.NewReader(text))
			d.UseNumber()
			if err := d.Decode(&v); err != nil {
				t.Fatalf("%q: %v", text, err)
			}
			return v
		}
		if !reflect.DeepEqual(decode(printed), decode(text)) || strings.ContainsFunc(printed, unicode.IsControl) {
			t.Errorf("%q is printed as %q", text, printed)
		}
	})
}

func TestKeysSortAsValuesDo(t *testing.T) {
	parse := func(text string) value.Value {
		v, _ := value.ParseJSON(text)
		return v
	}
	ascending := [][]value.Value{ // each line has equal values
		{value.String("")},
		{value.String("\x00")},
		{value.String("a")},
		{value.String("a\x00")},
		{value.String("\U0010ffff")},
		{value.Float(-1e300)},
		{value.Int(math.MinInt64), value.Float(-1 << 63)},
		{value.Int(math.MinInt64 + 1)},
		{value.Float(-0.5)},
		{value.Int(0), value.Float(0), value.Float(math.Copysign(0, -1))},
		{value.Int(3), value.Float(3)},
		{value.Int(1 << 53), value.Float(1 << 53)},
		{value.Int(1<<53 + 1)},
		{value.Int(math.MaxInt64 - 1)},
		{value.Int(math.MaxInt64)},
		{value.Float(1 << 63)},
		{value.Bool(false)},
		{value.Bool(true)},
		{value.Time(-1)},
		{value.Time(1)},
		{value.Duration(0)},
		{parse(`[]`)},
		{parse(`[1]`), parse(`[ 1.0 ]`)},
		{parse(`[1,null]`)},
		{parse(`{}`)},
		{parse(`{"a":1,"b":2}`), parse(`{"b":0,"\u0061":1,"b":2}`)},
	}
	for i, as := range ascending {
		for j, bs := range ascending {
			a := as[0]
			b := bs[len(bs)-1]
			order, _ := value.Compare(a, b)
			up := bytes.Compare(value.AppendKey(nil, a), value.AppendKey(nil, b))
			down := bytes.Compare(value.AppendSortKey(nil, a, true, false), value.AppendSortKey(nil, b, true, false))
			if want := cmp.Compare(i, j); order != want || up != want || down != -want {
				t.Errorf("%s and %s: got %d, %d and %d, want %d", a.Describe(), b.Describe(), order, up, down, want)
			}
		}
		if got, rest, err := value.Decode(string(value.Append(nil, as[0]))); got != as[0] || rest != "" || err != nil {
			t.Errorf("%s is decoded as %s, %q, %v", as[0].Describe(), got.Describe(), rest, err)
		}
	}
}
