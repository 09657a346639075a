// Command orders writes and reads Avro records on a cluster with TLS, passwords and a schema registry.
// examples/orders/README.md has the commands.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"github.com/twmb/avro"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

const (
	topic  = "orders"
	schema = `{"type": "record", "name": "Order", "fields": [
		{"name": "item", "type": "string"}, {"name": "quantity", "type": "int"}]}`
)

type order struct {
	Item     string `avro:"item"`
	Quantity int    `avro:"quantity"`
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	produces := len(args) == 4 && args[1] == "produce"
	consumes := len(args) == 2 && args[1] == "consume"
	if !produces && !consumes {
		return errors.New("usage: orders SETTINGS produce ITEM QUANTITY | SETTINGS consume")
	}
	c, err := readSettings(args[0])
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if consumes {
		return consume(ctx, c)
	}
	quantity, err := strconv.Atoi(args[3])
	if err != nil {
		return err
	}
	return produce(ctx, c, order{Item: args[2], Quantity: quantity})
}

func produce(ctx context.Context, c cluster, o order) error {
	registered, err := c.registry.CreateSchema(ctx, topic+"-value", sr.Schema{Schema: schema})
	if err != nil {
		return fmt.Errorf("registering the schema: %w", err)
	}
	header, err := new(sr.ConfluentHeader).AppendEncode(nil, registered.ID, nil)
	if err != nil {
		return err
	}
	value, err := avro.MustParse(schema).AppendEncode(header, &o)
	if err != nil {
		return err
	}
	client, err := kgo.NewClient(c.options...)
	if err != nil {
		return err
	}
	defer client.Close()
	record, err := client.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: []byte(o.Item), Value: value}).First()
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stdout, "wrote offset %d of partition %d\n", record.Offset, record.Partition)
	return nil
}

func consume(ctx context.Context, c cluster) error {
	options := []kgo.Opt{
		kgo.ConsumerGroup(c.group),
		kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.AutoCommitMarks(),
	}
	client, err := kgo.NewClient(append(options, c.options...)...)
	if err != nil {
		return err
	}
	defer client.Close()
	orders := decoder{registry: c.registry, byID: map[int]*avro.Schema{}}
	for {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil
		}
		// The client retries by itself, as when a node restarts.
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Fprintln(os.Stderr, err) })
		for _, record := range fetches.Records() {
			if record.Value != nil {
				o, err := orders.decode(ctx, record.Value)
				if err != nil {
					return fmt.Errorf("offset %d of partition %d: %w", record.Offset, record.Partition, err)
				}
				fmt.Fprintf(os.Stdout, "%d x %s\n", o.Quantity, o.Item)
			}
			// Only a record that has been handled is committed, so a crash loses none.
			client.MarkCommitRecords(record)
		}
	}
}

// A decoder reads orders that were written with any compatible version of the schema.
type decoder struct {
	registry *sr.Client
	byID     map[int]*avro.Schema
}

func (d decoder) decode(ctx context.Context, value []byte) (o order, _ error) {
	id, body, err := new(sr.ConfluentHeader).DecodeID(value)
	if err != nil {
		return o, err
	}
	if d.byID[id] == nil {
		stored, err := d.registry.SchemaByID(ctx, id)
		if err != nil {
			return o, err
		}
		writer, err := avro.Parse(stored.Schema)
		if err != nil {
			return o, err
		}
		if d.byID[id], err = avro.Resolve(writer, avro.MustParse(schema)); err != nil {
			return o, err
		}
	}
	_, err = d.byID[id].Decode(body, &o)
	return o, err
}
