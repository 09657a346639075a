package rows

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/iceberg"
)

// The types of new columns come from a record's Connect schema, or are inferred from the values of a schemaless record.
// For {"id":1,"tags":["a"],"note":null}, the columns are id long and tags list<string>. The field note shows no type,
// so it gets its column from a later record.

const (
	// MaxDecimalDigits is the highest precision of a decimal in Iceberg.
	MaxDecimalDigits = 38
	// MaxFields stops objects whose names are data, such as IDs, from adding columns without end.
	MaxFields = 10_000
	// MaxDepth keeps the levels of a Parquet column within the byte that parquet-go has for them.
	MaxDepth = 100
)

// The names of the schemas of Debezium's logical types.
const (
	debeziumDate           = "io.debezium.time.Date"
	debeziumTime           = "io.debezium.time.Time"
	debeziumMicroTime      = "io.debezium.time.MicroTime"
	debeziumNanoTime       = "io.debezium.time.NanoTime"
	debeziumTimestamp      = "io.debezium.time.Timestamp"
	debeziumMicroTimestamp = "io.debezium.time.MicroTimestamp"
	debeziumNanoTimestamp  = "io.debezium.time.NanoTimestamp"
	debeziumZonedTimestamp = "io.debezium.time.ZonedTimestamp"
	debeziumDecimal        = "io.debezium.data.VariableScaleDecimal"
)

// Rules decide how the fields of records relate to the columns of a table. They are pure.
type Rules struct {
	Evolve        bool // records may add columns and widen their types
	ForceOptional bool // all new columns are optional
	IgnoreCase    bool
	IgnoreUnknown bool             // a field without a column is left out instead of rejected
	IgnoreEmpty   bool             // a field without a column may lose [] and {}
	WideAsText    bool             // a decimal that is declared with more than 38 digits becomes a string
	Aliases       map[int][]string // other names of columns, by field ID

	AcceptStandIns bool // a column that cannot hold an exact value gets its stand-in
	RoundUntyped   bool // a long number without a schema counts as the nearest double
}

type mappedField struct {
	ID     int           `json:"field-id"`
	Names  []string      `json:"names"`
	Fields []mappedField `json:"fields"`
}

// ParseAliases returns the names that a table's name mapping has for each field ID.
func ParseAliases(nameMapping string) (map[int][]string, error) {
	if nameMapping == "" {
		return nil, nil
	}
	var queue []mappedField
	if err := json.Unmarshal([]byte(nameMapping), &queue); err != nil {
		return nil, fmt.Errorf("invalid table property %s: %w", iceberg.PropertyNameMapping, err)
	}
	aliases := map[int][]string{}
	for i := 0; i < len(queue); i++ {
		aliases[queue[i].ID] = queue[i].Names
		queue = append(queue, queue[i].Fields...)
	}
	return aliases, nil
}

// Find returns the index of the column for a field of a record, or -1. An exact name takes precedence over an alias,
// and both over a match that ignores case.
func (r Rules) Find(columns []iceberg.Field, name string) int {
	i := slices.IndexFunc(columns, func(f iceberg.Field) bool { return f.Name == name })
	if i < 0 && r.Aliases != nil {
		i = slices.IndexFunc(columns, func(f iceberg.Field) bool { return slices.Contains(r.Aliases[f.ID], name) })
	}
	if i < 0 && r.IgnoreCase {
		similar := func(other string) bool { return strings.EqualFold(other, name) }
		i = slices.IndexFunc(columns, func(f iceberg.Field) bool {
			return similar(f.Name) || slices.ContainsFunc(r.Aliases[f.ID], similar)
		})
	}
	return i
}

// typeOf returns the type for a record's value, without field IDs. It reports false if there is nothing
// to store.
func (r Rules) typeOf(schema *connect.Schema, value any) (iceberg.Type, bool) {
	if schema == nil {
		return r.infer(value)
	}
	return r.Declared(schema)
}

func (r Rules) declaredField(name string, s *connect.Schema) (*iceberg.Field, bool) {
	if s == nil {
		return nil, false
	}
	t, ok := r.Declared(s)
	if !ok && s.Type == connect.TypeStruct {
		// Parquet cannot store a struct without fields, but its presence has a meaning, as in a oneof of Protobuf. It
		// is stored as JSON text, which also holds the fields that the struct may get later.
		t = iceberg.Type{Kind: iceberg.String}
		ok = true
	}
	return &iceberg.Field{Name: name, Required: !s.Optional, Type: t}, ok
}

