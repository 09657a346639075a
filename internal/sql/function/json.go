package function

import (
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// flavor is the type json or jsonb. Their values are alike, so the name of a function decides how it reads them.
type flavor string

const (
	asJSON  flavor = "json"
	asJSONB flavor = "jsonb"
	// asUnspelled is json in a stored plan whose names lack spelledSuffix, where a scalar loses its spelling when it is
	// extracted.
	asUnspelled flavor = "unspelled json"
)

// name returns the type, with which the names of its functions start.
func (f flavor) name() string {
	if f == asUnspelled {
		return string(asJSON)
	}
	return string(f)
}

// read converts the JSON of an item of a document.
func (f flavor) read(raw string) value.Value {
	if f == asJSON {
		return value.SpelledFromJSON(raw)
	}
	return value.DocumentFromJSON(raw)
}

// indexedChild returns the implementation of -> or, with asText, of ->>.
func (f flavor) indexedChild(asText bool) func() Implementation {
	child := indexed(0, f.read, f.child)
	if !asText {
		return child
	}
	return func() Implementation { return f.asText(child()) }
}

func (f flavor) members(v value.Value) (all []value.Member) {
	if f == asJSONB {
		return v.SortedMembers()
	}
	for it := v.Items(); it.Next(); {
		all = append(all, value.Member{Name: it.Name(), Value: f.read(it.Raw())})
	}
	return all
}

func (f flavor) appendText(dst []byte, v value.Value) []byte {
	if f != asJSONB {
		return value.AppendJSONText(dst, v)
	}
	return value.AppendJSONB(dst, v)
}

// isSpelledString reports whether v is a string of json that has kept its escapes.
func (f flavor) isSpelledString(v value.Value) bool {
	return f == asJSON && v.Kind == value.Verbatim && v.Normal().Kind == value.Text
}

// text returns a document as ->> does: a string without its quotes, and NULL for JSON's null.
func (f flavor) text(v value.Value) value.Value {
	switch {
	case v.IsNull(), v.IsJSONNull():
		return value.Value{}
	case v.Kind == value.Text:
		return v
	case typeName(v) == "string", f.isSpelledString(v):
		text, _ := value.Cast(v, value.Text)
		return text
	}
	return value.String(string(f.appendText(nil, v)))
}

// both returns the signatures that are defined for jsonb, and those for json, which the page does not list again.
func both(define func(f flavor) []Signature) []Signature {
	ofText := define(asJSON)
	for i := range ofText {
		ofText[i].Doc = ""
	}
	return append(define(asJSONB), ofText...)
}

// OfJSON precedes the operators ->, ->>, #> and #>> if their operand has the type json.
const OfJSON = "json "

const sampleDocument = `'{"a": [1, 2]}'::jsonb`

// isJSON returns a predicate such as IS JSON SCALAR, which is true for the valid JSON of some types of jsonb_typeof.
func isJSON(kind string, types ...string) Signature {
	return Signature{
		Name: "is json " + kind, Params: params{Text}, Returns: "boolean",
		Run: func(a []value.Value) (value.Value, error) {
			document, ok := value.ParseJSONB(a[0].S)
			return value.Bool(ok && slices.Contains(types, typeName(document))), nil
		},
	}
}

func jsonFunctions() []Signature {
	const sample = sampleDocument
	pair := params{JSON, Any}
	all := []Signature{
		{Name: ".", Params: params{Any, Text}, Run: member(false)}, // by an unquoted name
		{Name: `."`, Params: params{Any, Text}, Run: member(true)},
		{Name: "::json", Params: params{Any}, Returns: "json", Run: castToJSON},
		isJSON("value", "object", "array", "string", "number", "boolean", "null"),
		isJSON("scalar", "string", "number", "boolean", "null"),
		isJSON("object", "object"),
		isJSON("array", "array"),
		{
			Name: "->", Params: pair, Returns: likeDocument, New: asJSONB.indexedChild(false),
			Doc: "A member, or an element from 0 or from the end", Example: sample + "->'a'", Result: "[1,2]",
		},
		{
			Name: "->>", Params: pair, Returns: "text", New: asJSONB.indexedChild(true),
			Doc: "The same as text; NULL for JSON's null", Example: sample + "->'a'->>-1", Result: "2",
		},
		{
			Name: "#>", Params: params{JSON, Array}, Returns: likeDocument, Run: listed(asJSONB.descendant),
			Doc: "The value at a path", Example: sample + " #> '{a,0}'", Result: "1",
		},
		{
			Name: "#>>", Params: params{JSON, Array}, Returns: "text", Run: asJSONB.asText(listed(asJSONB.descendant)),
			Doc: "The same as text", Example: sample + " #>> '{a,0}'", Result: "1",
		},
		{
			Name: JSONSubscript, Params: pair, Returns: "jsonb", New: indexed(0, asJSONB.read, asJSONB.descendant),
			Syntax: "jsonb[text or integer]",
			Doc:    "A member, or an element from 0 or from the end", Example: "(" + sample + ")['a'][0]", Result: "1",
		},
		{
			Name: "@>", Aliases: []string{"jsonb_contains"}, Params: params{JSON, JSON}, Returns: "boolean",
			New:     func() Implementation { return containment(0, 1) },
			Doc:     "Whether the first has all members or elements of the second; also for arrays",
			Example: sample + ` @> '{"a": [2]}'`, Result: "true",
		},
		{
			Name: "<@", Aliases: []string{"jsonb_contained"}, Params: params{JSON, JSON}, Returns: "boolean",
			New: func() Implementation { return containment(1, 0) },
			Doc: "The reverse", Example: "ARRAY[1] <@ ARRAY[1, 2]", Result: "true",
		},
		{
			Name: "?", Aliases: []string{"jsonb_exists"}, Params: params{JSON, Text}, Returns: "boolean",
			Run: hasNames(false),
			Doc: "Whether it has a member, or an element that is this text", Example: sample + " ? 'a'", Result: "true",
		},
		{
			Name: "?|", Aliases: []string{"jsonb_exists_any"}, Params: params{JSON, Array}, Returns: "boolean",
			Run: hasNames(false),
			Doc: "The same for any of several", Example: sample + " ?| ARRAY['a', 'b']", Result: "true",
		},
		{
			Name: "?&", Aliases: []string{"jsonb_exists_all"}, Params: params{JSON, Array}, Returns: "boolean",
			Run: hasNames(true), Doc: "The same for all", Example: sample + " ?& ARRAY['a', 'b']", Result: "false",
		},
	}
	return slices.Concat(all, asJSON.operators(), both(flavor.pathFunctions), both(flavor.inspectors))
}

// operators returns the operators whose operand has the type json.
func (f flavor) operators() []Signature {
	pair := params{JSON, Any}
	path := params{JSON, Array}
	if f == asJSON { // an empty path selects the operand, whose spelling the conversion to JSON would drop
		path = params{Any, Array}
	}
	return []Signature{
		{Name: OfJSON + "->", Params: pair, Returns: "json", New: f.indexedChild(false)},
		{Name: OfJSON + "->>", Params: pair, Returns: "text", New: f.indexedChild(true)},
		{Name: OfJSON + "#>", Params: path, Returns: "json", Run: listed(f.descendant)},
		{Name: OfJSON + "#>>", Params: path, Returns: "text", Run: f.asText(listed(f.descendant))},
	}
}

func (f flavor) pathFunctions() []Signature {
	name := f.name()
	return []Signature{
		{
			Name: name + "_extract_path", Params: params{JSON, Text}, Variadic: true, Returns: name, Run: f.descendant,
			Doc: "The value at a path", Example: "jsonb_extract_path(" + sampleDocument + ", 'a', '1')", Result: "2",
		},
		{
			Name: name + "_extract_path_text", Params: params{JSON, Text}, Variadic: true, Returns: "text",
			Run: f.asText(f.descendant),
			Doc: "The same as text", Example: "jsonb_extract_path_text(" + sampleDocument + ", 'a', '1')", Result: "2",
		},
	}
}

func (f flavor) inspectors() []Signature {
	return []Signature{
		{
			Name: f.name() + "_typeof", Params: params{JSON}, Returns: "text",
			Run:     func(a []value.Value) (value.Value, error) { return value.String(typeName(a[0])), nil },
			Doc:     "`object`, `array`, `string`, `number`, `boolean` or `null`",
			Example: "jsonb_typeof(" + sampleDocument + ")", Result: "object",
		},
		{
			Name: f.name() + "_array_length", Params: params{JSON}, Returns: "integer", Run: jsonLength,
			Doc: "The number of elements", Example: "jsonb_array_length(" + sampleDocument + "->'a')", Result: "2",
		},
	}
}

// The operations on documents that the planner inserts. Their names are part of stored plans.
const (
	JSONSubscript = "jsonb subscript"
	ParseJSON     = "parse json"    // of text; other values stay
	ParseJSONB    = "parse jsonb"   // the same
	NormalJSON    = "normal json"   // the cast of json to jsonb
	JSONElements  = "json elements" // the cast of jsonb[] to json[]
	JSONElement   = "json element"  // see value.Value.AsElement
	JSONText      = "json text"
	JSONBText     = "jsonb text"
	PlainJSON     = "plain json" // see value.Value.Plain
	JSONNumber    = "json number"
	JSONOrder     = "jsonb order" // bytes that are equal and sort as the documents do
	JSONTime      = "json time"   // the text of a timestamp, or an array of those, in the form of ISO 8601

	ParseSpacedElements = "parse spaced json elements" // the cast of text[] to json[]
	ParseElements       = "parse json elements"        // what earlier plans have for that, and for the cast to jsonb[]
	NormalElements      = "normal json elements"       // the cast of json[] to jsonb[]
)

func jsonConversions() []Signature {
	conversion := func(name, returns string, convert func(value.Value) value.Value) Signature {
		run := func(a []value.Value) (value.Value, error) { return convert(a[0]), nil }
		return Signature{Name: name, Params: params{Any}, Returns: returns, Run: run}
	}
	text := func(f flavor) func(value.Value) value.Value {
		return func(v value.Value) value.Value { return value.String(string(f.appendText(nil, v))) }
	}
	return []Signature{
		{Name: ParseJSON, Params: params{Any}, Returns: "json", Run: parseDocument(value.TypeJSON())},
		{Name: ParseJSONB, Params: params{Any}, Returns: "jsonb", Run: parseDocument(value.TypeJSONB())},
		{Name: ParseElements, Params: params{Array}, Returns: "json[]", Run: parseElements},
		{Name: ParseSpacedElements, Params: params{Array}, Returns: "json[]", Run: parseSpacedElements},
		conversion(NormalJSON, "jsonb", value.Value.Normal),
		conversion(NormalElements, "jsonb[]", elementsAsJSONB),
		conversion(JSONElements, "json[]", elementsAsJSON),
		conversion(JSONElement, "json", value.Value.AsElement),
		conversion(JSONText, "text", text(asJSON)),
		conversion(JSONBText, "text", text(asJSONB)),
		conversion(PlainJSON, "", value.Value.Plain),
		conversion(JSONNumber, "", func(v value.Value) value.Value { return v.Plain().DocumentNumber() }),
		conversion(JSONOrder, "bytea", documentOrder),
		conversion(JSONTime, "", isoTime),
	}
}

func parseDocument(t value.Type) Implementation {
	return func(a []value.Value) (value.Value, error) {
		if a[0].Kind != value.Text {
			return a[0], nil
		}
		return checked(value.ParseDocument(a[0].S, t))
	}
}

func parseSpacedElements(a []value.Value) (value.Value, error) {
	documents, err := checked(value.ParseElements(a[0], value.TypeJSON()))
	if err != nil {
		return documents, err
	}
	return Container(documents.S)
}

// parseElements is parseSpacedElements, except that an object or array loses the spaces around it.
func parseElements(a []value.Value) (value.Value, error) {
	documents, err := parseSpacedElements(a)
	if err != nil {
		return documents, err
	}
	all := elements(documents)
	for i, v := range all {
		if isContainer(v) {
			all[i] = value.Value{Kind: v.Kind, S: v.S}
		}
	}
	return makeArray(all)
}

func elementsAsJSON(array value.Value) value.Value {
	all := elements(array)
	for i, v := range all {
		if !v.IsNull() {
			all[i], _ = value.ParseDocument(string(value.AppendJSONB(nil, v)), value.TypeJSON())
		}
	}
	return value.ArrayFrom(all)
}

func elementsAsJSONB(array value.Value) value.Value {
	all := elements(array)
	for i, v := range all {
		if !v.IsNull() {
			all[i], _ = value.ParseJSONB(string(value.AppendJSONText(nil, v)))
		}
	}
	return value.ArrayFrom(all)
}

func isoTime(v value.Value) value.Value {
	if v.Kind == value.Array {
		all := elements(v)
		for i, element := range all {
			all[i] = isoTime(element)
		}
		return value.ArrayFrom(all)
	}
	day, clock, found := strings.Cut(v.S, " ")
	if !found {
		return v
	}
	if offset := strings.IndexAny(clock, "+-"); offset >= 0 && len(clock)-offset == len("+00") {
		clock += ":00"
	}
	return value.String(day + "T" + clock)
}

// documentOrder puts an empty array first, as PostgreSQL does, but only at the top level.
func documentOrder(v value.Value) value.Value {
	if v.Kind == value.Array && v.Len() == 0 {
		return value.Binary("")
	}
	return value.Binary(string(appendOrder(nil, v.Normal())))
}

func appendOrder(dst []byte, v value.Value) []byte {
	name := typeName(v)
	dst = append(dst, byte(slices.Index([]string{"null", "string", "number", "boolean", "array", "object"}, name)))
	switch {
	case name == "string":
		v = asJSONB.text(v)
	case isContainer(v):
		members := v.SortedMembers()
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(members)))
		for _, m := range members {
			dst = appendOrder(value.AppendKey(dst, value.String(m.Name)), m.Value)
		}
		return dst
	}
	return value.AppendSortKey(dst, v.DocumentNumber(), false, false)
}

