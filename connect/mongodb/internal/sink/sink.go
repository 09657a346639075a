// Package sink is the MongoDB sink with the properties and documents of MongoDB's own Kafka connector.
//
// Each record becomes writes by pure functions that stand in for the Java connector's classes: ID
// strategies, post processors, write models and handlers of change events. Consecutive records for
// one collection are sent as one bulk write, which is acknowledged before Put returns.
//
// To run the main tests of this package:
//
//	./test full ./connect/mongodb
package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/sys/retry"
)

// Validate checks the properties and the connection.
func Validate(ctx context.Context, env connect.Env) []connect.Problem {
	if problems := checkTopics(env.Config); len(problems) > 0 {
		return problems
	}
	ctx, cancel := context.WithTimeout(ctx, client.ValidateTimeout)
	defer cancel()
	connection := client.FromProperties(env.Config)
	c, err := client.Open(ctx, env.Host, connection)
	if err == nil {
		c.Close()
	}
	return append(client.Problem(client.URIProperty, err), connection.Warnings(client.URIProperty)...)
}

// Open opens a task.
func Open(ctx context.Context, env connect.Env, task connect.SinkTask) (connect.Sink, error) {
	if err := connect.Errors(checkTopics(env.Config)); err != nil {
		return nil, err
	}
	c, err := client.Open(ctx, env.Host, client.FromProperties(env.Config))
	if err != nil {
		return nil, err
	}
	return &sink{
		env:    env,
		task:   task,
		client: c,
		bad:    badrecord.New(env, task),
		losses: badrecord.NewLosses(task),

		truncations: badrecord.NewTruncations(task),
	}, nil
}

// The kinds of the sink's lasting warnings.
const (
	lossRemoval   = "removal"
	lossUnchanged = "unchanged"
)

type sink struct {
	env    connect.Env
	task   connect.SinkTask
	client *client.Client
	bad    *badrecord.Handler
	losses *badrecord.Losses
	topics cache.Cache[string, *topic]

	truncations *badrecord.Truncations
}

func (s *sink) collection(n reader.Namespace) *mongo.Collection {
	return s.client.Database(n.Database).Collection(n.Collection)
}

// batch is one bulk write.
type batch struct {
	topic     *topic
	namespace reader.Namespace
	models    []mongo.WriteModel
	owners    []int // for each model, the position of its record in the call of Put
	ordered   bool  // a record is a change event or has unchanged values, so it depends on the writes before it
	// whole has the records without unchanged values.
	whole []*connect.SinkRecord
}

// put is one call of Put.
type put struct {
	*sink
	records []*connect.SinkRecord
	batch   batch
	done    int // the number of records at the start that are written or skipped
}

func (s *sink) Close() error {
	s.client.Close()
	return nil
}

func (s *sink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	defer s.report()
	p := &put{sink: s, records: records}
	if err := p.run(ctx); err != nil {
		return connect.PartialError{Written: p.done, Err: err}
	}
	return nil
}

func (s *sink) report() { s.env.Host.Report(s.bad.Progress()) }

func (s *sink) topic(name string) (*topic, error) {
	const approximateBytes = 8192
	if t, ok := s.topics.Entries[name]; ok {
		return t, nil
	}
	t, problems := newTopic(s.env.Config, name)
	if err := connect.Errors(problems); err != nil {
		return nil, fmt.Errorf("invalid properties for topic %s: %w", name, err)
	}
	s.topics.Put(name, t, approximateBytes)
	return t, nil
}

func (p *put) run(ctx context.Context) error {
	for i, r := range p.records {
		t, err := p.topic(r.Topic)
		if err != nil {
			return err
		}
		planned := p.newRecord(r)
		namespace, models, invalid := t.plan(planned)
		limit := int(t.cfg.Int("max.batch.size"))
		full := limit > 0 && len(p.batch.models) >= limit
		if invalid != nil || planned.truncates || full || t != p.batch.topic || namespace != p.batch.namespace {
			if err := p.flush(ctx, i); err != nil {
				return err
			}
			p.batch = batch{topic: t, namespace: namespace}
		}
		if invalid != nil {
			err = p.reject(ctx, t, r, invalid)
		} else if planned.truncates {
			err = p.truncate(ctx, t, namespace, planned)
		}
		if err != nil {
			return err
		}
		p.batch.ordered = p.batch.ordered || planned.keeps || planned.isEvent
		if len(models) > 0 && !planned.keeps {
			p.batch.whole = append(p.batch.whole, r)
		}
		for _, model := range models {
			p.batch.models = append(p.batch.models, model)
			p.batch.owners = append(p.batch.owners, i)
		}
	}
	return p.flush(ctx, len(p.records))
}

