package value

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
)

// Type is what the planner knows about the values of a column or expression. The zero Type is unknown, as for a field
// of a topic without a schema. Types are comparable.
type Type struct {
	// Kind is the kind of all values that are not NULL. It is Null for JSON, whose values have any kind.
	Kind Kind
	// Name is PostgreSQL's name without modifiers, such as integer or timestamptz. That of an array ends with [].
	Name string
	// Sized means that the type has modifiers. Precision is the digits of a numeric, the characters of a varchar,
	// or the digits of a second.
	Sized            bool
	Precision, Scale int
	// widened marks TypeWidenedInteger.
	widened bool
	// sampled marks the result of Sampled.
	sampled bool
	// labels are those of an enum, or of the elements of an array.
	labels string
	// vector marks int2vector and oidvector.
	vector bool
}

const (
	smallintName    = "smallint"
	integerName     = "integer"
	timestamptzName = "timestamptz"
	arraySuffix     = "[]"

	maxSecondDigits = 6
	maxVarchar      = 10 << 20 // as in PostgreSQL
)

// TypeSmallint returns smallint.
func TypeSmallint() Type { return Type{Kind: Bigint, Name: smallintName} }

// TypeInteger returns integer.
func TypeInteger() Type { return Type{Kind: Bigint, Name: integerName} }

// TypeBigint returns bigint.
func TypeBigint() Type { return Type{Kind: Bigint, Name: "bigint"} }

// TypeWidenedInteger returns the type of a result that has 64 bits here, but is an integer in PostgreSQL. It is
// bigint, but its sum is no numeric, so a division of that sum has no fraction.
func TypeWidenedInteger() Type { return Type{Kind: Bigint, Name: "bigint", widened: true} }

// TypeNumeric returns numeric without a precision.
func TypeNumeric() Type { return Type{Kind: Numeric, Name: "numeric"} }

// NumericType returns numeric(precision, scale).
func NumericType(precision, scale int) Type {
	return Type{Kind: Numeric, Name: "numeric", Sized: true, Precision: precision, Scale: scale}
}

// TypeReal returns real.
func TypeReal() Type { return Type{Kind: Double, Name: realName} }

// TypeDouble returns double precision.
func TypeDouble() Type { return Type{Kind: Double, Name: "double precision"} }

// TypeText returns text.
func TypeText() Type { return Type{Kind: Text, Name: "text"} }

// TypeVarchar returns varchar without a length.
func TypeVarchar() Type { return Type{Kind: Text, Name: "varchar"} }

// TypeBoolean returns boolean.
func TypeBoolean() Type { return Type{Kind: Boolean, Name: "boolean"} }

// TypeDate returns date.
func TypeDate() Type { return Type{Kind: Date, Name: "date"} }

// TypeTime returns time without time zone.
func TypeTime() Type { return Type{Kind: TimeOfDay, Name: "time"} }

// TypeTimestamp returns timestamp without time zone.
func TypeTimestamp() Type { return Type{Kind: Timestamp, Name: "timestamp"} }

// TypeTimestamptz returns timestamp with time zone.
func TypeTimestamptz() Type { return Type{Kind: Timestamp, Name: timestamptzName} }

// TypeInterval returns interval.
func TypeInterval() Type { return Type{Kind: Interval, Name: "interval"} }

// TypeBytea returns bytea.
func TypeBytea() Type { return Type{Kind: Bytea, Name: "bytea"} }

// TypeUUID returns uuid.
func TypeUUID() Type { return Type{Kind: UUID, Name: "uuid"} }

// TypeJSON returns json.
func TypeJSON() Type { return Type{Name: "json"} }

// TypeJSONB returns jsonb.
func TypeJSONB() Type { return Type{Name: "jsonb"} }

// ArrayOf returns the type of an array. An array of arrays has the type of its elements, as in PostgreSQL, and an
// array of unknown elements is unknown.
func ArrayOf(element Type) Type {
	if !element.Known() || element.Kind == Array {
		return element
	}
	element.Kind = Array
	element.Name += arraySuffix
	return element
}

