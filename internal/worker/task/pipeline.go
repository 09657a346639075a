package task

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/spec"
)

const (
	// firstRetryDelay is the first wait of errors.retry.timeout, as in Kafka Connect. It then doubles.
	firstRetryDelay = 300 * time.Millisecond
	// maxExcerpt limits a key or value in the log.
	maxExcerpt = 1000
)

// pipeline turns a connector's records into Kafka's, and back. For a source, encode applies the transforms and then the
// converters; for a sink, decode applies the converters and then the transforms.
//
// It also applies the errors.* properties, which separate two kinds of failure. A malformed value is the record's
// fault, and tolerate may skip the record. An unreachable schema registry is not: the operation is retried, and then
// the task fails. Only tolerate is safe for concurrent use.
type pipeline struct {
	cfg                Config
	key, value, header connect.Converter
	steps              []step
	tolerant           bool          // errors.tolerance=all
	retryTimeout       time.Duration // negative to retry forever

	plainKey, plainValue, plainHeader takesPlain

	// takesTruncations is that of a running sink. It is nil in a verification, which needs every truncate event.
	takesTruncations func(topic string) (bool, error)
	hasExact         func() bool                // whether the value that was decoded last has exact values; may be nil
	nullsOf          func(value any) [][]string // the nulls that the value's converter cannot write; may be nil

	normalizer connect.Normalizer
	rawHeaders []connect.RawHeader // reused by decode
}

type step struct {
	spec.Step
	transform connect.Transform
	predicate connect.Predicate
}

// Check creates the converters, transforms and predicates of a config to validate it, and returns the first error.
func Check(s *spec.Spec, env connect.Env) error {
	_, err := newPipeline(Config{Spec: s, Env: env})
	return err
}

func newPipeline(cfg Config) (_ *pipeline, err error) {
	s := cfg.Spec
	p := &pipeline{
		cfg:          cfg,
		tolerant:     s.Common.String("errors.tolerance") == "all",
		retryTimeout: s.Common.Millis("errors.retry.timeout"),
	}
	p.key = open(s.Key, cfg.Env, &err)
	p.value = open(s.Value, cfg.Env, &err)
	p.header = open(s.Header, cfg.Env, &err)
	p.choosePlain()
	if c, ok := p.value.(interface{ ReturnExactValues() func() bool }); ok && s.IsSink() {
		p.hasExact = c.ReturnExactValues()
	}
	if c, ok := p.value.(interface{ NullsWrittenAsEmpty(any) [][]string }); ok {
		p.nullsOf = c.NullsWrittenAsEmpty
	}
	for _, st := range s.Steps {
		p.steps = append(p.steps, step{st, open(st.Transform, cfg.Env, &err), open(st.Predicate, cfg.Env, &err)})
	}
	return p, err
}

// open creates a plugin, and stores a failure in *first. It does nothing if no plugin is configured or *first is
// already set.
func open[T any](i spec.Instance[T], env connect.Env, first *error) (plugin T) {
	if i.New == nil || *first != nil {
		return plugin
	}
	if err := Protect(func() (err error) {
		plugin, err = i.Open(env)
		return err
	}); err != nil {
		*first = connect.Problem{Property: i.Property, Message: err.Error()}
	}
	return plugin
}

// transform applies the steps to r. keep is false if one drops the record or fails. from is nil for
// a source.
func (p *pipeline) transform(r *connect.Record, from *connect.Origin) (keep bool, _ *RecordError) {
	for i := range p.steps {
		s := &p.steps[i]
		if s.predicate != nil && s.predicate.Test(r) == s.Negate {
			continue
		}
		if keep, err := s.apply(r, from); err != nil {
			return false, &RecordError{
				Stage: "TRANSFORMATION",
				Class: s.Transform.Class,
				Err:   fmt.Errorf("transform %s: %w", s.Alias, err),
			}
		} else if !keep {
			keep, failure := p.keepTruncation(r, from, i)
			if !keep && failure == nil {
				p.cfg.Meter.filtered.Add(1)
			}
			return keep, failure
		}
	}
	return true, nil
}

