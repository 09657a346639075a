package codec

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

// name makes a name valid in Avro and Protobuf if scrub.invalid.names is set. Like Confluent's
// converters, it encodes the name as Java does for a URL, and then replaces what is not allowed.
func (o options) name(name string) string {
	if !o.scrub || name == "" {
		return name
	}
	var out []byte
	if c := name[0]; c >= '0' && c <= '9' || c == '_' && o.noLeadingUnderscore {
		out = append(out, 'x')
	}
	for _, c := range []byte(name) {
		switch {
		case c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z':
			out = append(out, c)
		case strings.IndexByte("_ .-*", c) >= 0:
			out = append(out, '_')
		default:
			out = fmt.Appendf(out, "_%02X", c)
		}
	}
	return string(out)
}

func (o options) fullName(name string) string {
	parts := strings.Split(name, ".")
	for i, p := range parts {
		parts[i] = o.name(p)
	}
	return strings.Join(parts, ".")
}

// orDefault replaces a null with the schema's default.
func (o options) orDefault(s *connect.Schema, v any) any {
	if v == nil && (!o.keepNulls || !s.Optional) {
		return s.Default
	}
	return v
}

func mismatch(s *connect.Schema, v any) error {
	if v == nil {
		return fmt.Errorf("null in a required %s", s.Type)
	}
	return fmt.Errorf("a value of Go type %T does not match the schema type %s", v, s.Type)
}

func inField(name string, err error) error { return fmt.Errorf("field %s: %w", name, err) }

// integerOf returns the number of an integer or of a logical type of time.
func integerOf(s *connect.Schema, v any) (int64, error) {
	if t, ok := v.(time.Time); ok {
		return convert.TimeNumber(s, t)
	}
	n, ok := reshape.Int64(v)
	if !ok {
		return 0, mismatch(s, v)
	}
	// A source may put an int64 into an INT32 field. A reader would truncate or reject a number that is too large.
	if isInteger(s.Type) && !fits(s.Type, n) {
		return 0, fmt.Errorf("the number is out of range for %s", s.Type)
	}
	return n, nil
}

// fits reports whether an integer type can hold n.
func fits(t connect.Type, n int64) bool {
	bits := 8 << (t - connect.TypeInt8)
	return n<<(64-bits)>>(64-bits) == n
}

// fromInteger is the inverse of integerOf.
func fromInteger(s *connect.Schema, n int64) (any, error) {
	if !fits(s.Type, n) {
		return nil, fmt.Errorf("%d is out of range for %s", n, s.Type)
	}
	switch s.Name {
	case connect.DateName:
		return time.Unix(n*86400, 0).UTC(), nil
	case connect.TimeName, connect.TimestampName:
		return time.UnixMilli(n).UTC(), nil
	}
	return convert.Integer(s.Type, n), nil
}

func isInteger(t connect.Type) bool { return t >= connect.TypeInt8 && t <= connect.TypeInt64 }

func floatOf(s *connect.Schema, v any) (float64, error) {
	switch v := v.(type) {
	case float32:
		return float64(v), nil
	case float64:
		return v, nil
	}
	n, err := integerOf(s, v)
	return float64(n), err
}

// scaleOf returns the scale of a decimal schema. Schemas from a registry are checked with checkScale.
func scaleOf(s *connect.Schema) int {
	scale, _ := strconv.Atoi(s.Parameter("scale")) // a missing scale is 0
	return scale
}

func checkScale(scale int) error {
	if scale < -connect.MaxDecimalExponent || scale > connect.MaxDecimalExponent {
		return fmt.Errorf("the scale %d of a decimal is out of range", scale)
	}
	return nil
}

func rescaled(d connect.Decimal, scale int) (connect.Decimal, error) {
	if d.Scale == scale {
		return d, nil
	}
	if err := errors.Join(checkScale(d.Scale), checkScale(scale)); err != nil {
		return d, err
	}
	out, exact := d.Rescale(scale)
	if !exact {
		return d, fmt.Errorf("a decimal of scale %d does not fit the scale %d", d.Scale, scale)
	}
	return out, nil
}

// An allowance bounds the number of values that one record decodes to. Without it, a few bytes
// could stand for many empty structs with many fields each.
type allowance int64

func allowanceFor(data []byte) allowance { return 200_000 + 4*allowance(len(data)) }

// use accounts for n values. A nil allowance has no bound.
func (a *allowance) use(n int) error {
	if a != nil {
		if *a -= allowance(n); *a < 0 {
			return errors.New("too many values for the size of the record: the limit is 200,000 and four per byte")
		}
	}
	return nil
}

// A budget bounds the Connect schema made from a registry's schema, in which types can be shared
// or recursive.
type budget struct{ nodes, depth int }

func (b *budget) enter() error {
	b.nodes++
	if b.depth++; b.depth > 100 || b.nodes > 100_000 {
		return errors.New(
			"the schema is recursive, or has more than 100 levels or 100,000 fields, which is not supported")
	}
	return nil
}

func (b *budget) leave() { b.depth-- }

// innermost keeps the error of an exceeded budget from being wrapped at every level.
func (b *budget) innermost(name string, err error) error {
	if b.depth > 10 {
		return err
	}
	return inField(name, err)
}
