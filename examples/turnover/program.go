package main

import (
	"fmt"
	"time"

	"ottla.dev/ottla/streams"
)

type product struct {
	Category string `json:"category"`
	Price    int64  `json:"price"`
}

type order struct {
	Product  string `json:"product"`
	Quantity int64  `json:"quantity"`
}

type sale struct {
	Category string `json:"category"`
	Amount   int64  `json:"amount"`
}

type turnover struct {
	Minute time.Time `json:"minute"`
	Amount int64     `json:"amount"`
}

// program is the steps of the application, with the topics and the table that are used outside of them.
type program struct {
	builder  *streams.Builder
	products streams.Topic[string, product]
	orders   streams.Topic[string, order]
	turnover streams.Topic[string, turnover]
	totals   streams.Table[string, int64]
}

const rejectedOrders = "rejected-orders"

func newProgram() *program {
	p := &program{
		builder:  streams.NewBuilder(),
		products: streams.NewTopic("products", streams.String, streams.JSON[product]()),
		orders:   streams.NewTopic("orders", streams.String, streams.JSON[order]()),
		turnover: streams.NewTopic("turnover", streams.String, streams.JSON[turnover]()),
	}
	p.builder.OnError(streams.DeadLetters(rejectedOrders))

	type priced struct {
		order   order
		product *product
	}
	joined := streams.LeftJoinGlobal(streams.From(p.builder, p.orders), streams.GlobalTableOf(p.builder, p.products),
		func(_ string, o order) string { return o.Product },
		func(o order, p *product) priced { return priced{o, p} })
	sales := streams.TryMapValues(joined, func(j priced) (sale, error) {
		if j.product == nil {
			return sale{}, fmt.Errorf("unknown product %q", j.order.Product)
		}
		return sale{j.product.Category, j.product.Price * j.order.Quantity}, nil
	})

	byCategory := streams.GroupBy(sales, "by-category", func(_ string, s sale) string { return s.Category })
	add := func(sum int64, s sale) int64 { return sum + s.Amount }
	p.totals = streams.Aggregate(byCategory, "totals", add)

	perMinute := streams.AggregateWindows(byCategory.Window(streams.Tumbling(time.Minute, 5*time.Second)), "per-minute",
		add)
	streams.Map(
		streams.WindowedStream(perMinute.Final()),
		func(w streams.Windowed[string], sum int64) (string, turnover) {
			return w.Key, turnover{w.Start, sum}
		},
	).To(p.turnover)
	return p
}