// reject skips a record, or returns the error that ends the task.
func (s *sink) reject(ctx context.Context, t *topic, r *connect.SinkRecord, cause error) error {
	if errors.Is(cause, errSourceRemoved) {
		if t.cfg.String(reader.DropProperty) == reader.DropWarn {
			s.losses.Report(r, lossRemoval, fmt.Sprintf("record %v: %v; do that yourself", r.Origin, cause))
			return nil
		}
		// No tolerance applies, because the collection would keep documents that no longer exist.
		return fmt.Errorf("record %v: %w; do that yourself, and set %s=warn to continue",
			r.Origin, cause, reader.DropProperty)
	}
	if !t.tolerant {
		return s.bad.Fail(ctx, r, cause)
	}
	return s.bad.Skip(ctx, r, cause, true)
}

// rejectWrite handles the failed write of the record after those that are done.
func (p *put) rejectWrite(ctx context.Context, failure mongo.WriteError) error {
	r := p.records[p.done]
	p.batch.whole = slices.DeleteFunc(p.batch.whole, func(other *connect.SinkRecord) bool { return other == r })
	if lacksValue(failure) {
		cause := errUnknownValue(p.batch.namespace)
		p.losses.Outdate(r, lossUnchanged, cause.Error())
		// This must not fail the task: a repeated update also finds no document if a later record has deleted it.
		return p.bad.Skip(ctx, r, cause, true)
	}
	return p.reject(ctx, p.batch.topic, r,
		fmt.Errorf("MongoDB rejected the write to %s: %w", p.batch.namespace, failure))
}

// flush writes the batch, which completes the records before end.
func (p *put) flush(ctx context.Context, end int) error {
	b := p.batch
	ordered := len(b.models) > 0 && (b.ordered || b.topic.cfg.Bool("bulk.write.ordered"))
	for len(b.models) > 0 {
		collection := p.collection(b.namespace)
		_, err := collection.BulkWrite(ctx, b.models, options.BulkWrite().SetOrdered(ordered))
		failed, ok := recordErrors(err)
		if !ok {
			return fmt.Errorf("cannot write to %s: %w", b.namespace, err)
		}
		next := len(b.models)
		repeats := false
		for _, failure := range failed {
			p.done = b.owners[failure.Index]
			failure.Request = b.models[failure.Index]
			if repeats, err = isRepeatedInsert(ctx, collection, failure); err == nil && !repeats {
				err = p.rejectWrite(ctx, failure.WriteError)
			}
			if err != nil {
				return err
			}
			if ordered { // the server has stopped there, so the later records are sent again
				next, _ = slices.BinarySearch(b.owners, p.done+1)
			}
		}
		// The next inserts are probably repeated too, and an ordered write would be sent again after each of them.
		if repeats && !slices.ContainsFunc(b.models, func(m mongo.WriteModel) bool { return !isInsert(m) }) {
			ordered = false
		}
		b.models = b.models[next:]
		b.owners = b.owners[next:]
	}
	p.done = end
	for _, r := range p.batch.whole {
		p.losses.Refresh(r)
	}
	if len(p.batch.models) == 0 {
		return nil
	}
	return b.topic.limitRate(ctx)
}

// limitRate counts a bulk write, and pauses if the rate limit requires it.
func (t *topic) limitRate(ctx context.Context) error {
	t.bulkWrites++
	if every := t.cfg.Int("rate.limiting.every.n"); every == 0 || t.bulkWrites%every != 0 {
		return nil
	}
	return retry.Sleep(ctx, t.cfg.Millis("rate.limiting.timeout"))
}
