package streams_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

// The code blocks of docs/users/streams.md are taken from this file.

type Order struct {
	Customer string    `json:"customer"`
	Total    int64     `json:"total"`
	At       time.Time `json:"at"`
}

type Customer struct {
	City string `json:"city"`
}

func clock(minute, second int) time.Time {
	return time.Date(2026, 11, 1, 10, minute, second, 0, time.UTC)
}

func wordCount() (*streams.Builder, streams.Topic[string, string], streams.Topic[string, int64]) {
	lines := streams.NewTopic("lines", streams.String, streams.String)
	counts := streams.NewTopic("counts", streams.String, streams.Int64)

	b := streams.NewBuilder()
	words := streams.FlatMapValues(streams.From(b, lines), strings.Fields)
	byWord := streams.GroupBy(words, "words", func(_, word string) string { return word })
	byWord.Count("counts").Stream().To(counts)
	return b, lines, counts
}

// This example counts words, in memory. A test passes its t instead of nil.
func Example() {
	lines := streams.NewTopic("lines", streams.String, streams.String)
	counts := streams.NewTopic("counts", streams.String, streams.Int64)

	b := streams.NewBuilder()
	words := streams.FlatMapValues(streams.From(b, lines), strings.Fields)
	byWord := streams.GroupBy(words, "words", func(_, word string) string { return word })
	byWord.Count("counts").Stream().To(counts)

	d := streamstest.New(nil, b, streamstest.Partitions(3))
	streamstest.Write(d, lines, "hamlet", "to be or not to be")
	fmt.Println(streamstest.ReadTable(d, counts))
	// Output: map[be:2 not:1 or:1 to:2]
}

func ExampleRun() {
	b, _, _ := wordCount()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	err := streams.Run(ctx, b, streams.Config{
		ID:     "word-count",
		Client: []kgo.Opt{kgo.SeedBrokers("localhost:9092")},
	})
	if err != nil {
		log.Print(err)
	}
}

// A bounded run processes one day, closes all windows, and returns.
func ExampleRun_bounded() {
	b, _, _ := wordCount()
	day := time.Date(2026, 11, 1, 0, 0, 0, 0, time.UTC)
	err := streams.Run(context.Background(), b, streams.Config{
		ID:         "word-count-2026-11-01",
		Client:     []kgo.Opt{kgo.SeedBrokers("localhost:9092")},
		From:       day,
		Until:      day.AddDate(0, 0, 1),
		Watermarks: true,
	})
	if err != nil {
		log.Print(err)
	}
}

func ExampleBuilder_Describe() {
	b, _, _ := wordCount()
	text, err := b.Describe()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(text)
	// Output:
	// Sub-topology 0
	//   1. From: from topic lines
	//   2. FlatMapValues: from 1
	//   3. GroupBy: from 2
	//   4. Repartition: from 3, to repartition words
	// Sub-topology 1
	//   5. From: from repartition words
	//   6. Count counts: from 5, store counts
	//   7. To: from 6, to topic counts
}

func ExampleBuilder_Diagram() {
	b := streams.NewBuilder()
	clicks := streams.From(b, streams.NewTopic("clicks", streams.String, streams.Bytes))
	clicks.GroupByKey().Count("per-user")
	chart, err := b.Diagram()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(chart)
	// Output:
	// flowchart TD
	//   subgraph s0 ["Sub-topology 0"]
	//     n1("From")
	//     n2("Count per-user")
	//   end
	//   x1["topic clicks"]
	//   x1 --> n1
	//   n1 --> n2
	//   x2[("store per-user")]
	//   n2 -.- x2
}

