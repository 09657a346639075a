package streams

import (
	"cmp"
	"context"
	"errors"
	"time"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/calls"
	"ottla.dev/ottla/streams/internal/graph"
)

// CallOptions are the settings of a [Call]. The zero value is usable.
type CallOptions struct {
	// Concurrency is the most calls that one instance runs at once. The default is 16.
	Concurrency int
	// Timeout ends the context of each attempt. The default is one minute.
	Timeout time.Duration
	// Backoff is the pause after a record's first failure. It doubles with each further failure, up to MaxBackoff. The
	// defaults are 100 ms and 10 s.
	Backoff, MaxBackoff time.Duration
	// Attempts, if positive, is the number of failures after which a record goes to the [ErrorPolicy]. An outage of the
	// service can then make the policy skip records. The default is to retry until the call succeeds.
	Attempts int
}

// Permanent marks an error of a [Call] as a fault of the record, which no retry can fix, such as the HTTP status 400.
// It returns nil for nil.
func Permanent(err error) error { return calls.Permanent(err) }

// Call replaces each value with the result of f, which may be slow and may call another system. Calls for different
// keys run concurrently. The calls for one key run one after the other, and the results keep the order of the input.
//
// If f returns an error, Call logs it and tries again after a pause, while commits and other keys go on. Only an error
// from [Permanent] goes to the [ErrorPolicy]. ctx ends after the timeout, and when the record's partition stops on
// this instance.
//
// Each result is emitted exactly once, but f can be called again for a record after a failure, a rebalance or a
// restart. The records that wait for their results are in the store name, so f gets only what their serdes encode.
// Their offsets are committed, so the lag of the consumer group leaves out up to eight times Concurrency records of
// each partition. [Status.Lag] includes them.
//
// If a later step joins or merges the results with another input, that input waits for the calls in progress, which
// lowers the concurrency. To avoid that, call [Stream.Repartition] on the results.
func Call[K, V, V2 any](
	s Stream[K, V], name string, opts CallOptions, f func(ctx context.Context, key K, value V) (V2, error),
) Stream[K, V2] {
	b := s.port.b
	waiting := Topic[K, V]{Key: serdeOr(b, s.port.keys), Value: serdeOr(b, s.port.values)}
	in := recode(s.port, waiting.Key, waiting.Value)
	n := in.add(graph.Node{Step: "Call", Name: name, Stores: plainStores(b, name)}, f)
	b.graph().DescribeStore(name, "Call", shapeOf(waiting.Key), shapeOf(waiting.Value))
	out := withValues[V2](in, n)
	settings := opts.checked(b)
	call := func(ctx context.Context, r *topology.Record) (any, error) {
		var e event.Event[K, V]
		if err := waiting.decode(r, nil, &e); errors.Is(err, graph.ErrUnavailable) {
			return nil, err
		} else if err != nil {
			return nil, Permanent(err)
		}
		if e.Null {
			return event.Event[K, V2]{Key: e.Key, Meta: e.Meta}, nil
		}
		v, err := f(ctx, e.Key, e.Value)
		return event.Event[K, V2]{Key: e.Key, Value: v, Meta: e.Derived()}, err
	}
	in.read(func(t *graph.Task) event.Flow[K, V] {
		o := event.NewOutlet(t.Scope, out.flow(t))
		queue := t.OpenCalls(n, settings, call, func(result any, source *topology.Record) error {
			e := result.(event.Event[K, V2])
			e.Source = source
			if err := o.Add(e); err != nil {
				return err
			}
			return o.Flush()
		})
		c := newEncoder(waiting, false)
		return event.Each(o, func(e *event.Event[K, V]) error {
			r, _, err := c.encode(e)
			if err != nil {
				return fail(t, n, e.Source, err)
			}
			queue.Add(r, e.Source)
			return nil
		})
	})
	return Stream[K, V2]{out}
}

func (o CallOptions) checked(b *Builder) calls.Settings {
	if o.Concurrency < 0 || o.Attempts < 0 || min(o.Timeout, o.Backoff, o.MaxBackoff) < 0 {
		b.graph().Errorf("Call: the options must not be negative")
	}
	backoff := cmp.Or(o.Backoff, 100*time.Millisecond)
	return calls.Settings{
		Concurrency: cmp.Or(o.Concurrency, 16),
		Attempts:    o.Attempts,
		Timeout:     cmp.Or(o.Timeout, time.Minute),
		Backoff:     backoff,
		MaxBackoff:  cmp.Or(o.MaxBackoff, max(backoff, 10*time.Second)),
	}
}
