package function

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// The operations that build JSON from rows. Their names are part of stored plans.
const (
	JSONRow       = "json row"         // of alternating names and values
	JSONAggOfRows = "json_agg of rows" // or of arrays
)

// layout is how PostgreSQL spaces the text of a json object or array. That of jsonb has its own.
type layout struct {
	colon, comma, margin string
	unique               bool // a later member replaces an earlier one of the same name
}

func compactLayout() layout { return layout{colon: ":", comma: ","} }

func (f flavor) layout() layout {
	if f == asJSON {
		return layout{colon: " : ", comma: ", "}
	}
	return layout{colon: ":", comma: ",", unique: true}
}

func jsonBuilders() []Signature {
	all := both(func(f flavor) []Signature {
		name := string(f)
		return []Signature{
			{
				Name: "to_" + name, Params: params{Any}, Returns: name, Run: identity,
				Doc: "A value or a row as JSON", Example: "to_jsonb(ARRAY[1])", Result: "[1]",
			},
			{
				Name: name + "_build_object", Params: params{Any}, Optional: 1, Variadic: true, Returns: name,
				TakesNull: true, Run: f.layout().objectOfPairs,
				Doc:     "An object of alternating names and values",
				Example: "jsonb_build_object('a', 1, 'b', NULL)", Result: `{"a":1,"b":null}`,
			},
			{
				Name: name + "_object", Params: params{Array, Array}, Optional: 1, Returns: name,
				Run:     f.layout().objectOfArrays,
				Doc:     "An object of alternating names and values, or of an array of names and an array of values",
				Example: "jsonb_object(ARRAY['a', 'x', 'b', 'y'])", Result: `{"a":"x","b":"y"}`,
			},
			{
				Name: name + "_build_array", Params: params{Any}, Optional: 1, Variadic: true, Returns: name,
				TakesNull: true, Run: f.layout().array,
				Doc: "An array of any kinds", Example: "jsonb_build_array(1, 'a')", Result: `[1,"a"]`,
			},
		}
	})
	return append(all, []Signature{
		{
			Name: JSONRow, Params: params{Any}, Optional: 1, Variadic: true, Returns: "json", TakesNull: true,
			Run: compactLayout().objectOfPairs,
		},
		{
			Name: "row_to_json", Params: params{JSON}, Returns: "json", Run: identity, Syntax: "row_to_json(row)",
			Doc:     "The row of a table, or `ROW(…)`, as an object",
			Example: "row_to_json(ROW(1, 'a'))", Result: `{"f1":1,"f2":"a"}`,
		},
		{
			Name: "array_to_json", Params: params{Array}, Returns: "json", Run: identity,
			Doc: "An array as JSON", Example: "array_to_json(ARRAY[1])", Result: "[1]",
		},
	}...)
}

func jsonAggregates() []Signature {
	all := both(func(f flavor) []Signature {
		name := string(f)
		spaced := f.layout()
		if f == asJSON {
			spaced.margin = " "
		}
		return []Signature{
			{
				Name: name + "_agg", Params: params{Any}, Returns: name, TakesNull: true,
				fold: newList(f.layout().arrayOfRows),
				Doc:  "All values, also NULL, or rows", Example: "jsonb_agg(name)", Result: `["a","b","c"]`,
			},
			{
				Name: name + "_object_agg", Params: params{Any, Any}, Returns: name, TakesNull: true,
				fold:    newList(spaced.objectOfRows),
				Doc:     "An object of names and values; of equal names, the last counts",
				Example: "jsonb_object_agg(name, n)", Result: `{"a":1,"b":2,"c":4}`,
			},
		}
	})
	return append(all, Signature{
		Name: JSONAggOfRows, Params: params{Any}, Returns: "json", TakesNull: true,
		fold: newList(layout{comma: ", \n "}.arrayOfRows),
	})
}

func (l layout) array(values []value.Value) (value.Value, error) {
	return l.arrayOfRows(slices.Chunk(values, 1))
}

func (l layout) arrayOfRows(rows rowSource) (value.Value, error) {
	text := []byte{'['}
	for row := range rows {
		if len(text) > 1 {
			text = append(text, l.comma...)
		}
		if text = value.AppendItem(text, row[0]); len(text) > MaxText {
			return value.Value{}, ErrTooLarge
		}
	}
	return Container(string(append(text, ']')))
}

func (l layout) objectOfRows(pairs rowSource) (value.Value, error) {
	var members [][]byte
	places := map[string]int{}
	size := 0
	for pair := range pairs {
		if pair[0].IsNull() || isContainer(pair[0]) {
			return invalid("invalid name of a member: expected a scalar that is not NULL")
		}
		name, _ := value.Cast(pair[0], value.Text)
		place, found := places[name.S]
		if !found || !l.unique {
			place = len(members)
			places[name.Clone().S] = place
			members = append(members, nil)
		}
		text := value.AppendItem(append(value.AppendDocumentString(nil, name.S), l.colon...), pair[1])
		size += len(text) - len(members[place])
		members[place] = text
		if size > MaxText {
			return value.Value{}, ErrTooLarge
		}
	}
	text := []byte("{" + l.margin)
	for i, m := range members {
		if i > 0 {
			text = append(text, l.comma...)
		}
		text = append(text, m...)
	}
	return Container(string(text) + l.margin + "}")
}

func (l layout) objectOfPairs(a []value.Value) (value.Value, error) {
	if len(a)%2 != 0 {
		return invalid("odd number of arguments: expected names and values")
	}
	if !hasFewDistinctNames(a) {
		return l.objectOfRows(slices.Chunk(a, 2))
	}
	const usualSize = 256
	text := append(append(make([]byte, 0, usualSize), '{'), l.margin...)
	for i := 0; i < len(a) && len(text) <= MaxText; i += 2 {
		if i > 0 {
			text = append(text, l.comma...)
		}
		text = value.AppendItem(append(value.AppendDocumentString(text, a[i].S), l.colon...), a[i+1])
	}
	return Container(string(append(append(text, l.margin...), '}')))
}

// hasFewDistinctNames reports whether pairs are like those of most calls, which need no map of their names.
func hasFewDistinctNames(pairs []value.Value) bool {
	const few = 32
	if len(pairs) > 2*few {
		return false
	}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i].Kind != value.Text {
			return false
		}
		for j := 0; j < i; j += 2 {
			if pairs[j].S == pairs[i].S {
				return false
			}
		}
	}
	return true
}

func (l layout) objectOfArrays(a []value.Value) (value.Value, error) {
	names := elements(a[0])
	if len(a) == 1 {
		if lengths, _ := value.Dimensions(a[0]); len(lengths) == 2 && lengths[1] == 2 {
			names = appendLeaves(nil, a[0])
		}
		return l.objectOfPairs(names)
	}
	return inPairs(names, elements(a[1]), l.objectOfPairs)
}

// inPairs calls build with each name followed by its value.
func inPairs(names, values []value.Value, build Implementation) (value.Value, error) {
	if len(names) != len(values) {
		return invalid("the arrays of names and values differ in length")
	}
	var pairs []value.Value
	for i, name := range names {
		pairs = append(pairs, name, values[i])
	}
	return build(pairs)
}

// rebuilt returns an object or array with other members.
func (l layout) rebuilt(kind value.Kind, members []value.Member) (value.Value, error) {
	var values []value.Value
	for _, m := range members {
		if kind == value.Object {
			values = append(values, value.String(m.Name))
		}
		values = append(values, m.Value)
	}
	if kind == value.Object {
		return l.objectOfPairs(values)
	}
	return l.array(values)
}