func ExampleWindowedTable_Final() {
	orders := streams.NewTopic("orders", streams.String, streams.JSON[Order]()).
		WithTime(func(_ string, o Order) time.Time { return o.At })
	totals := streams.NewTopic("totals", streams.String, streams.Int64)

	b := streams.NewBuilder()
	perMinute := streams.From(b, orders).GroupByKey().Window(streams.Tumbling(time.Minute, 5*time.Second))
	sums := streams.AggregateWindows(perMinute, "sums", func(sum int64, o Order) int64 { return sum + o.Total })
	streams.Map(streams.WindowedStream(sums.Final()), func(w streams.Windowed[string], sum int64) (string, int64) {
		return w.Key + " " + w.Start.Format("15:04"), sum
	}).To(totals)

	d := streamstest.New(nil, b)
	streamstest.Write(d, orders, "ann", Order{Total: 120, At: clock(0, 5)})
	streamstest.Write(d, orders, "bob", Order{Total: 30, At: clock(1, 2)})
	streamstest.Write(d, orders, "ann", Order{Total: 5, At: clock(0, 59)}) // within the grace period
	streamstest.Write(d, orders, "bob", Order{Total: 1, At: clock(1, 5)})  // closes the first minute
	streamstest.Write(d, orders, "ann", Order{Total: 9, At: clock(0, 58)}) // late
	fmt.Println(streamstest.ReadTable(d, totals), d.Late())
	// Output: map[ann 10:00:125] 1
}

func ExampleLeftJoinTable() {
	orders := streams.NewTopic("orders", streams.String, streams.JSON[Order]())
	customers := streams.NewTopic("customers", streams.String, streams.JSON[Customer]())
	cities := streams.NewTopic("cities", streams.String, streams.String)

	b := streams.NewBuilder()
	byCustomer := streams.SelectKey(streams.From(b, orders), func(_ string, o Order) string { return o.Customer }).
		Repartition("by-customer", 0)
	streams.LeftJoinTable(byCustomer, streams.TableOf(b, customers), func(_ Order, c *Customer) string {
		if c == nil {
			return "unknown"
		}
		return c.City
	}).To(cities)

	d := streamstest.New(nil, b, streamstest.Partitions(4))
	streamstest.Write(d, customers, "ann", Customer{City: "Oslo"})
	streamstest.Write(d, orders, "1", Order{Customer: "ann"})
	streamstest.Write(d, orders, "2", Order{Customer: "bob"})
	fmt.Println(streamstest.ReadTable(d, cities))
	// Output: map[ann:Oslo bob:unknown]
}

func ExampleCall() {
	orders := streams.NewTopic("orders", streams.String, streams.JSON[Order]())
	cities := streams.NewTopic("cities", streams.String, streams.String)
	errNoSuchCustomer := errors.New("no such customer")
	lookUpCity := func(_ context.Context, customer string) (string, error) { // in a real program, an HTTP request
		if customer != "ann" {
			return "", errNoSuchCustomer
		}
		return "Oslo", nil
	}

	b := streams.NewBuilder()
	b.OnError(streams.Skip())
	opts := streams.CallOptions{Concurrency: 32}
	streams.Call(streams.From(b, orders), "city", opts, func(ctx context.Context, _ string, o Order) (string, error) {
		city, err := lookUpCity(ctx, o.Customer)
		if errors.Is(err, errNoSuchCustomer) {
			return "", streams.Permanent(err)
		}
		return city, err
	}).To(cities)

	d := streamstest.New(nil, b)
	streamstest.Write(d, orders, "1", Order{Customer: "ann"})
	streamstest.Write(d, orders, "2", Order{Customer: "bob"})
	fmt.Println(streamstest.ReadTable(d, cities), d.Bad())
	// Output: map[1:Oslo] 1
}

func ExampleLeftJoin() {
	orders := streams.NewTopic("orders", streams.String, streams.JSON[Order]())
	payments := streams.NewTopic("payments", streams.String, streams.Int64)
	paid := streams.NewTopic("paid", streams.String, streams.JSON[bool]())

	b := streams.NewBuilder()
	window := streams.Between(0, 10*time.Minute, time.Minute) // a payment follows its order within ten minutes
	streams.LeftJoin(streams.From(b, orders), streams.From(b, payments), "payment", window,
		func(o Order, amount *int64) bool { return amount != nil && *amount >= o.Total }).To(paid)

	d := streamstest.New(nil, b)
	streamstest.WriteAt(d, orders, "1", Order{Total: 120}, clock(0, 0))
	streamstest.WriteAt(d, orders, "2", Order{Total: 30}, clock(1, 0))
	streamstest.WriteAt(d, payments, "1", 120, clock(3, 0))
	fmt.Println(streamstest.ReadTable(d, paid))
	d.End()
	fmt.Println(streamstest.ReadTable(d, paid))
	// Output:
	// map[1:true]
	// map[2:false]
}