func (p *pipeline) converterError(role connect.Role, err error) *RecordError {
	switch role {
	case connect.RoleKey:
		return &RecordError{Stage: "KEY_CONVERTER", Class: p.cfg.Spec.Key.Class, Err: err}
	case connect.RoleHeader:
		return &RecordError{Stage: "HEADER_CONVERTER", Class: p.cfg.Spec.Header.Class, Err: err}
	}
	return &RecordError{Stage: "VALUE_CONVERTER", Class: p.cfg.Spec.Value.Class, Err: err}
}

// prepare turns a record that a source has emitted into out, with retries. It changes r, and also returns the record as
// it was before the transforms, for messages.
//
// A source may emit plain Go values, such as a struct. They are normalized here and nowhere else, so that no transform
// or converter has to know them.
func (p *pipeline) prepare(
	ctx context.Context, r *connect.Record, out *outgoing,
) (original connect.Record, keep bool, failure *RecordError) {
	if err := p.normalize(r); err != nil {
		// The key and the value are not for the log: printing a map that contains itself would overflow the stack.
		failure = &RecordError{Stage: "TASK_POLL", Class: p.cfg.Spec.Connector.Class, Err: err}
		return connect.Record{Topic: r.Topic}, false, failure
	}
	original = *r
	if keep, failure = p.encode(ctx, r, out); failure != nil {
		keep, failure = p.retry(ctx, failure, func() (bool, *RecordError) {
			*r = original // the transforms have changed r
			return p.encode(ctx, r, out)
		})
	}
	return original, keep, failure
}

// encode turns a source's record into out. It changes r.
func (p *pipeline) encode(ctx context.Context, r *connect.Record, out *outgoing) (keep bool, failure *RecordError) {
	if keep, failure = p.transform(r, nil); !keep {
		return false, failure
	}

	var err error
	out.space = out.space[:0] // this may be a retry
	out.Key, err = out.encode(ctx, p.key, connect.Target{Role: connect.RoleKey, Topic: r.Topic}, r.KeySchema, r.Key)
	if err != nil {
		return false, p.converterError(connect.RoleKey, err)
	}
	if out.Value, err = out.encode(ctx, p.value, connect.Target{Topic: r.Topic}, r.ValueSchema, r.Value); err != nil {
		return false, p.converterError(connect.RoleValue, err)
	}
	if err := p.noteNulls(r); err != nil {
		return false, p.converterError(connect.RoleValue, err)
	}

	out.headers = slices.Grow(out.headers[:0], len(r.Headers))[:len(r.Headers)]
	out.Headers = out.headers
	for i, h := range r.Headers {
		out.Headers[i].Key = h.Name
		if h.Name == exactvalue.Header {
			out.Headers[i].Value = p.encodeExact(h.Value)
			continue
		}
		out.Headers[i].Value, err = out.encode(ctx, p.header, connect.Target{Role: connect.RoleHeader, Topic: r.Topic},
			h.Schema, h.Value)
		if err != nil {
			return false, p.converterError(connect.RoleHeader, err)
		}
	}

	out.Topic = r.Topic
	out.Timestamp = r.Timestamp
	out.Partition = anyPartition
	if r.HasPartition {
		out.Partition = r.Partition
	}
	return true, nil
}

// copiesInput reports whether all converters copy the bytes that they decode, so that the caller of decode may reuse
// its buffers.
func (p *pipeline) copiesInput() bool {
	for _, c := range []connect.Converter{p.key, p.value, p.header} {
		if _, copies := c.(interface{ CopiesInput() }); !copies {
			return false
		}
	}
	return true
}

