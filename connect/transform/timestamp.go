package transform

import (
	"errors"
	"fmt"
	"math"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/internal/text/java"
)

func timestampConverter() []plugin {
	const doc = "Converts a time between a string, a Unix time in an INT64, and the types Date, Time and Timestamp. " +
		"It works in UTC and keeps milliseconds."
	return keyAndValue("TimestampConverter", doc, connect.ConfigDef{
		{Name: "field", Doc: "The field to convert. If it is empty, the whole key or value is converted."},
		{
			Name:     "target.type",
			Required: true,
			Values:   []string{"string", "unix", "Date", "Time", "Timestamp"},
			Doc:      "The result's type.",
		},
		{
			Name: "format", Check: checkDatePattern,
			Doc: "A pattern of Java's SimpleDateFormat, in English, to write or parse strings. " +
				"As in Java, `S` counts milliseconds and is not a fraction. " +
				"A parsed zone is an offset, or an abbreviation such as UTC, CET or PST of Europe, Japan or the United States.",
		},
		{
			Name:    "unix.precision",
			Default: "milliseconds",
			Values:  []string{"seconds", "milliseconds", "microseconds", "nanoseconds"},
			Doc:     "The unit of Unix times.",
		},
		replaceNullProperty(),
		badrecord.InexactValues("", "Whether a text such as 30 February, a fraction of a second without exactly three "+
			"digits, and a Unix time beyond an INT64 are errors, or give the other time that Java gives."),
	}, newTimeConverter)
}

type timeConverter struct {
	field, target string
	format        *java.DateFormat // nil if there is none
	perSecond     int64            // units of a Unix time
	defaults      bool
	inexact       bool // see badrecord.InexactProperty
	required      *connect.Schema
	optional      *connect.Schema
	plans         reshape.Plans
}

func newTimeConverter(cfg connect.Config) (_ edit, err error) {
	t := &timeConverter{field: cfg.String("field"), target: cfg.String("target.type"), defaults: cfg.Bool(replaceNull)}
	t.inexact = badrecord.AcceptsInexact(cfg)
	t.perSecond = map[string]int64{
		"seconds": 1, "milliseconds": 1e3, "microseconds": 1e6, "nanoseconds": 1e9,
	}[cfg.String("unix.precision")]
	t.required = map[string]*connect.Schema{
		"string": {Type: connect.TypeString}, "unix": {Type: connect.TypeInt64},
		"Date": connect.DateSchema(), "Time": connect.TimeSchema(), "Timestamp": connect.TimestampSchema(),
	}[t.target]
	t.optional = t.required.AsOptional()
	if pattern := cfg.String("format"); pattern != "" {
		t.format, err = java.NewDateFormat(pattern)
	} else if t.target == "string" {
		err = errors.New("target.type=string requires the property format")
	}
	return t.apply, err
}

func (t *timeConverter) schema(from *connect.Schema) *connect.Schema {
	switch {
	case from == nil:
		return nil
	case from.Optional:
		return t.optional
	}
	return t.required
}

func (t *timeConverter) apply(d datum, _ *connect.Record, _ *connect.Origin) (datum, error) {
	switch {
	case t.field == "" || d.schema == nil && d.value == nil:
		value, err := t.convert(d.value)
		return datum{t.schema(d.schema), value}, err
	case d.schema == nil:
		return editMap(d.value, func(m connect.Map, b *convert.MapBuilder) error {
			value, err := t.convert(lookup(m, t.field))
			b.Put(t.field, value)
			return inField(t.field, err)
		})
	case d.schema.Type != connect.TypeStruct:
		return d, errShape("a struct", d.value)
	}
	plan, err := t.plans.Get(d.schema, t.plan)
	if err != nil {
		return d, err
	}
	value, err := t.convertField(plan, d.value)
	return datum{plan.Schema, value}, err
}

func (t *timeConverter) plan(s *connect.Schema) (_ *reshape.Plan, err error) {
	plan := reshape.Select(s, nil)
	plan.Schema.Optional = s.Optional
	if i := s.Index(t.field); i >= 0 {
		plan.Schema.Fields[i].Schema = t.schema(s.Fields[i].Schema)
	}
	plan.Schema.Default, err = t.convertField(plan, s.Default)
	return plan, err
}

func (t *timeConverter) convertField(plan *reshape.Plan, value any) (any, error) {
	if value == nil {
		return nil, nil
	}
	v, err := asStruct(value)
	if err != nil {
		return nil, err
	}
	out := plan.Apply(v, t.defaults)
	if i := v.Schema.Index(t.field); i >= 0 {
		out.Values[i], err = t.convert(out.Values[i])
	}
	return out, inField(t.field, err)
}

func (t *timeConverter) convert(value any) (any, error) {
	if value == nil {
		return nil, nil
	}
	millis, err := t.millis(value)
	if err != nil {
		return nil, err
	}
	const day = 24 * 60 * 60 * 1000
	clock := (millis%day + day) % day
	switch t.target {
	case "string":
		return string(t.format.Append(nil, time.UnixMilli(millis).UTC())), nil
	case "unix":
		return t.rescale(millis, 1e3, t.perSecond)
	case "Date":
		millis -= clock
	case "Time":
		millis = clock
	}
	return time.UnixMilli(millis).UTC(), nil
}

// millis returns a value as milliseconds since 1970.
func (t *timeConverter) millis(value any) (int64, error) {
	switch v := value.(type) {
	case time.Time:
		return v.UnixMilli(), nil
	case int64:
		return t.rescale(v, t.perSecond, 1e3)
	case string:
		if t.format == nil {
			return 0, errors.New("parsing a string requires the property format")
		}
		parsed, exact, err := t.format.ParseExact(v, time.Now())
		if err == nil && !exact {
			err = t.changed("the text has a field out of its range, or a fraction of a second without three digits")
		}
		return parsed.UnixMilli(), err
	}
	return 0, fmt.Errorf("cannot convert %s to a time; it must be a STRING, an INT64, a Date, a Time or a Timestamp",
		convert.Describe(value))
}

// rescale converts between units, given per second. Like Java, it truncates, and saturates if that is accepted.
func (t *timeConverter) rescale(n, from, to int64) (int64, error) {
	const overflow = "the time is beyond the range of an INT64 with this unix.precision"
	switch factor := to / from; {
	case factor == 0:
		return n / (from / to), nil
	case n > math.MaxInt64/factor:
		return math.MaxInt64, t.changed(overflow)
	case n < math.MinInt64/factor:
		return math.MinInt64, t.changed(overflow)
	default:
		return n * factor, nil
	}
}

// changed returns the error for a value that Java converts to another time, or nil if that is accepted.
func (t *timeConverter) changed(reason string) error {
	if t.inexact {
		return nil
	}
	return fmt.Errorf("%s; for the other time that Java gives, set the transform's %s", reason, badrecord.AcceptInexact)
}
