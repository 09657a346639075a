package connect_test

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
)

func TestDecimalTextAndBytes(t *testing.T) {
	for _, c := range []struct {
		in, text, bytes string
		scale           int
	}{
		{"12345.67", "12345.67", "12d687", 2},
		{"0", "0", "00", 0},
		{"-0.050", "-0.050", "ce", 3},
		{"128", "128", "0080", 0},
		{"-128", "-128", "80", 0},
		{"-129", "-129", "ff7f", 0},
		{"1.5e3", "1500", "0f", -2},
		{"+.5", "0.5", "05", 1},
	} {
		d, err := connect.ParseDecimal(c.in)
		if err != nil {
			t.Fatal(err)
		}
		back := connect.DecimalFromBytes(d.Bytes(), d.Scale)
		if d.Scale != c.scale || hex.EncodeToString(d.Bytes()) != c.bytes || back.String() != c.text {
			t.Errorf("%s: scale %d, bytes %x, text %s", c.in, d.Scale, d.Bytes(), back)
		}
	}
	for _, in := range []string{
		"", ".", "1.2.3", ".-5", "NaN", "1e", "1e999999999", "1e-9223372036854775808", "1_000",
	} {
		if d, err := connect.ParseDecimal(in); err == nil {
			t.Errorf("%q was parsed with scale %d", in, d.Scale)
		}
	}
	d, _ := connect.ParseDecimal("1.250")
	if r, exact := d.Rescale(2); !exact || r.String() != "1.25" {
		t.Errorf("scale 2: %v, %v", r, exact)
	}
	if _, exact := d.Rescale(1); exact {
		t.Error("dropping a 5 was reported as exact")
	}
}

func TestParseConfig(t *testing.T) {
	def := connect.ConfigDef{
		{Name: "topic.prefix", Aliases: []string{"server.name"}, Required: true},
		{Name: "mode", Values: []string{"insert", "upsert"}, Default: "insert"},
		{Name: "batch.size", Type: connect.PropertyInt, Default: "10", Check: connect.AtLeast(1)},
		{Name: "operations", Type: connect.PropertyList, Values: []string{"c", "d"}},
		{Name: "password", Type: connect.PropertyPassword, Values: []string{"x"}},
		{Name: "signals", Unsupported: "signals are not read"},
		{Name: "mask.*.chars", Type: connect.PropertyBoolean},
	}
	cfg, problems := def.Parse(map[string]string{
		"server.name": " p ", "mode": "UPSERT", "operations": "C, d,", "mask.3.chars": "TRUE", "other": "x",
	})
	if problems != nil {
		t.Fatal(problems)
	}
	if cfg.String("topic.prefix") != "p" || cfg.String("mode") != "upsert" || cfg.Int("batch.size") != 10 ||
		!slices.Equal(cfg.List("operations"), []string{"c", "d"}) || cfg.WithPrefix("mask.")["3.chars"] != "TRUE" ||
		cfg.IsSet("batch.size") {
		t.Errorf("parsed as %+v", cfg)
	}
	_, problems = def.Parse(map[string]string{
		"mode": "merge", "batch.size": "0", "operations": "u", "password": "hunter2", "signals": "t",
		"mask.3.chars": "2",
	})
	var names []string
	for _, p := range problems {
		names = append(names, p.Property)
	}
	want := []string{"topic.prefix", "mode", "batch.size", "operations", "password", "signals", "mask.3.chars"}
	if !slices.Equal(names, want) {
		t.Errorf("problems with %v, want %v", names, want)
	}
	text := connect.Errors(problems).Error()
	if strings.Contains(text, "hunter2") ||
		!strings.Contains(text, `invalid value "merge": must be one of: insert, upsert`) {
		t.Error(text)
	}
}