func ExampleJoinForeignKey() {
	orders := streams.NewTopic("orders", streams.String, streams.JSON[Order]())
	customers := streams.NewTopic("customers", streams.String, streams.JSON[Customer]())

	b := streams.NewBuilder()
	cities := streams.JoinForeignKey(streams.TableOf(b, orders), streams.TableOf(b, customers), "cities",
		func(_ string, o Order) (string, bool) { return o.Customer, o.Customer != "" },
		func(_ Order, c Customer) string { return c.City })

	d := streamstest.New(nil, b, streamstest.Partitions(2, "orders"), streamstest.Partitions(3, "customers"))
	streamstest.Write(d, orders, "1", Order{Customer: "ann"})
	streamstest.Write(d, customers, "ann", Customer{City: "Oslo"})
	streamstest.Write(d, customers, "ann", Customer{City: "Rome"})
	fmt.Println(cities.Get(d.State(), "1"))
	// Output: Rome true <nil>
}

// This processor reports a sensor that has been silent for five minutes.
func ExampleProcess() {
	readings := streams.NewTopic("readings", streams.String, streams.Float64)
	alerts := streams.NewTopic("alerts", streams.String, streams.String)

	b := streams.NewBuilder()
	lastSeen := streams.NewStore("last-seen", streams.String, streams.JSON[time.Time]())
	silence := streams.NewTimers("silence", streams.String)
	open := func(c *streams.Context[string, string]) func(streams.Record[string, float64]) error {
		seen := lastSeen.Open(c)
		timers := silence.Open(c, func(sensor string, at time.Time) error {
			last, found, err := seen.Get(sensor)
			if err != nil || !found || at.Sub(last) < 5*time.Minute {
				return err
			}
			c.Forward(streams.Record[string, string]{Key: sensor, Value: "silent since " + last.Format("15:04")})
			return seen.Delete(sensor)
		})
		return func(r streams.Record[string, float64]) error {
			return errors.Join(seen.Put(r.Key, r.Time), timers.Set(r.Key, r.Time.Add(5*time.Minute)))
		}
	}
	streams.Process(streams.From(b, readings), "watch", open, lastSeen, silence).To(alerts)

	d := streamstest.New(nil, b)
	streamstest.WriteAt(d, readings, "attic", 21.5, clock(0, 0))
	streamstest.WriteAt(d, readings, "cellar", 12, clock(1, 0))
	d.Restart()
	streamstest.WriteAt(d, readings, "cellar", 12, clock(4, 0))
	streamstest.WriteAt(d, readings, "cellar", 12, clock(7, 0))
	fmt.Println(streamstest.ReadTable(d, alerts))
	// Output: map[attic:silent since 10:00]
}

func ExampleDeadLetters() {
	orders := streams.NewTopic("orders", streams.String, streams.JSON[Order]())

	b := streams.NewBuilder()
	b.OnError(streams.DeadLetters("rejected"))
	streams.From(b, orders).GroupByKey().Count("orders-per-key")

	d := streamstest.New(nil, b)
	streamstest.Write(d, streams.NewTopic("orders", streams.String, streams.String), "1", "{broken")
	for _, r := range streamstest.Read(d, streams.NewTopic("rejected", streams.String, streams.String)) {
		fmt.Println(r.Key, r.Value)
		for _, h := range r.Headers[1:] {
			fmt.Printf("%s=%s\n", h.Key, h.Value)
		}
	}
	// Output:
	// 1 {broken
	// __streams.errors.topic=orders
	// __streams.errors.partition=0
	// __streams.errors.offset=0
}

func ExampleTable_Get() {
	b := streams.NewBuilder()
	clicks := streams.From(b, streams.NewTopic("clicks", streams.String, streams.Bytes)).GroupByKey().Count("clicks")
	app, err := streams.New(b, streams.Config{
		ID:      "clicks",
		Client:  []kgo.Opt{kgo.SeedBrokers("localhost:9092")},
		Address: "10.0.0.7:8080",
	})
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Print(app.Run(context.Background())) }()

	count, found, err := clicks.Get(app.State(), "ann")
	if elsewhere, ok := errors.AsType[*streams.NotLocalError](err); ok {
		fmt.Println("send the request to", elsewhere.Address)
	}
	fmt.Println(count, found, err)
}