func isContainer(v value.Value) bool { return v.Kind == value.Array || v.Kind == value.Object }

func member(exact bool) Implementation {
	return func(a []value.Value) (value.Value, error) {
		v, _ := a[0].Member(a[1].S, exact)
		return v, nil
	}
}

func (f flavor) asText(find Implementation) Implementation {
	return func(a []value.Value) (value.Value, error) {
		v, err := find(a)
		return f.text(v), err
	}
}

// child implements ->. The result is NULL, without a warning, if there is no such member or element.
func (f flavor) child(a []value.Value) (value.Value, error) {
	if a[1].Kind == value.Text {
		return f.member(a[0], a[1].S), nil
	}
	index, ok := Integer.Convert(a[1])
	if !ok {
		return value.Value{}, value.ErrKind
	}
	return f.element(a[0], index.N), nil
}

// member returns the last member of an object with a name, or NULL if there is none.
func (f flavor) member(v value.Value, name string) (member value.Value) {
	if v.Kind != value.Object {
		return member
	}
	for it := v.Items(); it.Next(); {
		if it.Name() == name {
			member = f.read(it.Raw())
		}
	}
	return member
}

// element counts from 0 or, with a negative index, from the end.
func (f flavor) element(v value.Value, index int64) value.Value {
	if v.Kind != value.Array {
		return value.Value{}
	}
	if index < 0 {
		index += v.Len()
	}
	for it := v.Items(); index >= 0 && it.Next(); index-- {
		if index == 0 {
			return f.read(it.Raw())
		}
	}
	return value.Value{}
}

