package schemacheck

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
)

var errSlow = errors.New("the schema registry does not respond in time")

// Request checks the batches of one Produce request, which share their lookups and a time limit. It belongs to the
// connection's goroutine.
type Request struct {
	Checker *Checker
	// BeforeWait is called before the goroutine waits for a lookup.
	BeforeWait func()

	rules        batch.SchemaRules
	keys, values *subject  // from which the rules are
	missed       time.Time // when the request first had an unknown ID; zero until then
}

// Reset prepares r for the next request.
func (r *Request) Reset() { r.missed = time.Time{} }

// Rules returns the cached IDs of a topic's keys, values or both. The result is valid until the next call. It is nil if
// the broker does not validate, or if r is nil.
func (r *Request) Rules(topic string, keys, values bool, naming config.SubjectNaming) *batch.SchemaRules {
	if r == nil || r.Checker == nil || !r.Checker.cfg.Enabled() {
		return nil
	}
	r.rules = batch.SchemaRules{Topic: topic}
	if keys {
		rule := config.SchemaRule{Topic: topic, Part: "key", Strategy: naming.Keys, Context: naming.Context}
		r.keys = r.Checker.subject(rule)
		r.rules.Keys = r.keys.latest.Load().ids
		r.rules.KeySubject = r.keys.name
	}
	if values {
		rule := config.SchemaRule{Topic: topic, Part: "value", Strategy: naming.Values, Context: naming.Context}
		r.values = r.Checker.subject(rule)
		r.rules.Values = r.values.latest.Load().ids
		r.rules.ValueSubject = r.values.name
	}
	return &r.rules
}

// Faults returns the violations of schema rules in an error of batch.Codecs.Validate.
func Faults(err error) batch.SchemaFaults {
	if bad, ok := errors.AsType[*batch.RecordErrors](err); ok {
		return bad.Schemas
	}
	return 0
}

// Recheck takes the error of a batch that has violated the latest result of Rules. It updates these rules from the
// registry, calls validate again, and returns the batch's final error. It blocks for at most maxWait.
func (r *Request) Recheck(err error, validate func() error) error {
	// Keys come first, because the value of a record is checked only once its key has passed.
	for _, part := range []struct {
		fault   batch.SchemaFaults
		subject *subject
		ids     *map[batch.SchemaID]bool
	}{
		{batch.UnknownKeySchema, r.keys, &r.rules.Keys},
		{batch.UnknownValueSchema, r.values, &r.rules.Values},
	} {
		// An error lists only some of the unknown IDs, so the batch may have more after all of them have been accepted.
		for more := true; more && Faults(err)&part.fault != 0; {
			var unknown []batch.SchemaID
			if part.subject.rule.Strategy != config.TopicName {
				unknown = unknownIDs(err, part.fault)
			}
			latest, cause := r.await(part.subject, unknown)
			if cause != nil {
				r.Checker.rejections.WithLabelValues("unavailable").Inc()
				return fmt.Errorf("%w of the subject %s: %w", ErrUnavailable, part.subject.name, cause)
			}
			*part.ids = latest.ids
			isRejected := func(id batch.SchemaID) bool { return !latest.ids[id] }
			more = len(unknown) > 0 && !slices.ContainsFunc(unknown, isRejected)
			err = validate()
		}
	}
	if faults := Faults(err); faults&batch.NoSchemaID != 0 {
		r.Checker.rejections.WithLabelValues("no_id").Inc()
	} else if faults != 0 {
		r.Checker.rejections.WithLabelValues("unknown_id").Inc()
	}
	return err
}

func unknownIDs(err error, fault batch.SchemaFaults) []batch.SchemaID {
	bad, _ := errors.AsType[*batch.RecordErrors](err) // the error has the fault
	if fault == batch.UnknownKeySchema {
		return bad.UnknownKeys
	}
	return bad.UnknownValues
}

// await returns a state of the cache that is newer than the request, and that has decided on the IDs.
func (r *Request) await(s *subject, ids []batch.SchemaID) (*snapshot, error) {
	if r.missed.IsZero() {
		r.missed = time.Now()
	} else if latest := s.latest.Load(); latest.started.After(r.missed) && latest.decides(ids) {
		return latest, latest.err
	}
	timeout := time.NewTimer(maxWait - time.Since(r.missed))
	defer timeout.Stop()
	for {
		done := r.Checker.refresh(s, ids...)
		if r.Checker.hanging.Load() {
			return nil, cmp.Or(s.latest.Load().err, errSlow)
		}
		r.BeforeWait()
		select {
		case <-done:
		case <-timeout.C:
			r.Checker.hanging.Store(true)
			return nil, errSlow
		}
		if latest := s.latest.Load(); latest.decides(ids) { // otherwise other producers' IDs have filled the lookup
			return latest, latest.err
		}
	}
}

// decides reports whether the lookup has failed, or has an answer for each ID.
func (s *snapshot) decides(ids []batch.SchemaID) bool {
	return s.err != nil || !slices.ContainsFunc(ids, func(id batch.SchemaID) bool { return !s.ids[id] && !s.asked[id] })
}
