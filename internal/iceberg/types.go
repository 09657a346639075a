package iceberg

import (
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/exact"
)

// A Kind is a type without its parameters.
type Kind uint8

// The kinds of format version 2.
const (
	Boolean Kind = iota + 1
	Int
	Long
	Float
	Double
	Decimal
	Date
	Time
	Timestamp
	TimestampTz
	String
	UUID
	Fixed
	Binary
	Struct
	List
	Map
	// Other is a type of a later format version. Only its name is known.
	Other
)

// MaxPrecision is the most digits that a decimal can have.
const MaxPrecision = 38

var kindNames = [...]string{
	Boolean: "boolean", Int: "int", Long: "long", Float: "float", Double: "double", Decimal: "decimal",
	Date: "date", Time: "time", Timestamp: "timestamp", TimestampTz: "timestamptz", String: "string", UUID: "uuid",
	Fixed: "fixed", Binary: "binary", Struct: "struct", List: "list", Map: "map", Other: "other",
}

func (k Kind) String() string { return kindNames[k] }

// A Type is the type of a field.
type Type struct {
	Kind             Kind
	Precision, Scale int     // of a Decimal
	Length           int     // of a Fixed
	Fields           []Field // of a Struct
	Element          *Field  // of a List
	Key, Value       *Field  // of a Map
	Name             string  // of an Other
}

// A Field is a column, a member of a struct, the element of a list, or the key or value of a map.
type Field struct {
	ID       int    `json:"id"`
	Name     string `json:"name"`
	Required bool   `json:"required"`
	Type     Type   `json:"type"`
	Doc      string `json:"doc,omitempty"`
	Extra    Extra  `json:"-"`
}

// ParseType parses the name of a primitive type, such as "long", "decimal(9,2)" or "fixed[16]".
func ParseType(text string) (Type, error) {
	name := strings.ToLower(strings.ReplaceAll(text, " ", ""))
	if arguments, ok := enclosed(name, "decimal(", ")"); ok {
		first, second, _ := strings.Cut(arguments, ",")
		precision, precisionErr := strconv.Atoi(first)
		scale, scaleErr := strconv.Atoi(second)
		if precisionErr != nil || scaleErr != nil {
			return Type{}, invalid("invalid type %q: use decimal(PRECISION,SCALE)", text)
		}
		t := Type{Kind: Decimal, Precision: precision, Scale: scale}
		return t, t.checkParameters()
	}
	if argument, ok := enclosed(name, "fixed[", "]"); ok {
		length, err := strconv.Atoi(argument)
		if err != nil {
			return Type{}, invalid("invalid type %q: use fixed[LENGTH]", text)
		}
		t := Type{Kind: Fixed, Length: length}
		return t, t.checkParameters()
	}
	for kind := Boolean; kind <= Binary; kind++ {
		if name == kind.String() && kind != Decimal && kind != Fixed {
			return Type{Kind: kind}, nil
		}
	}
	return Type{}, invalid("%q is not a type of Iceberg format version 2", text)
}

// enclosed returns the text between a prefix and a suffix, if it has both.
func enclosed(text, prefix, suffix string) (string, bool) {
	text, hasPrefix := strings.CutPrefix(text, prefix)
	text, hasSuffix := strings.CutSuffix(text, suffix)
	return text, hasPrefix && hasSuffix
}

func (t Type) checkParameters() error {
	switch {
	case t.Kind == 0:
		return invalid("the type is missing")
	case t.Kind == Other:
		return invalid("%q is not a type of Iceberg format version 2", t.Name)
	case t.Kind == Decimal && (t.Precision < 1 || t.Precision > MaxPrecision || t.Scale < 0):
		return invalid("invalid type %s: the precision must be 1 to %d, and the scale at least 0", t, MaxPrecision)
	case t.Kind == Fixed && t.Length < 1:
		return invalid("invalid type %s: the length must be positive", t)
	}
	return nil
}

func (t Type) String() string {
	switch t.Kind {
	case Decimal:
		return fmt.Sprintf("decimal(%d, %d)", t.Precision, t.Scale)
	case Fixed:
		return fmt.Sprintf("fixed[%d]", t.Length)
	case Struct:
		members := make([]string, len(t.Fields))
		for i, field := range t.Fields {
			members[i] = field.Name + ": " + field.Type.String()
		}
		return "struct<" + strings.Join(members, ", ") + ">"
	case List:
		return fmt.Sprintf("list<%s>", t.Element.Type)
	case Map:
		return fmt.Sprintf("map<%s, %s>", t.Key.Type, t.Value.Type)
	case Other:
		return t.Name
	}
	return t.Kind.String()
}

// IsPrimitive reports whether t has no nested fields.
func (t Type) IsPrimitive() bool {
	return t.Kind != Struct && t.Kind != List && t.Kind != Map
}

// Children returns the fields directly inside t. The caller must not modify them.
func (t Type) Children() []Field {
	switch t.Kind {
	case List:
		return []Field{*t.Element}
	case Map:
		return []Field{*t.Key, *t.Value}
	}
	return t.Fields
}

// Equal reports whether two types are the same, including the IDs, names and comments of nested fields.
func (t Type) Equal(other Type) bool {
	if t.Kind != other.Kind {
		return false
	}
	if t.IsPrimitive() {
		return t.Precision == other.Precision && t.Scale == other.Scale && t.Length == other.Length &&
			t.Name == other.Name
	}
	return slices.EqualFunc(t.Children(), other.Children(), func(a, b Field) bool {
		sameName := a.Name == b.Name || t.Kind != Struct
		return sameName && a.ID == b.ID && a.Required == b.Required && a.Doc == b.Doc && a.Type.Equal(b.Type)
	})
}

// Clone returns a deep copy of t.
func (t Type) Clone() Type {
	t.Fields = slices.Clone(t.Fields)
	for _, child := range []**Field{&t.Element, &t.Key, &t.Value} {
		if *child != nil {
			*child = new(**child)
		}
	}
	for _, child := range t.childPointers() {
		child.Type = child.Type.Clone()
	}
	return t
}

func (t Type) childPointers() []*Field {
	switch t.Kind {
	case List:
		return []*Field{t.Element}
	case Map:
		return []*Field{t.Key, t.Value}
	}
	children := make([]*Field, len(t.Fields))
	for i := range t.Fields {
		children[i] = &t.Fields[i]
	}
	return children
}

// AssignIDs returns a copy of t whose nested fields have the IDs after *lastID, which it advances.
func AssignIDs(t Type, lastID *int) Type {
	t = t.Clone()
	renumber(t, func(int) int {
		*lastID++
		return *lastID
	})
	return t
}

// renumber replaces the IDs inside t in the order of Iceberg's Java library: siblings before their children.
func renumber(t Type, newID func(old int) int) {
	children := t.childPointers()
	for _, child := range children {
		child.ID = newID(child.ID)
	}
	for _, child := range children {
		renumber(child.Type, newID)
	}
}

// DecimalBytes returns the fewest bytes that hold each decimal of a precision in two's complement.
func DecimalBytes(precision int) int {
	largest := exact.Pow10(precision)
	largest.Sub(largest, big.NewInt(1))
	return largest.BitLen()/8 + 1
}
