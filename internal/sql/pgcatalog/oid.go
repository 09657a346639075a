package pgcatalog

import "ottla.dev/ottla/internal/data/value"

// typeOIDs are the OIDs of a type and of its arrays.
type typeOIDs struct {
	name          string // value.Type.Name
	scalar, array uint32
}

const (
	textOID    = 25
	jsonbOID   = 3802
	bpcharOID  = 1042
	varcharOID = 1043
	numericOID = 1700

	// lengthHeader is included in the modifiers of numeric, char and varchar.
	lengthHeader = 4
	// allIntervalFields is the upper half of the modifier of an interval that has only a precision.
	allIntervalFields = 0x7fff
	scaleMask         = 0x7ff
)

func knownTypes() [28]typeOIDs {
	return [...]typeOIDs{
		{"bigint", 20, 1016},
		{"text", textOID, 1009},
		{"integer", 23, 1007},
		{"boolean", 16, 1000},
		{"bytea", 17, 1001},
		{`"char"`, 18, 1002},
		{"name", 19, 1003},
		{"smallint", 21, 1005},
		{"regproc", 24, 1008},
		{"oid", 26, 1028},
		{"json", 114, 199},
		{"real", 700, 1021},
		{"double precision", 701, 1022},
		{"bpchar", bpcharOID, 1014},
		{"varchar", varcharOID, 1015},
		{"date", 1082, 1182},
		{"time", 1083, 1183},
		{"timestamp", 1114, 1115},
		{"timestamptz", 1184, 1185},
		{"interval", 1186, 1187},
		{"numeric", numericOID, 1231},
		{"regclass", 2205, 2210},
		{"void", 2278, 0},
		{"regtype", 2206, 2211},
		{"uuid", 2950, 2951},
		{"jsonb", jsonbOID, 3807},
		{"regnamespace", 4089, 4090},
		{"regrole", 4096, 4097},
	}
}

// OID returns PostgreSQL's identifier of a type. An enum is text, and the unknown type is jsonb.
func OID(t value.Type) uint32 {
	isArray := t.Kind == value.Array
	if isArray {
		t = t.Element()
	}
	if t.IsEnum() {
		t = value.TypeText()
	}
	for _, known := range knownTypes() {
		switch {
		case known.name != t.Name:
		case isArray:
			return known.array
		default:
			return known.scalar
		}
	}
	return jsonbOID
}

// TypeOfOID returns the type with an OID, and reports whether Ottla has it.
func TypeOfOID(oid uint32) (value.Type, bool) {
	for _, known := range knownTypes() {
		if oid != known.scalar && oid != known.array {
			continue
		}
		t, err := value.ParseType(known.name)
		if oid == known.array {
			t = value.ArrayOf(t)
		}
		return t, err == nil
	}
	return value.Type{}, false
}

// Modifier returns the length or precision of a type as pg_attribute.atttypmod encodes it, or -1.
func Modifier(t value.Type) int32 {
	if t.Kind == value.Array {
		t = t.Element()
	}
	switch {
	case !t.Sized:
		return -1
	case t.Kind == value.Numeric:
		return int32(t.Precision<<16|t.Scale&scaleMask) + lengthHeader
	case t.Kind == value.Text:
		return int32(t.Precision) + lengthHeader
	case t.Kind == value.Interval:
		return int32(allIntervalFields<<16 | t.Precision)
	}
	return int32(t.Precision)
}
