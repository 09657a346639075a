package transform

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/internal/text/java"
)

func cast() []plugin {
	const doc = "Converts fields, or the whole key or value, to another type. " +
		"A cast to an integer or a boolean drops a fraction, and one to a float gives the nearest value. " +
		"Bytes can become a string in base64, and a date or time its number or its text in ISO 8601 (UTC)."
	return keyAndValue("Cast", doc, connect.ConfigDef{
		{
			Name: "spec", Type: connect.PropertyList, Required: true, Check: notEmpty,
			Doc: "Pairs of the form `field:type`, or one type for the whole. " +
				"The types are int8, int16, int32, int64, float32, float64, boolean and string.",
		},
		replaceNullProperty(),
		badrecord.InexactValues("", "Whether a number beyond the type's range, a NaN as an integer, and a string "+
			"other than `true` or `false` as a boolean are errors, or give what Java gives: 44 for 300 as an int8."),
	}, newCaster)
}

type caster struct {
	whole    connect.Type
	names    []string
	types    map[string]connect.Type
	defaults bool
	inexact  bool // see badrecord.InexactProperty
	plans    reshape.Plans
}

func newCaster(cfg connect.Config) (edit, error) {
	t := &caster{types: map[string]connect.Type{}, defaults: cfg.Bool(replaceNull)}
	t.inexact = badrecord.AcceptsInexact(cfg)
	spec := cfg.List("spec")
	for _, element := range spec {
		name, typeName, isField := strings.Cut(element, ":")
		if !isField {
			typeName = name
		}
		to := connect.TypeInt8
		for to <= connect.TypeString && !strings.EqualFold(to.String(), strings.TrimSpace(typeName)) {
			to++
		}
		name = strings.TrimSpace(name)
		switch {
		case to > connect.TypeString:
			return nil, fmt.Errorf(
				"invalid type %q in spec; use int8, int16, int32, int64, float32, float64, boolean or string", typeName)
		case isField:
			t.names = append(t.names, name)
			t.types[name] = to
		case len(spec) > 1:
			return nil, errors.New("invalid spec: a type without a field name must be its only element")
		default:
			t.whole = to
		}
	}
	t.names = inHashOrder(t.names, java.DefaultCapacity)
	return t.apply, nil
}

func (t *caster) apply(d datum, _ *connect.Record, _ *connect.Origin) (_ datum, err error) {
	switch {
	case d.value == nil:
		return d, nil
	case t.whole != 0:
		return t.castWhole(d)
	case d.schema == nil:
		return editMap(d.value, func(m connect.Map, b *convert.MapBuilder) error {
			for _, name := range t.names {
				value, err := t.cast(nil, lookup(m, name), t.types[name])
				if err != nil {
					return inField(name, err)
				}
				b.Put(name, value)
			}
			return nil
		})
	}
	v, err := asStruct(d.value)
	if err != nil {
		return d, err
	}
	plan, err := t.plans.Get(d.schema, t.plan)
	if err != nil {
		return d, err
	}
	out, err := t.castFields(plan, v)
	return datum{plan.Schema, out}, err
}

func (t *caster) castWhole(d datum) (datum, error) {
	value, err := t.cast(d.schema, d.value, t.whole)
	if err != nil || d.schema == nil {
		return datum{nil, value}, err
	}
	plan, err := t.plans.Get(d.schema, func(s *connect.Schema) (_ *reshape.Plan, err error) {
		to := reshape.Basics(s)
		to.Type = t.whole
		to.Optional = s.Optional
		if convert.TypeOf(d.value) == 0 { // Kafka keeps a logical type's name, which no converter then accepts
			to.Name = ""
			to.Version = 0
			to.Parameters = nil
		}
		to.Default, err = t.cast(s, s.Default, t.whole)
		return &reshape.Plan{Schema: to}, err
	})
	return datum{plan.Schema, value}, err
}

func (t *caster) plan(s *connect.Schema) (_ *reshape.Plan, err error) {
	plan := reshape.Select(s, nil)
	plan.Schema.Optional = s.Optional
	for i, f := range s.Fields {
		if to, ok := t.types[f.Name]; ok {
			field := &connect.Schema{Type: to, Optional: f.Schema.Optional}
			if field.Default, err = t.cast(f.Schema, f.Schema.Default, to); err != nil {
				return nil, inField(f.Name, fmt.Errorf("default: %w", err))
			}
			plan.Schema.Fields[i].Schema = field
		}
	}
	if v, ok := s.Default.(*connect.Struct); ok {
		plan.Schema.Default, err = t.castFields(plan, v)
	}
	return plan, err
}

