package convert

import (
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
)

// ParseText infers a value and its schema from text, as SimpleHeaderConverter does. Text that is
// no other value is a string.
func ParseText(text string) (*connect.Schema, any) { return newInference().parse(text) }

// inference parses text without a schema. It reuses the schemas of scalars.
type inference struct {
	scalars                [connect.TypeString + 1]connect.Schema
	date, clock, timestamp *connect.Schema
	rest                   string
}

// typed is a value and its schema, which is nil for null and for mixed collections.
type typed struct {
	schema *connect.Schema
	value  any
}

func newInference() *inference {
	p := &inference{date: connect.DateSchema(), clock: connect.TimeSchema(), timestamp: connect.TimestampSchema()}
	for t := range p.scalars {
		p.scalars[t].Type = connect.Type(t)
	}
	return p
}

func (p *inference) scalar(value any) typed { return typed{&p.scalars[TypeOf(value)], value} }

func (p *inference) parse(text string) (*connect.Schema, any) {
	p.rest = strings.TrimSpace(text)
	if !strings.HasPrefix(p.rest, `"`) {
		if v, ok := p.value(0); ok && p.rest == "" {
			return v.schema, v.value
		}
	}
	return &p.scalars[connect.TypeString], text
}

func (p *inference) take(prefix string) (found bool) {
	p.rest, found = strings.CutPrefix(strings.TrimLeft(p.rest, " \t\r\n"), prefix)
	return found
}

// until returns the text before the first of the delimiters that no backslash escapes.
func (p *inference) until(delimiters string) (text string) {
	i := 0
	for ; i < len(p.rest) && strings.IndexByte(delimiters, p.rest[i]) < 0; i++ {
		if p.rest[i] == '\\' && i+1 < len(p.rest) {
			i++
		}
	}
	text = p.rest[:i]
	p.rest = p.rest[i:]
	return text
}

func (p *inference) value(depth int) (typed, bool) {
	switch {
	case depth > maxSchemaDepth:
		return typed{}, false
	case p.take("["):
		return p.array(depth + 1)
	case p.take("{"):
		return p.object(depth + 1)
	case p.take(`"`):
		text := p.until(`"`) // Kafka keeps the backslashes of escapes
		if v, n := p.time(text); n > 0 && n == len(text) {
			return v, p.take(`"`)
		}
		return p.scalar(text), p.take(`"`)
	}
	if v, n := p.time(p.rest); n > 0 {
		p.rest = p.rest[n:]
		return v, true
	}
	switch token := strings.TrimSpace(p.until(`:,{}[]"`)); token {
	case "null":
		return typed{}, true
	case "true", "false":
		return p.scalar(token == "true"), true
	default:
		return p.number(token)
	}
}

// time parses a time at the start of text, and returns its length or 0.
func (p *inference) time(text string) (typed, int) {
	if len(text) < len(dateLayout) || text[4] != '-' && text[2] != ':' {
		return typed{}, 0
	}
	for i, layout := range [...]string{timestampLayout, timeLayout, dateLayout} {
		if t, err := time.Parse(layout, text[:min(len(layout), len(text))]); err == nil {
			if layout == timeLayout {
				t = t.AddDate(1970, 0, 0)
			}
			return typed{[...]*connect.Schema{p.timestamp, p.clock, p.date}[i], t}, len(layout)
		}
	}
	return typed{}, 0
}

// number returns the narrowest integer, or else the narrowest float that keeps the digits, or else a decimal. Unlike
// in Kafka, digits after a leading zero, such as 007, are text.
func (p *inference) number(token string) (typed, bool) {
	if token == "" || len(token) > maxNumberLength || token[0] == '.' || strings.Trim(token, "0123456789+-.eE") != "" {
		return typed{}, false
	}
	d, err := connect.ParseDecimal(token)
	if err != nil || len(token) > 1 && token[0] == '0' && token[1]-'0' <= 9 {
		return typed{}, false
	}
	if n, err := parseInteger([]byte(token), connect.TypeInt64); err == nil {
		t := connect.TypeInt8
		for bits := 8; bits < 64 && n<<(64-bits)>>(64-bits) != n; bits *= 2 {
			t++
		}
		return p.scalar(Integer(t, n)), true
	}
	if f := parseFloat([]byte(token), 32); d.Scale != 0 && printsAs(f, 32, []byte(token)) {
		return p.scalar(float32(f)), true
	}
	if f := parseFloat([]byte(token), 64); d.Scale != 0 && printsAs(f, 64, []byte(token)) {
		return p.scalar(f), true
	}
	return typed{connect.DecimalSchema(d.Scale), d}, true
}

func (p *inference) array(depth int) (typed, bool) {
	var elements []typed
	for !p.take("]") {
		element, ok := p.value(depth)
		if !ok || !p.take(",") && !strings.HasPrefix(p.rest, "]") {
			return typed{}, false
		}
		elements = append(elements, element)
	}
	schema, values, ok := align(elements)
	if schema != nil {
		schema = &connect.Schema{Type: connect.TypeArray, Value: schema}
	}
	return typed{schema, values}, ok
}

func (p *inference) object(depth int) (typed, bool) {
	var keys, values []typed
	for !p.take("}") {
		key, ok := p.value(depth)
		if !ok || key.value == nil || !p.take(":") {
			return typed{}, false
		}
		value, ok := p.value(depth)
		if !ok {
			return typed{}, false
		}
		keys = append(keys, key)
		values = append(values, value)
		p.take(",")
	}
	keySchema, alignedKeys, _ := align(keys)
	valueSchema, alignedValues, ok := align(values)
	var b MapBuilder
	for i := range alignedValues {
		b.Put(alignedKeys[i], alignedValues[i])
	}
	if keySchema == nil || valueSchema == nil {
		return typed{nil, b.Map()}, ok
	}
	return typed{&connect.Schema{Type: connect.TypeMap, Key: keySchema, Value: valueSchema}, b.Map()}, ok
}

// align returns the common schema of the elements, if they have one, and widens numbers to it.
// As in Kafka, null is not valid among elements that have a common schema.
func align(elements []typed) (common *connect.Schema, values []any, ok bool) {
	isNumber := func(s *connect.Schema) bool { return s != nil && s.Type <= connect.TypeFloat64 && s.Name == "" }
	mixed := false
	hasNull := false
	for _, e := range elements {
		switch {
		case e.value == nil:
			hasNull = true
		case e.schema == nil:
			mixed = true
		case common == nil || isNumber(common) && isNumber(e.schema) && e.schema.Type > common.Type:
			common = e.schema
		case !isNumber(common) || !isNumber(e.schema):
			mixed = mixed || !common.Equal(e.schema)
		}
	}
	if mixed {
		common = nil
	}
	values = make([]any, len(elements))
	for i, e := range elements {
		values[i] = e.value
		if isNumber(common) && e.value != nil && e.schema.Type != common.Type {
			values[i] = widen(e.value, common)
		}
	}
	return common, values, common == nil || !hasNull
}

func widen(number any, to *connect.Schema) any {
	if f, ok := number.(float32); ok {
		return float64(f)
	}
	n, _ := strconv.ParseInt(ToString(number), 10, 64) // every other narrow number is an integer
	switch to.Type {
	case connect.TypeFloat32:
		return float32(n)
	case connect.TypeFloat64:
		return float64(n)
	default:
		return Integer(to.Type, n)
	}
}