// descendant follows the path in the further arguments.
func (f flavor) descendant(a []value.Value) (value.Value, error) {
	v := a[0]
	if f == asJSON && len(a) == 1 { // the result lacks the spaces around the document
		v, _ = value.ParseDocument(strings.TrimSpace(string(f.appendText(nil, v))), value.TypeJSON())
	}
	for _, step := range a[1:] {
		if step.IsNull() {
			return step, nil
		}
		name := output(step)
		if index, err := strconv.ParseInt(name, 10, 64); err == nil && v.Kind == value.Array {
			v = f.element(v, index)
		} else {
			v = f.member(v, name)
		}
	}
	return v, nil
}

// listed passes the elements of the second argument as further arguments.
func listed(f Implementation) Implementation {
	return func(a []value.Value) (value.Value, error) { return f(append(a[:1:1], elements(a[1])...)) }
}

// typeName takes a document that is normal.
func typeName(v value.Value) string {
	switch {
	case v.IsJSONNull():
		return "null"
	case v.IsNumber(), v.Kind == value.Verbatim:
		return "number"
	case isContainer(v), v.Kind == value.Boolean:
		return v.Kind.String()
	}
	return "string"
}

func jsonLength(a []value.Value) (value.Value, error) {
	if a[0].Kind != value.Array {
		return value.Value{}, value.ErrKind
	}
	return cardinality(a)
}