func (t *caster) castFields(plan *reshape.Plan, v *connect.Struct) (_ *connect.Struct, err error) {
	out := plan.Apply(v, t.defaults)
	for _, name := range t.names {
		if i := v.Schema.Index(name); i >= 0 {
			if out.Values[i], err = t.cast(v.Schema.Fields[i].Schema, out.Values[i], t.types[name]); err != nil {
				return nil, inField(name, err)
			}
		}
	}
	return out, nil
}

// cast is castValue, but rejects a result that does not stand for the value.
func (t *caster) cast(s *connect.Schema, value any, to connect.Type) (any, error) {
	// A cast of an approximation is what the user has asked for. A stand-in for NaN says nothing about the value, and
	// neither does its cast, so the exact value stays with the field.
	if v, isExact := value.(exactvalue.Value); isExact && (v.StandIn == nil || isNotFinite(v.Text)) {
		var err error
		v.StandIn, err = t.cast(s, v.StandIn, to)
		return v, err
	} else if isExact {
		return nil, nil
	}
	result, err := castValue(s, value, to)
	if err != nil || t.inexact || standsFor(result, s, value) {
		return result, err
	}
	return nil, fmt.Errorf("cannot cast %s to %v, which has no such value; use another type, or set the transform's "+
		"%s for Java's result", convert.Describe(value), to, badrecord.AcceptInexact)
}

func isNotFinite(number string) bool {
	return number == "NaN" || strings.TrimPrefix(number, "-") == "Infinity"
}

// castValue converts a scalar as Java does.
func castValue(s *connect.Schema, value any, to connect.Type) (any, error) {
	if value == nil {
		return nil, nil
	}
	if to == connect.TypeString && convert.TypeOf(value) <= connect.TypeBytes {
		return string(convert.AppendText(nil, value)), nil
	}
	switch v := value.(type) {
	case int8:
		return fromInteger(int64(v), to), nil
	case int16:
		return fromInteger(int64(v), to), nil
	case int32:
		return fromInteger(int64(v), to), nil
	case int64:
		return fromInteger(v, to), nil
	case float32:
		return fromFloat(float64(v), to), nil
	case float64:
		return fromFloat(v, to), nil
	case bool:
		if v {
			return fromInteger(1, to), nil
		}
		return fromInteger(0, to), nil
	case string:
		return fromString(v, to)
	case time.Time:
		n, err := convert.TimeNumber(s, v)
		return fromInteger(n, to), err
	case connect.Decimal:
		if to == connect.TypeFloat32 || to == connect.TypeFloat64 {
			return fromString(convert.ToString(v), to)
		}
		whole, _ := v.Rescale(0)
		low := new(big.Int).And(whole.Unscaled, new(big.Int).SetUint64(math.MaxUint64))
		return fromInteger(int64(low.Uint64()), to), nil
	}
	return nil, fmt.Errorf("cannot cast %s to %v", convert.Describe(value), to)
}

func fromInteger(n int64, to connect.Type) any {
	switch to {
	case connect.TypeFloat32:
		return float32(n)
	case connect.TypeFloat64:
		return float64(n)
	case connect.TypeBoolean:
		return n != 0
	default:
		return convert.Integer(to, n)
	}
}

// fromFloat truncates and saturates; a type narrower than 32 bits then keeps the low bits.
func fromFloat(f float64, to connect.Type) any {
	switch {
	case to == connect.TypeFloat32:
		return float32(f)
	case to == connect.TypeFloat64:
		return f
	case math.IsNaN(f):
		return fromInteger(0, to)
	case to < connect.TypeInt64:
		return fromInteger(int64(max(math.MinInt32, min(f, math.MaxInt32))), to)
	case f >= 1<<63:
		return fromInteger(math.MaxInt64, to)
	}
	return fromInteger(int64(max(f, math.MinInt64)), to)
}

func fromString(s string, to connect.Type) (any, error) {
	switch to {
	case connect.TypeBoolean:
		return strings.EqualFold(s, "true"), nil
	case connect.TypeFloat32, connect.TypeFloat64:
		s = strings.TrimFunc(s, func(r rune) bool { return r <= ' ' })
		word := strings.TrimLeft(s, "+-")
		if word == "NaN" {
			s = word
		} else if n := len(s); n > 0 && strings.IndexByte("fFdD", s[n-1]) >= 0 {
			s = s[:n-1]
		}
		f, err := strconv.ParseFloat(s, 32<<(to-connect.TypeFloat32))
		if (err == nil || errors.Is(err, strconv.ErrRange)) &&
			(word == "NaN" || word == "Infinity" || !strings.ContainsAny(s, "iInN_")) {
			return fromFloat(f, to), nil
		}
	default:
		if n, err := strconv.ParseInt(s, 10, 8<<(to-connect.TypeInt8)); err == nil {
			return convert.Integer(to, n), nil
		}
	}
	return nil, fmt.Errorf("cannot cast the string to %v: it is not a number of that type, or is out of its range", to)
}
