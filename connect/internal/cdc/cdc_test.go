package cdc

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func settingsWith(t *testing.T, config map[string]string) (*Settings, []connect.Problem) {
	all := map[string]string{"topic.prefix": "p"}
	maps.Copy(all, config)
	return NewSettings(connecttest.Env(t, Properties(), all).Config)
}

func tableWith(t *testing.T, config map[string]string, id TableID, columns ...Column) (*Settings, *Table) {
	s, problems := settingsWith(t, config)
	table, err := s.NewTable(id, columns, []string{columns[0].Name}, SourceSchema("source"))
	if problems != nil || err != nil {
		t.Fatal(problems, err)
	}
	return s, table
}

func text(name string, length int) Column {
	return Column{
		Name:      name,
		Schema:    &connect.Schema{Type: connect.TypeString, Optional: true},
		Length:    length,
		Character: true,
	}
}

// The names and values in these tests are those that Debezium 3.7.1 wrote.
func TestNames(t *testing.T) {
	for mode, want := range map[string][]string{
		"none":         {"p.my_app.1_order-_.Key", "b c", "9v"},
		"avro":         {"p.my_app.1_order__.Key", "b_c", "_9v"},
		"avro_unicode": {"p.my_u005fapp.1_u005forder_u002d_u005f.Key", "b_u0020c", "_u0039v"},
	} {
		_, table := tableWith(
			t,
			map[string]string{"schema.name.adjustment.mode": mode, "field.name.adjustment.mode": mode},
			TableID{"my app", "1 order-ü"},
			text("b c", -1),
			text("9v", -1),
		)
		got := []string{table.Key.Name, table.Key.Fields[0].Name, table.Value.Fields[1].Name}
		if !slices.Equal(got, want) || table.Topic != "p.my_app.1_order-_" {
			t.Errorf("%s: got %q in topic %s, want %q", mode, got, table.Topic, want)
		}
	}
}

func TestMasks(t *testing.T) {
	_, table := tableWith(t, map[string]string{
		"column.mask.hash.v2.MD5.with.salt.x":       "s.t.name",
		"column.mask.with.3.chars":                  "S.T.SECRET",
		"column.truncate.to.4.chars":                `s\.t\.(note|secret)`,
		"column.mask.hash.SHA-256.with.salt.pepper": "s.t.email", "column.exclude.list": "s.t.x{1,2}",
	}, TableID{"s", "t"}, text("name", 40), text("secret", -1), text("note", -1), text("email", 30), text("xx", -1))
	for want, row := range map[string][]any{
		"[c30bda183fad9b9347f67b694e6f32ca *** a lo 48f4b265899bbac95580a2475a2e76]": {
			"Ann", "s", "a long note", "a@example.com", "x",
		},
		"[<nil> *** <nil> <nil>]": make([]any, 5),
	} {
		if got, _ := table.value(row).(*connect.Struct); fmt.Sprint(got.Values) != want {
			t.Errorf("got %v, want %s", got.Values, want)
		}
	}
}

func TestInvalidSettings(t *testing.T) {
	for _, config := range []map[string]string{
		{"table.include.list": "a", "table.exclude.list": "b"},
		{"message.key.columns": "s.t"},
		{"column.mask.with.many.chars": "a"},
		{"column.mask.hash.CRC.with.salt.x": "a"},
		{"snapshot.select.statement.overrides": "s.t"},
	} {
		if _, problems := settingsWith(t, config); len(problems) != 1 {
			t.Errorf("%v: got %v", config, problems)
		}
	}
}

// recorder describes each record by its operation and step.
type recorder struct {
	connect.SourceTask
	records string
}

func (r *recorder) Emit(_ context.Context, record *connect.SourceRecord) error {
	op := any("-")
	if v, ok := record.Value.(*connect.Struct); ok {
		op = v.Get("op")
	}
	r.records += fmt.Sprintf("%v%v", op, record.Position.Offset)
	return nil
}

func TestRecordsOfAChange(t *testing.T) {
	a := []any{"a"}
	b := []any{"b"}
	nan := []any{math.NaN()}
	for _, c := range []struct {
		change Change
		config map[string]string
		want   string
	}{
		{Change{Op: Update, Before: a, After: b}, nil, "d1-2c3"},
		{Change{Op: Update, Before: a, After: b, Done: StepDelete}, nil, "-2c3"},
		{
			Change{Op: Update, Before: a, After: b, Done: StepTombstone},
			map[string]string{"tombstones.on.delete": "false"},
			"c3",
		},
		{Change{Op: Update, Before: a, After: b, PartialBefore: true}, nil, "u3"},
		{Change{Op: Update, Before: nan, After: nan}, nil, "u3"},
		{Change{Op: Update, Before: a, After: a}, map[string]string{"skip.messages.without.change": "true"}, ""},
		{Change{Op: Delete, Before: a}, nil, "d1-3"},
		{Change{Op: Delete, Before: a}, map[string]string{"tombstones.on.delete": "false"}, "d3"},
		{Change{Op: Delete, Before: a}, map[string]string{"skipped.operations": "d"}, ""},
		{Change{Op: Truncate}, map[string]string{"skipped.operations": "t"}, ""},
		{Change{Op: Truncate}, nil, "t3"},
	} {
		s, table := tableWith(t, c.config, TableID{"s", "t"}, text("id", -1))
		task := &recorder{}
		c.change.Table = table
		c.change.Position = func(step Step) connect.Position { return connect.Position{Offset: step} }
		err := NewEmitter(s, "test", connect.Env{}, task).Change(t.Context(), &c.change)
		if err != nil || task.records != c.want {
			t.Errorf("%c with %v: got %q and %v, want %q", c.change.Op, c.config, task.records, err, c.want)
		}
	}
}