// decode turns a record from Kafka into out, whose Origin is set.
func (p *pipeline) decode(ctx context.Context, in *kgo.Record, out *connect.SinkRecord) (keep bool, _ *RecordError) {
	r := &out.Record
	*r = connect.Record{Topic: in.Topic, Partition: in.Partition, HasPartition: true}
	if in.Timestamp.UnixMilli() >= 0 { // -1 means that the record has none
		r.Timestamp = in.Timestamp
	}

	// Every converter gets the raw headers along with the bytes that it decodes.
	var raw []connect.RawHeader
	if len(in.Headers) > 0 {
		p.rawHeaders = slices.Grow(p.rawHeaders[:0], len(in.Headers))
		raw = p.rawHeaders[:len(in.Headers)]
		defer clear(raw) // the reused slice would otherwise keep a whole fetch in memory
		r.Headers = make([]connect.Header, len(in.Headers))
	}
	for i, h := range in.Headers {
		raw[i] = connect.RawHeader{Name: h.Key, Value: h.Value}
	}

	var err error
	r.KeySchema, r.Key, err = p.key.Decode(ctx, connect.Target{Role: connect.RoleKey, Topic: in.Topic, Headers: raw},
		in.Key)
	if err != nil {
		return false, p.converterError(connect.RoleKey, err)
	}
	r.ValueSchema, r.Value, err = p.value.Decode(ctx, connect.Target{Topic: in.Topic, Headers: raw}, in.Value)
	if err != nil {
		return false, p.converterError(connect.RoleValue, err)
	}
	for i := range raw {
		h := &r.Headers[i]
		if h.Name = raw[i].Name; h.Name == exactvalue.Header {
			*h = exactvalue.NewHeader(string(raw[i].Value))
			continue
		}
		h.Schema, h.Value, err = p.header.Decode(ctx,
			connect.Target{Role: connect.RoleHeader, Topic: in.Topic, Headers: raw}, raw[i].Value)
		if err != nil {
			return false, p.converterError(connect.RoleHeader, err)
		}
	}
	exactvalue.RestoreNulls(r)
	if err := p.detachDecoded(r); err != nil {
		return false, p.converterError(connect.RoleValue, err)
	}
	return p.transform(r, &out.Origin)
}

// retry repeats an operation that failed with a retriable error, within errors.retry.timeout.
func (p *pipeline) retry(
	ctx context.Context, failure *RecordError, again func() (bool, *RecordError),
) (keep bool, _ *RecordError) {
	longest := max(time.Millisecond, p.cfg.Spec.Common.Millis("errors.retry.delay.max.ms"))
	policy := retry.Policy{First: firstRetryDelay, Max: longest, Exact: true}
	for attempt := range policy.Loop(ctx) {
		if attempt.Number > 1 { // the caller has made the first attempt
			keep, failure = again()
		}
		if failure == nil || !isRetriable(failure.Err) {
			break
		}
		wait := attempt.Pause()
		if p.retryTimeout >= 0 {
			wait = min(wait, p.retryTimeout-attempt.Elapsed())
		}
		if wait <= 0 {
			break
		}
		p.cfg.Env.Log.Warn("retrying a record", "stage", failure.Stage, "error", failure.Err, "wait", wait)
		p.cfg.Meter.SetError(failure.Err.Error())
		attempt.SetPause(wait)
	}
	return keep, failure
}

// tolerate returns nil if the record may be skipped, and otherwise the error that fails the task.
//
// Even errors.tolerance=all skips only a record that is itself bad. An outage (a retriable error)
// or a stop would otherwise discard every record that arrives during it.
func (p *pipeline) tolerate(ctx context.Context, failure *RecordError, key, value any) error {
	common := p.cfg.Spec.Common
	log := func(message string) {
		args := []any{"record", failure.Position, "stage", failure.Stage, "class", failure.Class}
		if common.Bool("errors.log.include.messages") {
			args = append(args, "error", failure.Err, "key", excerpt(key), "value", excerpt(value))
		} else {
			args = append(args, "error", failure.cause())
		}
		p.cfg.Env.Log.Error(message, args...)
	}
	if !p.tolerant || isRetriable(failure.Err) || ctx.Err() != nil {
		if common.Bool("errors.log.include.messages") && ctx.Err() == nil {
			log("a record has failed")
		}
		return failure
	}
	p.cfg.Meter.SetError(failure.Error())
	if first := p.cfg.Meter.skipped.Add(1) == 1; first || common.Bool("errors.log.enable") {
		log("skipping a record because errors.tolerance=all")
	}
	return nil
}

func excerpt(v any) string {
	switch v := v.(type) {
	case []byte:
		return string(v[:min(len(v), maxExcerpt)])
	case *connect.Struct:
		if v != nil {
			return fmt.Sprintf("%.*s", maxExcerpt, fmt.Sprint(v.Values))
		}
	}
	return fmt.Sprintf("%.*s", maxExcerpt, fmt.Sprint(v))
}