// Element returns the type of an array's elements, or the unknown type if t is no array.
func (t Type) Element() Type {
	if t.Kind != Array {
		return Type{}
	}
	t.Name = strings.TrimSuffix(t.Name, arraySuffix)
	t.Kind = typeNamed(t.Name).Kind
	t.vector = false
	if t.IsEnum() {
		t.Kind = Text
	}
	return t
}

// Known reports whether t is a type, and not the lack of one.
func (t Type) Known() bool { return t.Name != "" }

// IsNumber reports whether t is a type of numbers.
func (t Type) IsNumber() bool { return t.Kind.Class() == Bigint }

// IsJSON reports whether t is json or jsonb, and its values are documents.
func (t Type) IsJSON() bool { return t.Known() && t.Kind == Null && !t.sampled }

// Sampled returns t for a field of a topic, whose type only a sample suggests. Clients see its objects and arrays
// as JSON, but it is computed with as a field without a type, as in a view.
func (t Type) Sampled() Type {
	t.sampled = t.sampled || t.IsJSON()
	return t
}

// IsZoned reports whether t is timestamptz.
func (t Type) IsZoned() bool { return t.Name == timestamptzName }

// Unsized returns t without its modifiers.
func (t Type) Unsized() Type {
	t.Sized = false
	t.Precision = 0
	t.Scale = 0
	t.vector = false
	return t
}

// String returns the text that ParseType reads, such as numeric(10,2), or "" for the unknown type.
func (t Type) String() string {
	switch {
	case t.Kind == Array:
		return t.Element().String() + arraySuffix
	case t.IsEnum():
		return enumString(t.Labels())
	case !t.Sized:
		return t.Name
	case t.IsChar():
		return fmt.Sprintf("char(%d)", t.Precision)
	case t.Kind == Numeric:
		return fmt.Sprintf("%s(%d,%d)", t.Name, t.Precision, t.Scale)
	}
	return fmt.Sprintf("%s(%d)", t.Name, t.Precision)
}

// TypeOf returns the type of a constant. That of NULL and of an array is unknown.
func TypeOf(v Value) Type {
	switch {
	case v.Kind == Bigint && int64(int32(v.N)) == v.N:
		return TypeInteger()
	case v.IsReal():
		return TypeReal()
	case v.Kind == Timestamp:
		return TypeTimestamptz()
	case v.Kind == Object:
		return TypeJSONB()
	}
	return typeNamed(v.Kind.String())
}

// typeNamed returns the type of a name in lower case and without modifiers, or the unknown type.
func typeNamed(name string) Type {
	switch name {
	case smallintName, "int2":
		return TypeSmallint()
	case integerName, "int", "int4":
		return TypeInteger()
	case "bigint", "int8":
		return TypeBigint()
	case "numeric", "decimal", "dec":
		return TypeNumeric()
	case realName, "float4":
		return TypeReal()
	case "double precision", "double", "float", "float8":
		return TypeDouble()
	case "text":
		return TypeText()
	case "varchar", "character varying", "char varying":
		return TypeVarchar()
	case "char", "character":
		return CharType(1)
	case charName:
		return CharType(0)
	case "boolean", "bool":
		return TypeBoolean()
	case "date":
		return TypeDate()
	case "time", "time without time zone":
		return TypeTime()
	case "timestamp", "timestamp without time zone":
		return TypeTimestamp()
	case timestamptzName, "timestamp with time zone":
		return TypeTimestamptz()
	case "interval":
		return TypeInterval()
	case "bytea":
		return TypeBytea()
	case "uuid":
		return TypeUUID()
	case "json":
		return TypeJSON()
	case "jsonb":
		return TypeJSONB()
	}
	return catalogTypeNamed(name)
}

