package task

import (
	"testing"

	"ottla.dev/ottla/connect"
)

func TestAnErrorKeepsTheTableOfAChangeEvent(t *testing.T) {
	event := &connect.Struct{
		Schema: &connect.Schema{Fields: []connect.Field{{Name: "op"}, {Name: "source"}, {Name: "after"}}},
		Values: []any{"c", map[string]any{"table": "orders"}, map[string]any{"total": 12.345, "__table": "orders"}},
	}
	if got := hideRow("table orders rounds 12.345", nil, event); got != "table orders rounds [hidden]" {
		t.Errorf("got %q", got)
	}
}
