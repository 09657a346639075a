package function

import (
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// MemberPath describes a call that selects a member by constant names, such as j->'a' or j #>> '{a,b}'. A caller with
// many such calls on one object can find all their members in one pass.
type MemberPath struct {
	Names   []string
	AnyCase bool
	// Read returns the result of the call, given the JSON of the member.
	Read func(raw string) value.Value
	// IsText means that the result is text, even if the member is an object.
	IsText bool
}

// MemberPathOf takes an operation and the constants that follow its first argument. It reports false unless the call
// selects only members, and so returns NULL without an error if an object lacks one of them.
func MemberPathOf(op string, constants []value.Value) (p MemberPath, ok bool) {
	f := asJSONB
	mayBeIndex := true // a name such as '0' selects an element if it meets an array
	switch op {
	case ".", `."`:
		return MemberPath{Names: []string{constants[0].S}, AnyCase: op == ".", Read: value.FromJSON},
			constants[0].Kind == value.Text
	case OfJSON + "->", OfJSON + "->>":
		f = asJSON
		mayBeIndex = false
	case "->", "->>":
		mayBeIndex = false
	case "#>", "#>>", OfJSON + "#>", OfJSON + "#>>":
		if op[0] != '#' {
			f = asJSON
		}
		path, isArray := Array.Convert(constants[0])
		if !isArray || path.Kind != value.Array {
			return p, false
		}
		constants = elements(path)
	case "json_extract_path", "json_extract_path_text":
		f = asJSON
	case JSONSubscript, "jsonb_extract_path", "jsonb_extract_path_text":
	default:
		return p, false
	}

	for _, name := range constants {
		if _, err := strconv.ParseInt(name.S, 10, 64); name.Kind != value.Text || err == nil && mayBeIndex {
			return p, false
		}
		p.Names = append(p.Names, name.S)
	}
	p.Read = f.read
	if p.IsText = strings.HasSuffix(op, ">>") || strings.HasSuffix(op, "_text"); p.IsText {
		p.Read = f.readText
	}
	return p, len(p.Names) > 0
}

// readText converts the JSON of an item as ->> does.
func (f flavor) readText(raw string) value.Value {
	if value.IsPlainNumber(raw) {
		return value.String(raw)
	}
	return f.text(f.read(raw))
}

// leastIndexed is the length of an array or object from which an itemIndex is faster than reading it again.
const leastIndexed = 256

// itemIndex remembers where the items of the last array or object are. A query that joins an array with its subscripts
// would otherwise read the array once for each of them.
type itemIndex struct {
	text   string
	unread value.Items
	raws   []string
	byName map[string]string // nil until a second member of the object is looked up
}

// use reports whether v is what the index has already.
func (x *itemIndex) use(v value.Value) (same bool) {
	// Comparing strings that share their memory takes no time.
	same = v.S == x.text
	x.text = v.S
	if !same {
		clear(x.raws)
		*x = itemIndex{text: v.S, unread: v.Items(), raws: x.raws[:0]}
	}
	return same
}

// element returns the JSON of the element at an index from 0, or "".
func (x *itemIndex) element(array value.Value, index int64) string {
	x.use(array)
	for int64(len(x.raws)) <= index && x.unread.Next() {
		x.raws = append(x.raws, x.unread.Raw())
	}
	if index >= int64(len(x.raws)) {
		return ""
	}
	return x.raws[index]
}

// member returns the JSON of the last member with a name, or "". It reports false for an object that it has not just
// seen, because one lookup is faster without a map.
func (x *itemIndex) member(object value.Value, name string) (raw string, ok bool) {
	if !x.use(object) {
		return "", false
	}
	if x.byName == nil {
		x.byName = map[string]string{}
		for x.unread.Next() {
			x.byName[x.unread.Name()] = x.unread.Raw()
		}
	}
	return x.byName[name], true
}

// indexed gives an itemIndex to a function of a container and a subscript or name. first is the subscript of the first
// element. read converts the JSON of an item, and general computes the calls for which the index is of no use.
func indexed(first int64, read func(raw string) value.Value, general Implementation) func() Implementation {
	return func() Implementation {
		var x itemIndex
		return func(a []value.Value) (value.Value, error) {
			raw := ""
			ok := false
			switch {
			case len(a[0].S) < leastIndexed || len(a) != 2:
			case a[0].Kind == value.Array && a[1].Kind == value.Bigint && a[1].N >= first:
				raw = x.element(a[0], a[1].N-first)
				ok = true
			case a[0].Kind == value.Object && a[1].Kind == value.Text:
				raw, ok = x.member(a[0], a[1].S)
			}
			switch {
			case !ok:
				return general(a)
			case raw == "":
				return value.Value{}, nil
			}
			return read(raw), nil
		}
	}
}
