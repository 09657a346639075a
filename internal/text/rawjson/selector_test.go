package rawjson_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"unicode"

	"ottla.dev/ottla/internal/text/rawjson"
)

var memberNames = []string{"a", "A", "b", "k", "\u212a", "é", "É", "", "a name of more than sixteen bytes"}

func oneOf[T any](r *rand.Rand, all ...T) T { return all[r.IntN(len(all))] }

func randomObject(r *rand.Rand, depth int) string {
	space := func() string { return oneOf(r, "", "", "", "", "", " ", "\n ") }
	var members []string
	for range r.IntN(5) {
		v := oneOf(r, "1", "0", "120", "-1.5e3", "null", "true", `"x"`, `"a\"}"`, `"é and more"`, "[]", `[1, {"a":2}]`)
		if depth > 0 && r.IntN(2) == 0 {
			v = randomObject(r, depth-1)
		}
		name := oneOf(r, oneOf(r, memberNames...), oneOf(r, memberNames...), `\u0061`)
		members = append(members, space()+`"`+name+`"`+space()+":"+space()+v+space())
	}
	return "{" + strings.Join(members, ",") + space() + "}"
}

func damaged(r *rand.Rand, text string) string {
	at := r.IntN(len(text))
	other := oneOf(r, "", ",", "}", "{", "]", `"`, ":", "0", `\`, "\t")
	return oneOf(r, text[:at], text[:at]+other+text[at+1:], text[:at]+other+text[at:])
}

// memberOf finds a member with Items.
func memberOf(object, name string, anyCase bool) (written, raw string) {
	for it := rawjson.Members(object, false); it.Next(); {
		if it.Name() == name || anyCase && strings.EqualFold(it.Name(), name) {
			written = it.Name()
			raw = it.Raw()
			anyCase = anyCase && written != name
		}
	}
	return written, raw
}

func TestSelectorAgreesWithEncodingJSONAndItems(t *testing.T) {
	type path struct {
		id, parent int
		name       string
		anyCase    bool
	}
	r := rand.New(rand.NewPCG(1, 1))
	for range 100 {
		s := rawjson.NewSelector()
		paths := []path{{id: rawjson.Root}}
		for n := range 300 {
			if n%20 == 0 { // also after the selector has learned members
				p := path{parent: oneOf(r, paths...).id, name: oneOf(r, memberNames...), anyCase: r.IntN(2) == 0}
				p.id = s.Add(p.parent, p.name, p.anyCase)
				paths = append(paths, p)
			}
			text := randomObject(r, 3)
			if r.IntN(3) == 0 {
				text = damaged(r, text)
			}
			_, validates := rawjson.Validate(text, false)
			valid := json.Valid([]byte(text)) && strings.TrimSpace(text)[0] == '{'
			if s.Read(text, false) != valid || validates != json.Valid([]byte(text)) {
				t.Fatalf("%q: the validity differs from that of encoding/json", text)
			}
			raws := map[int]string{}
			if valid {
				raws[rawjson.Root] = text
			}
			for _, p := range paths[1:] {
				name, raw := memberOf(raws[p.parent], p.name, p.anyCase)
				raws[p.id] = raw
				if f := s.Found(p.id); f.Raw(text) != raw || f.Exists() && f.Name(text) != name {
					t.Fatalf("%q: found %q for %+v, want %q", text, f.Raw(text), p, raw)
				}
			}
		}
	}
}

func TestSelectorReadsMoreNamesThanItRemembers(t *testing.T) {
	s := rawjson.NewSelector()
	long := strings.Repeat("n", 300)
	id := s.Add(s.Add(rawjson.Root, long, true), "b", true)
	for i := range 5000 {
		text := fmt.Sprintf(`{"k%d":1,%q:{"j%[1]d":2,"B":%[1]d},"l%[1]d":{"b":3}}`, i, long)
		if !s.Read(text, false) || s.Found(id).Raw(text) != fmt.Sprint(i) {
			t.Fatalf("%s: found %q", text, s.Found(id).Raw(text))
		}
	}
}

func TestSelectorLimitsTheDepth(t *testing.T) {
	s := rawjson.NewSelector()
	for id, n := rawjson.Root, 0; n <= rawjson.MaxDepth; n++ {
		id = s.Add(id, "a", false)
	}
	for _, depth := range []int{rawjson.MaxDepth, rawjson.MaxDepth + 1} {
		text := strings.Repeat(`{"a":`, depth) + "1" + strings.Repeat("}", depth)
		if got := s.Read(text, false); got != (depth == rawjson.MaxDepth) {
			t.Errorf("depth %d: valid is %t", depth, got)
		}
	}
}

func TestAllCasesOfALetterAreFoldedAlike(t *testing.T) {
	for r := range rune(0x20000) {
		folded := string(rawjson.AppendFolded(nil, string(r)))
		other := string(rawjson.AppendFolded(nil, string(unicode.SimpleFold(r))))
		if folded != other || !strings.EqualFold(folded, string(r)) {
			t.Fatalf("%q is folded to %q, and its other case to %q", r, folded, other)
		}
	}
}

func TestIsCompact(t *testing.T) {
	for text, want := range map[string]bool{
		`{"a":[1,2.50,null]}`: true, `["a b","c@d",true]`: true, `{"a": 1}`: false, `["a b", 1]`: false,
		`["\n"]`: false, `["a b","é"]`: false, `[@1]`: false, "[\"\x7f\"]": false, "[1]\n": false,
	} {
		for pad := range 9 {
			if padded := `["` + strings.Repeat("x", pad) + `",` + text + "]"; rawjson.IsCompact(padded) != want {
				t.Errorf("%q: want %t", padded, want)
			}
		}
	}
}
