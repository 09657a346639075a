package released_test

// TestRegenerateState1 also compiles this file into a program of the released commit. It may therefore
// use only that commit's public packages, and nothing from the other files.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/streams"
)

// shopID is the ID of the stream processing application in the test data.
const shopID = "shop"

// An order is a record of the topic orders. Its key is the customer.
type order struct {
	ID       int    `json:"id"`
	Customer string `json:"customer"`
	Total    int64  `json:"total"`
}

// A payment is a record of the topic payments. Its key is the customer.
type payment struct {
	OrderID int `json:"order_id"`
}

// A customer is a record of the topic customers. Its key is the name.
type customer struct {
	Name string `json:"name"`
	City string `json:"city"`
}

// runShop runs an application that has each kind of store, until ctx ends.
func runShop(ctx context.Context, bootstrap, stateDir string) error {
	b := streams.NewBuilder()
	orders := streams.From(b, streams.NewTopic("orders", streams.String, streams.JSON[order]()))
	payments := streams.From(b, streams.NewTopic("payments", streams.String, streams.JSON[payment]()))
	customers := streams.TableOf(b, streams.NewTopic("customers", streams.String, streams.JSON[customer]()))
	spread := orders.Repartition("spread", 2)
	addShopAggregates(spread, customers)
	addShopJoins(orders, payments, customers)
	addShopReminders(spread)
	return streams.Run(ctx, b, streams.Config{
		ID:             shopID,
		Client:         []kgo.Opt{kgo.SeedBrokers(bootstrap)},
		StateDir:       stateDir,
		Watermarks:     true,
		SessionTimeout: 6 * time.Second,
	})
}

// writeText writes each record of a stream as the text that describe returns.
func writeText[K, V any](s streams.Stream[K, V], topic string, describe func(K, V) string) {
	lines := streams.Map(s, func(key K, value V) (string, string) { return "", describe(key, value) })
	lines.To(streams.NewTopic(topic, streams.String, streams.String))
}

func addShopAggregates(orders streams.Stream[string, order], customers streams.Table[string, customer]) {
	add := func(sum int64, o order) int64 { return sum + o.Total }
	describeWindow := func(w streams.Windowed[string], n int64) string {
		return fmt.Sprint(w.Key, " ", w.Start.UTC().Format("04:05"), " ", n)
	}
	byCustomer := orders.GroupByKey()
	totals := streams.Aggregate(byCustomer, "totals", add)
	totals.Stream().To(streams.NewTopic("app-totals", streams.String, streams.JSON[int64]()))

	minutes := streams.AggregateWindows(byCustomer.Window(streams.Tumbling(time.Minute, 0)), "minutes", add)
	writeText(streams.WindowedStream(minutes.Final()), "app-minutes", describeWindow)

	visits := byCustomer.Sessions(streams.Session(30*time.Second, 0)).Count("visits")
	writeText(streams.WindowedStream(visits.Final()), "app-visits", describeWindow)

	byCity := streams.GroupTableBy(customers, "by-city", func(_ string, c customer) string { return c.City })
	byCity.Count("residents").Stream().To(streams.NewTopic("app-residents", streams.String, streams.JSON[int64]()))
}

func addShopJoins(
	orders streams.Stream[string, order],
	payments streams.Stream[string, payment],
	customers streams.Table[string, customer],
) {
	value := func(_, text string) string { return text }
	paid := streams.LeftJoin(orders, payments, "paid", streams.Between(0, 35*time.Second, 0),
		func(o order, p *payment) string {
			if p == nil {
				return fmt.Sprint("order ", o.ID, " unpaid")
			}
			return fmt.Sprint("order ", o.ID, " payment ", p.OrderID)
		})
	writeText(paid, "app-paid", value)

	shipped := streams.JoinTable(orders, customers, func(o order, c customer) string {
		return fmt.Sprint("order ", o.ID, " to ", c.City)
	})
	writeText(shipped, "app-shipped", value)
}

// addShopReminders reports each customer's first order five minutes later, with a store and a timer.
func addShopReminders(orders streams.Stream[string, order]) {
	firstOrders := streams.NewStore("first-orders", streams.String, streams.JSON[order]())
	reminders := streams.NewTimers("reminders", streams.String)
	open := func(c *streams.Context[string, string]) func(streams.Record[string, order]) error {
		first := firstOrders.Open(c)
		timers := reminders.Open(c, func(name string, _ time.Time) error {
			o, _, err := first.Get(name)
			c.Forward(streams.Record[string, string]{Value: fmt.Sprint(name, " began with order ", o.ID)})
			return err
		})
		return func(r streams.Record[string, order]) error {
			if _, found, err := first.Get(r.Key); found || err != nil {
				return err
			}
			return errors.Join(first.Put(r.Key, r.Value), timers.Set(r.Key, r.Time.Add(5*time.Minute)))
		}
	}
	texts := streams.Process(orders, "remind", open, firstOrders, reminders)
	texts.To(streams.NewTopic("app-reminders", streams.String, streams.String))
}
