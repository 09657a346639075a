package function

import "ottla.dev/ottla/internal/data/value"

// RecordColumn is the column of a function whose real columns a query must declare. They are its members.
const RecordColumn = "record"

func jsonSets() []Signature { return both(flavor.sets) }

func (f flavor) sets() []Signature {
	name := f.name()
	set := func(suffix, returns string, run Implementation, columns ...string) Signature {
		return Signature{
			Name: name + suffix, Params: params{JSON}, Returns: returns, Run: run, Set: true, Columns: columns,
		}
	}
	item := func(m value.Member) value.Value { return m.Value }
	text := func(m value.Member) value.Value { return f.text(m.Value) }
	key := func(m value.Member) value.Value { return value.String(m.Name) }
	named := func(of func(value.Member) value.Value) func(value.Member) value.Value {
		return func(m value.Member) value.Value { return value.ArrayFrom([]value.Value{key(m), of(m)}) }
	}
	return []Signature{
		set("_array_elements", name, orItself(f.each(value.Array, item)), "value").
			about("The elements", "jsonb_array_elements('[[1]]')", "[1]"),
		set("_array_elements_text", "text", f.each(value.Array, text), "value").
			about("The same as text", `jsonb_array_elements_text('["a"]')`, "a"),
		set("_object_keys", "text", f.each(value.Object, key)).
			about("The names of the members", `jsonb_object_keys('{"a": 1}')`, "a"),
		set("_each", name, f.each(value.Object, named(item)), "key", "value").
			about("The members, as `key` and `value`; only in `FROM`",
				`(SELECT key FROM jsonb_each('{"a": 1}'))`, "a"),
		set("_each_text", "text", f.each(value.Object, named(text)), "key", "value").
			about("The same as text", `(SELECT value FROM jsonb_each_text('{"a": 1}'))`, "1"),
		set("_to_record", name, records, RecordColumn).
			about("The members of an object, as the columns that follow the alias; only in `FROM`",
				`(SELECT a FROM jsonb_to_record('{"a": 1}') AS r(a int))`, "1"),
		set("_to_recordset", name, recordsOfArray, RecordColumn).
			about("The same for each object of an array",
				`(SELECT a FROM jsonb_to_recordset('[{"a": 1}]') AS r(a int))`, "1"),
	}
}

func (s Signature) about(doc, example, result string) Signature {
	s.Doc = doc
	s.Example = example
	s.Result = result
	return s
}

// each returns a row for each item of an object or array.
func (f flavor) each(kind value.Kind, row func(value.Member) value.Value) Implementation {
	return func(a []value.Value) (value.Value, error) {
		if a[0].Kind != kind {
			return value.Value{}, value.ErrKind
		}
		var rows []value.Value
		for _, m := range f.members(a[0]) {
			rows = append(rows, row(m))
		}
		return makeArray(rows)
	}
}

// orItself spares building the rows of an array of objects, which are its elements as they are.
func orItself(rows Implementation) Implementation {
	return func(a []value.Value) (value.Value, error) {
		if a[0].Kind != value.Array {
			return rows(a)
		}
		for it := a[0].Items(); it.Next(); {
			if it.Raw()[0] != '{' {
				return rows(a)
			}
		}
		return value.Value{Kind: value.Array, S: a[0].S}, nil
	}
}

func records(objects []value.Value) (value.Value, error) {
	for _, v := range objects {
		if v.Kind != value.Object {
			return value.Value{}, value.ErrKind
		}
	}
	return makeArray(objects)
}

func recordsOfArray(a []value.Value) (value.Value, error) {
	if a[0].Kind != value.Array {
		return value.Value{}, value.ErrKind
	}
	return records(elements(a[0]))
}