// ParseType reads the name of a type with any modifiers, such as "timestamp(3) with time zone" or "int[]".
func ParseType(text string) (Type, error) {
	if element, ok := strings.CutSuffix(text, arraySuffix); ok {
		t, err := ParseType(element)
		return ArrayOf(t), err
	}
	if text == enumName || strings.HasPrefix(text, enumName+"(") {
		return parseEnum(text)
	}
	before, rest, sized := strings.Cut(text, "(")
	list, after, _ := strings.Cut(rest, ")")
	name := strings.Join(strings.Fields(strings.ToLower(before+" "+after)), " ")
	t := typeNamed(name)
	if !t.Known() {
		return t, unknownType(name, text)
	}
	if !sized {
		return t, nil
	}

	var modifiers []int
	for field := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(field))
		if err != nil {
			return Type{}, sqlstate.Errorf(sqlstate.InvalidParameterValue,
				"invalid type %.60q: expected integers", text)
		}
		modifiers = append(modifiers, n)
	}
	t, expected := withModifiers(t, name, modifiers)
	if expected != "" {
		return Type{}, sqlstate.Errorf(sqlstate.InvalidParameterValue,
			"invalid type %.60q: expected %s", text, expected)
	}
	return t, nil
}

func unknownType(name, text string) error {
	if name == "timetz" || name == "time with time zone" {
		return sqlstate.Errorf(sqlstate.FeatureNotSupported,
			"the type %s is not supported; use time or timestamptz", name)
	}
	return sqlstate.Errorf(sqlstate.UndefinedObject,
		"unknown type %.60q: expected bigint, integer, numeric, double precision, real, text, boolean, date, time, "+
			"timestamp, timestamptz, interval, bytea, uuid or json", text)
}

// withModifiers returns a type with its modifiers, or else what is expected of them.
func withModifiers(t Type, name string, modifiers []int) (_ Type, expected string) {
	const realBits = 24
	const doubleBits = 53
	n := modifiers[0]
	oneWithin := func(least, most int) bool { return len(modifiers) == 1 && least <= n && n <= most }
	switch {
	case t.Kind == Numeric:
		modifiers = append(modifiers, 0) // the default scale
		if len(modifiers) > 3 || n < 1 || n > MaxDigits || modifiers[1] < -MaxDigits || modifiers[1] > MaxDigits {
			return t, fmt.Sprintf("a precision from 1 to %d, and optionally a scale", MaxDigits)
		}
		return NumericType(n, modifiers[1]), ""
	case name == "float" && oneWithin(1, realBits):
		return TypeReal(), ""
	case name == "float" && oneWithin(1, doubleBits):
		return TypeDouble(), ""
	case name == "float":
		return t, fmt.Sprintf("a precision from 1 to %d", doubleBits)
	case t == TypeVarchar(), t.IsChar():
		if !oneWithin(1, maxVarchar) {
			return t, fmt.Sprintf("a length from 1 to %d", maxVarchar)
		}
	case t.Kind == Timestamp, t.Kind == TimeOfDay, t.Kind == Interval:
		if len(modifiers) > 1 || n < 0 {
			return t, "a precision of at least 0"
		}
		n = min(n, maxSecondDigits) // as in PostgreSQL
	default:
		return t, "no modifier"
	}
	t.Sized = true
	t.Precision = n
	return t, ""
}

// CommonType returns the type that holds the values of two types, as for CASE and UNION, and whether there is one.
// It is unknown if either type is.
func CommonType(a, b Type) (Type, bool) {
	switch {
	case !a.Known() || !b.Known():
		return Type{}, true
	case a == b:
		return a, true
	case a.Kind == Array && b.Kind == Array:
		element, ok := CommonType(a.Element(), b.Element())
		return ArrayOf(element), ok
	}
	a = a.Unsized()
	b = b.Unsized()
	if a == b {
		return a, true
	}
	if a.Kind == Text && b.Kind == Text {
		return commonText(a, b), true
	}
	if a.Kind == Bigint && b.Kind == Bigint && (a.isOID() || b.isOID()) {
		return TypeOID(), true
	}
	// In each family, a type converts implicitly to the later ones.
	for _, family := range [][]Type{
		{TypeSmallint(), TypeInteger(), TypeWidenedInteger(), TypeBigint(), TypeNumeric(), TypeReal(), TypeDouble()},
		{TypeDate(), TypeTimestamp(), TypeTimestamptz()},
		{TypeJSON().Sampled(), TypeJSONB().Sampled(), TypeJSON(), TypeJSONB()},
	} {
		i := slices.Index(family, a)
		j := slices.Index(family, b)
		if i >= 0 && j >= 0 {
			return family[max(i, j)], true
		}
	}
	return Type{}, false
}