// Declared returns the column type for a Connect schema, without field IDs. It reports false if there is nothing to
// store.
func (r Rules) Declared(s *connect.Schema) (_ iceberg.Type, ok bool) {
	switch {
	case s.Type == connect.TypeArray:
		element, ok := r.declaredField("element", s.Value)
		return iceberg.Type{Kind: iceberg.List, Element: element}, ok
	case s.Type == connect.TypeMap:
		key, keyOK := r.declaredField("key", s.Key)
		value, valueOK := r.declaredField("value", s.Value)
		// Iceberg does not allow optional map keys.
		if keyOK {
			key.Required = true
		}
		return iceberg.Type{Kind: iceberg.Map, Key: key, Value: value}, keyOK && valueOK
	// Debezium's decimal without a fixed scale is a struct too. Iceberg has no such type, so it ends up as a string.
	case s.Type == connect.TypeStruct && s.Name != debeziumDecimal:
		t := iceberg.Type{Kind: iceberg.Struct}
		for _, f := range s.Fields {
			if field, ok := r.declaredField(f.Name, f.Schema); ok {
				t.Fields = append(t.Fields, *field)
			}
		}
		return t, len(t.Fields) > 0
	case s.Type == connect.TypeBytes && s.Name == connect.DecimalName:
		scale, _ := strconv.Atoi(s.Parameter("scale")) // the converter has checked it
		precision, _ := strconv.Atoi(s.Parameter("connect.decimal.precision"))
		// A negative scale adds digits before the decimal point.
		if r.WideAsText && precision-min(scale, 0) > MaxDecimalDigits {
			return iceberg.Type{Kind: iceberg.String}, true
		}
		return decimalType(scale), true
	}
	return iceberg.Type{Kind: primitiveKind(s)}, true
}

// decimalType always uses the highest precision, because a Connect decimal need not declare its precision.
func decimalType(scale int) iceberg.Type {
	if scale > MaxDecimalDigits {
		return iceberg.Type{Kind: iceberg.String}
	}
	return iceberg.Type{Kind: iceberg.Decimal, Precision: MaxDecimalDigits, Scale: max(scale, 0)}
}

// primitiveKind returns the column type for a primitive schema. Debezium's nanosecond types remain numbers, because
// format version 2 has only microseconds.
func primitiveKind(s *connect.Schema) iceberg.Kind {
	switch s.Name {
	case connect.DateName, debeziumDate:
		return iceberg.Date
	case connect.TimeName, debeziumTime, debeziumMicroTime:
		return iceberg.Time
	case debeziumTimestamp, debeziumMicroTimestamp:
		if logical.IsInstant(s) {
			return iceberg.TimestampTz
		}
		return iceberg.Timestamp
	case connect.TimestampName, debeziumZonedTimestamp:
		return iceberg.TimestampTz
	}
	switch s.Type {
	case connect.TypeBoolean:
		return iceberg.Boolean
	case connect.TypeInt8, connect.TypeInt16, connect.TypeInt32:
		return iceberg.Int
	case connect.TypeInt64:
		return iceberg.Long
	case connect.TypeFloat32:
		return iceberg.Float
	case connect.TypeFloat64:
		return iceberg.Double
	case connect.TypeBytes:
		return iceberg.Binary
	}
	if s.Name == "uuid" {
		return iceberg.UUID
	}
	return iceberg.String
}

// infer returns the type for a value without a schema. All its fields are optional.
func (r Rules) infer(value any) (_ iceberg.Type, ok bool) {
	switch v := value.(type) {
	case exactvalue.Value: // the other records have the type of the stand-in
		if t, ok := r.infer(v.StandIn); ok {
			return t, true
		}
		return iceberg.Type{Kind: iceberg.String}, true
	case bool:
		return iceberg.Type{Kind: iceberg.Boolean}, true
	case int8, int16, int32, int64:
		return iceberg.Type{Kind: iceberg.Long}, true
	case float32, float64:
		return iceberg.Type{Kind: iceberg.Double}, true
	case string:
		return iceberg.Type{Kind: iceberg.String}, true
	case []byte:
		return iceberg.Type{Kind: iceberg.Binary}, true
	case time.Time:
		return iceberg.Type{Kind: iceberg.TimestampTz}, true
	case connect.Decimal:
		if _, isDouble := r.asDouble(v); isDouble {
			return iceberg.Type{Kind: iceberg.Double}, true
		}
		return decimalType(v.Scale), true
	case *connect.Struct:
		return r.Declared(v.Schema)
	case []any:
		return r.inferList(v)
	case connect.Map:
		t := iceberg.Type{Kind: iceberg.Struct}
		for _, e := range v {
			if fieldType, ok := r.infer(e.Value); ok {
				t.Fields = append(t.Fields, iceberg.Field{Name: KeyName(e.Key), Type: fieldType})
			}
		}
		return t, len(t.Fields) > 0
	}
	return iceberg.Type{}, false
}

