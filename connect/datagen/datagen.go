// Package datagen has a source that generates random records from an Avro schema, with the
// properties of Confluent's Datagen connector.
//
// The schema's arg.properties annotations are compiled into a generator that writes Avro's binary
// encoding (generate.go, scalar.go, regex.go, options.go). The Avro converter's decoder turns that
// into Connect's values, so both agree on every type. Each record is drawn from a seed that the
// offset before it holds, which makes a restart continue the same sequence. A task uses one
// goroutine.
//
// To run the main tests of this package:
//
//	go test ./connect/datagen
package datagen

import (
	"context"
	_ "embed" // for the manual
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/retry"
)

//go:embed doc.md
var doc string

// Plugins returns the data generator.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class: "io.confluent.kafka.connect.datagen.DatagenConnector", Title: "Data generator", Doc: doc,
		Config: connect.ConfigDef{
			{Name: "kafka.topic", Required: true, Doc: "The topic to write to."},
			{Name: "quickstart", Values: slices.Sorted(maps.Keys(quickstarts())), Doc: "A built-in schema."},
			{
				Name: "schema.string",
				Doc: "An Avro schema of a record. A type's `arg.properties` can have `options` (a list of values)," +
					" `iteration` (`start`, `initial`, `step`, `restart`), and `range` or `length` (from `min` to" +
					" below `max`). Strings also take `regex`, `prefix` and `suffix`, maps take `keys`, and " +
					"booleans take `odds`.",
			},
			{Name: "schema.filename", Path: true, Doc: "A file with such a schema."},
			{
				Name: "schema.keyfield",
				Doc:  "The field whose value is the key. By default it is that of the quickstart, or the key is null.",
			},
			{
				Name:    "max.interval",
				Type:    connect.PropertyLong,
				Default: "500",
				Doc:     "The longest of the random pauses between records, in milliseconds. With 0 there are none.",
			},
			{
				Name:    "iterations",
				Type:    connect.PropertyInt,
				Default: "-1",
				Doc:     "The number of records of each task. Below 1 there is no limit.",
			},
			{
				Name: "random.seed",
				Type: connect.PropertyLong,
				Doc:  "Makes the records repeatable. Each task has a different sequence.",
			},
			{Name: "task.id", Type: connect.PropertyInt, Default: "0", Doc: "Set by the connector for each task."},
		},
		Source: run,
		Validate: func(_ context.Context, env connect.Env) []connect.Problem {
			g, err := newGenerator(env)
			if problem, ok := errors.AsType[connect.Problem](err); ok {
				return []connect.Problem{problem}
			}
			return g.warnings
		},
		Tasks: func(_ context.Context, _ connect.Env, n int) (tasks []map[string]string, _ error) {
			for i := range n {
				tasks = append(tasks, map[string]string{"task.id": strconv.Itoa(i)})
			}
			return tasks, nil
		},
		ExactlyOnce: func(connect.Config) bool { return true },
	}}}
}

// offset is that of Confluent's connector, with one more member.
type offset struct {
	Generation int64 `json:"task.generation"`
	Count      int64 `json:"current.iteration"`
	Seed       int64 `json:"random.seed"`
	// Counters lists the counters of the schema's iterations, unless each is the same as Count.
	Counters string `json:"counters,omitempty"`
}

func run(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	g, err := newGenerator(env)
	if err != nil {
		return err
	}
	c := env.Config
	id := c.Int("task.id")
	limit := c.Int("iterations")
	interval := c.Millis("max.interval")
	partition := connect.NewSourcePartition(map[string]any{"task.id": id})
	at := offset{Seed: rand.Int64()} //nolint:gosec // test data
	if c.String("random.seed") != "" {
		at.Seed = rand.New(rand.NewPCG(uint64(c.Int("random.seed")), uint64(id))).Int64() //nolint:gosec // test data
	}
	if _, err := task.Offset(ctx, partition, &at); err != nil {
		return err
	}
	g.restore(at)
	generation := at.Generation
	number := &connect.Schema{Type: connect.TypeInt64}
	for reported := (time.Time{}); limit < 1 || at.Count < limit; {
		if time.Since(reported) > time.Second {
			reported = time.Now()
			env.Host.Report(connect.Progress{
				Activity: "generating records",
				Done:     at.Count,
				Total:    max(0, limit),
				Unit:     "records",
			})
		}
		if interval > 0 {
			if err := retry.Sleep(ctx, rand.N(interval)); err != nil { //nolint:gosec // test data
				return err
			}
		}
		record := connect.SourceRecord{Record: connect.Record{Topic: c.String("kafka.topic"), Headers: []connect.Header{
			{Name: "task.generation", Schema: number, Value: generation},
			{Name: "task.id", Schema: number, Value: id},
			{Name: "current.iteration", Schema: number, Value: at.Count},
		}}}
		if at.Seed, err = g.next(at.Seed, &record.Record); err != nil {
			return fmt.Errorf("cannot generate record %d: %w", at.Count, err)
		}
		at.Generation = generation + 1
		at.Count = at.Count + 1
		at.Counters = g.save(at.Count)
		record.Position = connect.Position{Partition: partition, Offset: at}
		if err := task.Emit(ctx, &record); err != nil {
			return err
		}
	}
	env.Host.Report(connect.Progress{Activity: "finished", Done: at.Count, Total: limit, Unit: "records"})
	return nil
}

// save returns the value of offset.Counters.
func (g *generator) save(count int64) string {
	if !slices.ContainsFunc(g.counters, func(n int64) bool { return n != count }) {
		return ""
	}
	return strings.Trim(fmt.Sprint(g.counters), "[]")
}

func (g *generator) restore(at offset) {
	saved := strings.Fields(at.Counters)
	for i := range g.counters {
		g.counters[i] = max(0, at.Count)
		if len(saved) == len(g.counters) { // otherwise the schema has changed
			n, _ := strconv.ParseInt(saved[i], 10, 64) // a bad number starts again
			g.counters[i] = max(0, n)
		}
	}
}
