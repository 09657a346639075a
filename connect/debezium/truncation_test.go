package debezium

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func TestATruncationInAMergedTopicNeedsADecision(t *testing.T) {
	text := &connect.Schema{Type: connect.TypeString}
	source := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{{Name: "table", Schema: text}}}
	event := &connect.Schema{Type: connect.TypeStruct, Name: "t.Envelope", Fields: []connect.Field{
		{Name: "op", Schema: text}, {Name: "source", Schema: source},
	}}
	for _, c := range []struct {
		topic, table string
		properties   map[string]string
		rejected     bool
	}{
		{topic: "shop.public.orders", table: "orders"},
		{topic: "orders", table: "orders"},
		{topic: "shop.public.my_orders", table: "my orders"},
		{topic: "shop.orders", table: "orders_1", rejected: true},
		{topic: "shop.orders", table: "orders_1", properties: map[string]string{dropTruncations: "false"}},
	} {
		value := connect.NewStruct(event).Set("op", "t").Set("source", connect.NewStruct(source).Set("table", c.table))
		transform := connecttest.New(t, extractNewRecordState(), c.properties).(*unwrapper)
		keep, err := transform.KeepTruncation(&connect.Record{ValueSchema: event, Value: value}, c.topic)
		if !keep || (err != nil) != c.rejected {
			t.Errorf("%+v: got %v, %v", c, keep, err)
		}
	}
}
