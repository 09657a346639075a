package shape

import (
	"encoding/hex"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"
)

type (
	item  struct{ Price int64 }
	order struct {
		ID    string `json:"id"`
		Items []item
	}
	tree struct {
		N        int
		Children []*tree
	}
	name string
)

func format(e Encoding, v any) Format { return Format{e, reflect.TypeOf(v)} }

func withValues(f Format) Contents {
	return Contents{Kind: "Aggregate", Key: format(Raw, ""), Value: f}
}

func withKeys(f Format) Contents {
	return Contents{Kind: "Count", Key: f, Value: format(Int64, int64(0))}
}

func check(t *testing.T, old, now Contents, want string) {
	t.Helper()
	stored, _ := old.Describe()
	if got := now.Compare(stored).What; !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("from %v to %v: got the change %q, want %q", old, now, got, want)
	}
}

func TestChangedValues(t *testing.T) {
	type (
		renamedType struct {
			Key   name `json:"ID"`
			Items []*struct{ Price int64 }
		}
		extended struct {
			order
			Note  string
			local int
		}
		retyped struct {
			ID    string `json:"id"`
			Items []struct{ Price string }
		}
		renamedField struct {
			ID    string `json:"id"`
			Lines []item
		}
		quoted struct {
			Price int64 `json:",string"`
		}
		fraction struct{ Price float64 }
		dated    struct{ Price time.Time }
		opaque   struct{ Price json.RawMessage }
	)
	for _, c := range []struct {
		old, now Format
		want     string
	}{
		{format(Int64, int64(0)), format(Float64, 0.0), "encoded with Int64, and now with Float64"},
		{format(Int32, int32(0)), format(Int64, int64(0)), "encoded with Int32, and now with Int64"},
		{format(Raw, ""), format(JSON, ""), "and now with JSON"},
		{format(Unknown, int32(0)), format(Unknown, int64(0)), "were int32, and are now int64"},
		{format(Int64, int64(0)), format(Unknown, 0.0), "and now with a custom serde"},
		{
			format(JSON, order{}),
			format(JSON, retyped{}),
			"field Items[].Price of its values was int64, and is now string",
		},
		{format(JSON, order{}), format(JSON, renamedField{}), "gained the field Lines"},
		{format(JSON, order{}), format(JSON, map[string]string{}), "were a struct, and are now a map"},
		{format(JSON, item{}), format(JSON, quoted{}), "is now text"},
		{format(JSON, item{}), format(JSON, dated{}), "is now text"},
		{format(JSON, fraction{}), format(JSON, item{}), "was float64, and is now int64"},
		{format(Unknown, item{}), format(Unknown, fraction{}), "was int64, and is now float64"},

		{format(Int64, 0), format(Int64, int64(0)), ""},
		{format(Raw, ""), format(Raw, []byte{}), ""},
		{format(Unknown, ""), format(Unknown, name("")), ""},
		{format(JSON, order{}), format(Unknown, order{}), "and now with a custom serde"},
		{format(JSON, order{}), format(JSON, &renamedType{}), ""},
		{format(JSON, order{}), format(JSON, extended{local: 1}), "which is zero in all stored entries"},
		{format(JSON, extended{}), format(JSON, order{}), ""},
		{format(Unknown, order{}), format(Unknown, renamedField{}), "the new field"},
		{format(JSON, item{}), format(JSON, fraction{}), ""},
		{format(JSON, item{}), format(JSON, opaque{}), ""},
		{format(JSON, tree{}), format(JSON, tree{}), ""},
		{Format{}, Format{}, ""},
	} {
		check(t, withValues(c.old), withValues(c.now), c.want)
	}
}

func TestChangedKeys(t *testing.T) {
	type pair struct{ A, B string }
	for _, c := range []struct {
		old, now Format
		want     string
	}{
		{format(Raw, ""), format(JSON, ""), "its keys were encoded with String or Bytes"},
		{format(JSON, pair{}), format(JSON, struct{ A, B, C string }{}), "another structure"},
		{format(JSON, pair{}), format(JSON, struct{ B, A string }{}), "another structure"},
		{format(JSON, pair{}), format(JSON, struct{ A, B name }{}), ""},
		{format(JSON, pair{}), format(Unknown, pair{}), "and now with a custom serde"},
		{format(Raw, ""), format(Raw, []byte{}), ""},
	} {
		check(t, withKeys(c.old), withKeys(c.now), c.want)
	}
}

func TestChangedOrigins(t *testing.T) {
	for _, c := range []struct {
		old, now Origins
		changed  bool
	}{
		{FromTopic, Selected, true},
		{Selected, FromTopic, true},
		{FromTopic, Mapped, true},
		{FromTopic, FromTopic | Selected, false},
	} {
		contents := withKeys(format(Raw, ""))
		contents.Origins = c.old
		stored, _ := contents.Describe()
		contents.Origins = c.now
		if got := contents.Compare(stored); (got.What != "") != c.changed {
			t.Errorf("from %b to %b: %+v", c.old, c.now, got)
		}
	}
}

// Committed descriptions outlive a release, so their bytes must not change.
func TestStoredForm(t *testing.T) {
	contents := withValues(format(JSON, order{}))
	contents.Origins = Selected
	full, brief := contents.Describe()
	if got := hex.EncodeToString(full); got != "0103020106073c0c8ea1bf396702e11ee905914d310716e8b00d" {
		t.Errorf("the description is %s", got)
	}
	for _, stored := range [][]byte{brief, nil, append([]byte{version + 1}, full[1:]...)} {
		if change := withValues(format(JSON, item{})).Compare(stored); change.What != "" {
			t.Errorf("%x: %s", stored, change.What)
		}
	}
}