func (r Rules) inferList(elements []any) (_ iceberg.Type, ok bool) {
	var element *iceberg.Field
	for _, e := range elements {
		switch t, ok := r.infer(e); {
		case ok && element == nil:
			element = &iceberg.Field{Name: "element", Type: t}
		case ok:
			r.unify(&element.Type, t)
		}
	}
	return iceberg.Type{Kind: iceberg.List, Element: element}, element != nil
}

// unify extends t, the type of a list's elements so far, to also hold an element of type other. If no type holds both,
// t stays as it is, and encoding decides whether the element fits.
func (r Rules) unify(t *iceberg.Type, other iceberg.Type) {
	switch {
	case t.Kind == iceberg.Long && other.Kind == iceberg.Double:
		*t = other
	case t.Kind == iceberg.List && other.Kind == iceberg.List:
		r.unify(&t.Element.Type, other.Element.Type)
	case t.Kind == iceberg.Struct && other.Kind == iceberg.Struct:
		for _, f := range other.Fields {
			if i := r.Find(t.Fields, f.Name); i >= 0 {
				r.unify(&t.Fields[i].Type, f.Type)
			} else if len(t.Fields) <= MaxFields {
				t.Fields = append(t.Fields, f)
			}
		}
	}
}

// columnsOf returns the fields for a whole record.
func (r Rules) columnsOf(schema *connect.Schema, value any) ([]iceberg.Field, error) {
	if schema != nil && schema.Type == connect.TypeMap {
		schema = nil // the entries are the columns
	}
	t, ok := r.typeOf(schema, value)
	if ok && t.Kind != iceberg.Struct {
		return nil, NotARow(value)
	}
	if countFields(t) > MaxFields {
		return nil, errTooManyFields()
	}
	if depthOf(t) > MaxDepth {
		return nil, fmt.Errorf("the value has more than %d levels of nesting", MaxDepth)
	}
	if hasUnnamedField(t) {
		return nil, errors.New("a field has an empty name, which a column cannot have")
	}
	return t.Fields, nil
}

func hasUnnamedField(t iceberg.Type) bool {
	return slices.ContainsFunc(t.Children(), func(f iceberg.Field) bool {
		return f.Name == "" || hasUnnamedField(f.Type)
	})
}

func depthOf(t iceberg.Type) (depth int) {
	for _, child := range t.Children() {
		depth = max(depth, 1+depthOf(child.Type))
	}
	return depth
}

func countFields(t iceberg.Type) (n int) {
	for _, child := range t.Children() {
		n += 1 + countFields(child.Type)
	}
	return n
}

func errTooManyFields() error {
	return fmt.Errorf("the table would have more than %d fields; for an object with varying names, "+
		"create a column of type map or string", MaxFields)
}

// makeOptional makes all fields inside t optional, except the keys of maps.
func makeOptional(t *iceberg.Type) {
	fields := []*iceberg.Field{t.Element, t.Value}
	for i := range t.Fields {
		fields = append(fields, &t.Fields[i])
	}
	for _, f := range fields {
		if f != nil {
			f.Required = false
			makeOptional(&f.Type)
		}
	}
}

// NewSchema returns the schema of a table for a record.
func (r Rules) NewSchema(schema *connect.Schema, value any, identifiers []string) (iceberg.Schema, error) {
	fields, err := r.columnsOf(schema, value)
	if err != nil {
		return iceberg.Schema{}, err
	}
	if len(fields) == 0 {
		return iceberg.Schema{}, errors.New("it has no field whose type is known")
	}
	if r.ForceOptional {
		makeOptional(&iceberg.Type{Kind: iceberg.Struct, Fields: fields})
	}
	for _, name := range identifiers {
		// An identifier field must be primitive, so an array or a struct is stored as JSON text. That needs a schema,
		// which ensures that equal values have the same JSON.
		if i := r.Find(fields, name); i >= 0 && schema != nil && !fields[i].Type.IsPrimitive() {
			fields[i].Type = iceberg.Type{Kind: iceberg.String}
		}
	}
	created := iceberg.Schema{Fields: fields}.WithFreshIDs()
	for _, name := range identifiers {
		id, found := r.require(created.Fields, name)
		if !found {
			return iceberg.Schema{}, fmt.Errorf("it has no value for the ID column %q", name)
		}
		created.IdentifierFieldIDs = append(created.IdentifierFieldIDs, id)
	}
	return created, created.Validate()
}

// require makes the field at a path required, with the structs around it, and returns its ID.
func (r Rules) require(fields []iceberg.Field, path string) (id int, found bool) {
	// A field's own name may contain a dot, so the whole path is tried as a name first.
	if i := r.Find(fields, path); i >= 0 {
		fields[i].Required = true
		return fields[i].ID, true
	}
	name, rest, _ := strings.Cut(path, ".")
	i := r.Find(fields, name)
	if i < 0 {
		return 0, false
	}
	fields[i].Required = true
	return r.require(fields[i].Type.Fields, rest)
}
