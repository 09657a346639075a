package formats_test

import (
	"encoding/json"
	"fmt"
	"time"

	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/formats"
	"ottla.dev/ottla/streams/streamstest"
)

func ExampleAuto() {
	type Order struct {
		Total json.Number `json:"total"`
		Day   time.Time   `json:"day"`
	}
	// For Avro or Protobuf, pass formats.NewRegistry("http://127.0.0.1:8081", nil) instead of nil.
	orders := streams.Topic[[]byte, Order]{
		Name:  "orders",
		Key:   streams.Bytes,
		Value: formats.Auto[Order](nil, "orders-value"),
	}

	// A record as Connect's JsonConverter writes it.
	record := `{"schema":{"type":"struct","fields":[
		{"field":"total","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}},
		{"field":"day","type":"int32","name":"io.debezium.time.Date"}]},
		"payload":{"total":"BOI=","day":20484}}`
	var order Order
	err := orders.Value.Decode([]byte(record), &order)
	fmt.Println(order.Total, order.Day.Format(time.DateOnly), err)
	// Output: 12.50 2026-01-31 <nil>
}

func ExampleRows() {
	type Order struct {
		Customer int64       `json:"customer"`
		Total    json.Number `json:"total"`
		Shipped  *time.Time  `json:"shipped"`
	}
	type Customer struct {
		Name string `json:"name"`
	}
	orders := formats.Rows[int64, Order](nil, "shop.public.orders")
	customers := formats.Rows[int64, Customer](nil, "shop.public.customers")

	b := streams.NewBuilder()
	bills := streams.JoinForeignKey(streams.TableOf(b, orders), streams.TableOf(b, customers), "bills",
		func(_ int64, o Order) (int64, bool) { return o.Customer, true },
		func(o Order, c Customer) string { return c.Name + " owes " + o.Total.String() })

	d := streamstest.New(nil, b, streamstest.Partitions(3))
	streamstest.Write(d, customers, 7, Customer{"Ann"})
	streamstest.Write(d, orders, 1, Order{Customer: 7, Total: "12.50"})
	fmt.Println(bills.Get(d.State(), 1))
	streamstest.Truncate(d, customers)
	_, found, _ := bills.Get(d.State(), 1)
	fmt.Println(found)
	// Output:
	// Ann owes 12.50 true <nil>
	// false
}

func ExampleAvro() {
	type Order struct {
		Customer string `json:"customer"`
		Total    int64  `json:"total"`
	}
	const orderSchema = `{"type":"record","name":"Order","fields":[
		{"name":"customer","type":"string"},{"name":"total","type":"long"}]}`
	registry := formats.NewRegistry("http://127.0.0.1:8081", nil)
	orders := streams.NewTopic("orders", streams.String, formats.Avro[Order](registry, orderSchema))

	b := streams.NewBuilder()
	streams.From(b, streams.NewTopic("orders-json", streams.String, streams.JSON[Order]())).To(orders)
	description, _ := b.Describe() // the registry is not called before the first record
	fmt.Print(description)
	// Output:
	// Sub-topology 0
	//   1. From: from topic orders-json
	//   2. To: from 1, to topic orders
}
