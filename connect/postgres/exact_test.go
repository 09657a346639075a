package postgres

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
)

// exactOf converts one value as a task does, and describes the result.
func exactOf(t *testing.T, a attribute, typ, text string, properties ...string) string {
	t.Helper()
	s := settingsWith(t, properties...)
	a.name = "v"
	described, c := s.types.column(a, typeNamed(typ), true)
	tbl := &table{relation: relation{columns: []attribute{a}}, columns: []column{c}}
	tbl.Table = must(s.NewTable(cdc.TableID{Name: "t"}, []cdc.Column{described}, nil, plain(connect.TypeString)))
	value := must(tbl.decode(&tuple{values: [][]byte{[]byte(text)}}))[0]
	v, isExact := value.(exactvalue.Value)
	switch {
	case !isExact:
		return "plain"
	case v.Text != text:
		return "the text " + v.Text
	case v.Equivalent:
		return "equivalent"
	}
	return fmt.Sprint("stand-in ", v.StandIn)
}

func TestValuesThatTheirFieldsCannotHoldAreExact(t *testing.T) {
	for _, c := range []struct {
		typ        string
		a          attribute
		text, want string
		mode       []string
	}{
		{"numeric", attribute{typmod: numeric12x2}, "1.50", "plain", nil},
		{"numeric", attribute{typmod: numeric12x2}, "NaN", "stand-in <nil>", nil},
		{"numeric", attribute{typmod: numeric12x2, notNull: true}, "NaN", "stand-in 0.00", nil},
		{"numeric", attribute{typmod: -1}, "-Infinity", "stand-in <nil>", nil},
		{"numeric", attribute{typmod: -1}, "100", "plain", nil},
		{"numeric", attribute{typmod: -1}, "1.50", "equivalent", nil},
		{"numeric", attribute{typmod: -1}, "1.50", "plain", []string{verbatimProperty, "true"}},
		{"_numeric", attribute{typmod: -1}, "{1,NULL,1.0}", "equivalent", nil},
		{"_numeric", attribute{typmod: numeric12x2, notNull: true}, "{NaN}", "stand-in [<nil>]", nil},
		{"interval", attribute{typmod: -1}, "23:00:00", "plain", nil},
		{"interval", attribute{typmod: -1}, "1 day", "equivalent", nil},
		{"interval", attribute{typmod: -1}, "-24:00:00", "equivalent", nil},
		{"interval", attribute{typmod: -1}, "1 mon", "stand-in 2629800000000", nil},
		{"interval", attribute{typmod: -1}, "infinity", "stand-in <nil>", nil},
		{"interval", attribute{typmod: -1}, "1 mon", "plain", []string{"interval.handling.mode", "numeric"}},
		{"timetz", attribute{typmod: -1}, "10:00:00+00", "plain", nil},
		{"timetz", attribute{typmod: -1}, "10:00:00+02", "equivalent", nil},
		{"timetz", attribute{typmod: -1}, "24:00:00+00", "stand-in 00:00:00Z", nil},
		{"timetz", attribute{typmod: -1}, "10:00:00+02", "plain", []string{verbatimProperty, "true"}},
		{"timetz", attribute{typmod: -1}, "10:00:00+02:00:01", "equivalent", []string{verbatimProperty, "true"}},
		{"varbit", attribute{typmod: -1}, "0010", "stand-in [2]", nil},
		{"varbit", attribute{typmod: 8}, "10", "stand-in [2]", nil},
		{"varbit", attribute{typmod: -1}, "10", "plain", nil},
		{"bit", attribute{typmod: 4}, "0010", "plain", nil},
		{"_int4", attribute{typmod: -1}, "{{1},{2}}", "stand-in <nil>", nil},
		{"_int4", attribute{typmod: -1, notNull: true}, "{{1},{2}}", "stand-in []", nil},
		{"_int4", attribute{typmod: -1}, "[0:1]={7,8}", "stand-in [7 8]", nil},
		{"timestamp", attribute{typmod: -1}, "294276-01-01 00:00:00", "stand-in <nil>", nil},
		{"_money", attribute{typmod: -1}, "{$1.00}", "plain", nil}, // as text
	} {
		if got := exactOf(t, c.a, c.typ, c.text, c.mode...); got != c.want {
			t.Errorf("%s %s with %v: got %s, want %s", c.typ, c.text, c.mode, got, c.want)
		}
	}
}

func TestUnknownTypesAreTextUnlessTheConfigSaysOtherwise(t *testing.T) {
	for want, properties := range map[string][]string{
		"STRING":   nil,
		"BYTES":    {unknownsProperty, "true"},
		"left out": {unknownsProperty, "false"},
		"earlier":  {earlierUnknowns().Property, earlierUnknowns().Value},
	} {
		described, _ := settingsWith(t, properties...).types.column(attribute{}, typeNamed("pg_lsn"), true)
		isLeftOut := want == "left out" || want == "earlier"
		if (described.Schema == nil) != isLeftOut || !isLeftOut && described.Schema.Type.String() != want {
			t.Errorf("%v: got %+v, want %s", properties, described.Schema, want)
		}
	}
}
