package opensearch

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"sync/atomic"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/internal/data/change"
)

// minShare is the fewest actions that are worth a concurrent request.
const minShare = 250

// The kinds of the sink's lasting warnings.
const (
	lossCollision = "collision"
	lossConflict  = "conflict"
	lossPatch     = "patch"
	lossTimeout   = "timeout"
	lossTruncate  = "truncate"
	lossUnchanged = "unchanged"
)

// sink implements connect.Sink.
type sink struct {
	*cluster
	env       connect.Env
	task      connect.SinkTask
	bad       *badrecord.Handler
	losses    *badrecord.Losses
	builder   builder
	topics    cache.Cache[string, *topic]
	bulkBytes int
	inFlight  int

	conflicts, retries atomic.Int64
}

// topic is what the sink knows about a topic, as it is named after the transforms.
type topic struct {
	topicSettings
	origin          string // the Kafka topic of its first record
	created, mapped bool
	collides        bool // its records come from several Kafka topics, and that has been reported
	// probed is set once it is known whether the index stores envelopes instead of their rows.
	probed, stores bool
	checked        map[string][16]byte // the IDs of the Kafka topics that checkOrigin has passed
}

func newSink(env connect.Env, task connect.SinkTask, settings *settings) *sink {
	s := &sink{env: env, bad: badrecord.New(env, task), builder: builder{settings: settings}, bulkBytes: maxBulkBytes}
	s.task = task
	s.losses = badrecord.NewLosses(task)
	s.cluster = newCluster(settings, func(cause error) {
		s.retries.Add(1)
		s.report("retrying: " + cause.Error())
	})
	if n := env.Config.Int("bulk.size.bytes"); n > 0 {
		s.bulkBytes = int(min(n, maxBulkBytes))
	}
	s.inFlight = int(min(env.Config.Int("max.in.flight.requests"), maxInFlight))
	return s
}

func (s *sink) Close() error {
	s.http.Close()
	return nil
}

func (s *sink) report(activity string) {
	p := s.bad.Progress()
	conflicts := s.conflicts.Load()
	p.Activity = activity
	p.Gauges["version_conflicts"] = float64(conflicts)
	p.Gauges["retries"] = float64(s.retries.Load())
	if conflicts > 0 {
		p.Warnings = append(p.Warnings, fmt.Sprintf(
			"%d records were not written because of version conflicts. That is expected when records "+
				"are repeated after a restart; if the number keeps growing, "+
				"the topic was recreated or repartitioned and needs a new index, "+
				"or keys repeat in a data stream, which needs key.ignore=true", conflicts))
	}
	s.env.Host.Report(p)
}

func (s *sink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	defer s.report("")
	for next := 0; next < len(records); {
		// Documents can be much larger than their records, so only what can be in flight is encoded.
		var actions []*action
		var invalid error
		for size := 0; next < len(records) && size < min(s.bulkBytes*s.inFlight, maxBulkBytes); next++ {
			var a *action
			if a, invalid = s.prepare(ctx, records[next]); invalid != nil {
				break
			}
			if a != nil {
				a.position = next
				size = size + len(a.lines)
				actions = append(actions, a)
			}
			if a != nil && a.op == opTruncate { // it is the last of its actions
				size = maxBulkBytes
			}
		}
		if err := s.write(ctx, actions); err != nil {
			first := actions[max(0, slices.IndexFunc(actions, func(a *action) bool { return !a.done }))]
			return connect.PartialError{Written: first.position, Err: err}
		}
		if invalid != nil {
			return connect.PartialError{Written: next, Err: invalid}
		}
	}
	return nil
}

// prepare returns the action of a record, if it has one, and creates its index.
func (s *sink) prepare(ctx context.Context, r *connect.SinkRecord) (*action, error) {
	t := s.topics.Entries[r.Topic]
	if t == nil {
		settings, err := s.forTopic(r.Topic)
		if err != nil {
			return nil, s.bad.Fail(ctx, r, err)
		}
		t = &topic{topicSettings: settings, origin: r.Origin.Topic, checked: map[string][16]byte{}}
		s.topics.Put(r.Topic, t, 3*len(r.Topic))
	}
	if t.id == idOffset && t.origin != r.Origin.Topic && !t.collides {
		t.collides = true
		s.losses.Report(r, lossCollision, fmt.Sprintf(
			"topics %s and %s are both renamed to %s, so records with the same partition and offset get the same "+
				"document ID and only one is kept; use keys as IDs, or map the topics to the index instead of renaming them",
			t.origin, r.Origin.Topic, r.Topic))
	}
	if err := s.probe(ctx, r, t); err != nil {
		return nil, fmt.Errorf("cannot read the mapping of index %s: %w", t.index, err)
	}
	a, schema, err := s.action(r, t)
	switch {
	case errors.As(err, new(errNotObject)):
		return nil, s.malformed(ctx, r, err)
	case err != nil && s.cfg.Bool("drop.invalid.message"):
		return nil, s.bad.Skip(ctx, r, err, true)
	case err != nil:
		return nil, s.bad.Fail(ctx, r,
			fmt.Errorf("invalid record: %w; to skip such records, set drop.invalid.message=true", err))
	case a == nil:
		return nil, nil
	case a.op == opTruncate:
		isUnordered, err := badrecord.IsUnordered(ctx, s.task, r)
		if isUnordered {
			s.skipTruncate(r, t.index, "the topic has several partitions, and the others may have later rows")
		}
		if isUnordered || err != nil {
			return nil, err
		}
	}
	if !t.created {
		if err := s.create(ctx, t.index); err != nil {
			return nil, fmt.Errorf("cannot prepare index %s: %w", t.index, err)
		}
		t.created = true
	}
	if !t.mapped && !t.ignoreSchema && a.source != nil && schema != nil && schema.Type == connect.TypeStruct {
		// A migration can widen a column, but a mapping never changes. Other records keep the Java connector's types.
		isRowOfEnvelope := schema != r.ValueSchema
		if t.dates, err = s.createMapping(ctx, t.index, schema, isRowOfEnvelope); err != nil {
			return nil, fmt.Errorf(
				"cannot create the mapping of index %s: %w; create one yourself, or set schema.ignore=true",
				t.index, err)
		}
		t.mapped = true
		return s.prepare(ctx, r) // the form of its dates was not known yet
	}
	if a.unique || s.hasOffsetVersion(a) {
		if err := s.checkOrigin(ctx, r, t); err != nil {
			return nil, err
		}
	}
	return a, nil
}

func (s *sink) hasOffsetVersion(a *action) bool { return a.version >= 0 && s.versionHeader == "" }

// probe finds out, at the first envelope of a topic, whether its index has been storing envelopes.
func (s *sink) probe(ctx context.Context, r *connect.SinkRecord, t *topic) (err error) {
	if t.probed || !s.mayApply(t.topicSettings) || s.cfg.String(changeProperty) != changeAuto {
		return nil
	}
	if fields := scan(r.Value); fields.IsEnvelope() {
		t.stores, err = s.hasEnvelopes(ctx, t.index)
		t.probed = err == nil
	}
	return err
}

// action returns the action of a record, or nil, and the schema of its document.
func (s *sink) action(r *connect.SinkRecord, t *topic) (*action, *connect.Schema, error) {
	e, err := s.verbatim(r)
	if s.mayApply(t.topicSettings) && !t.stores {
		e, err = s.interpret(r)
	}
	switch {
	case err != nil, e.op == change.None, e.op == change.Delete && t.id != idKey:
		return nil, nil, err
	case e.op == change.Patch:
		// That is no error: the source also sends a patch if the document was deleted before its update was read,
		// and the delete event then follows.
		s.losses.Outdate(r, lossPatch, "index "+t.index+" has outdated documents, because updates of MongoDB without "+
			"the whole document were skipped; set capture.mode=change_streams_update_full in the source, and run "+
			"`ottla connect snapshot` for it")
		return nil, nil, nil
	case e.op == change.Truncate:
		if reason := s.cannotTruncate(r, t.topicSettings); reason != "" {
			s.skipTruncate(r, t.index, reason)
			return nil, nil, nil
		}
	}
	a, err := s.builder.build(r, e, t.topicSettings)
	return a, e.schema, err
}

func (s *sink) malformed(ctx context.Context, r *connect.SinkRecord, cause error) error {
	behavior := s.cfg.String("behavior.on.malformed.documents")
	if behavior == "fail" {
		return s.bad.Fail(ctx, r,
			fmt.Errorf("malformed document: %w; to skip such documents, set behavior.on.malformed.documents=warn",
				cause))
	}
	return s.bad.Skip(ctx, r, fmt.Errorf("malformed document: %w", cause), behavior == "warn")
}

// write applies actions, of which only the last can be a truncation.
func (s *sink) write(ctx context.Context, actions []*action) error {
	if last := len(actions) - 1; last >= 0 && actions[last].op == opTruncate {
		if err := s.write(ctx, actions[:last]); err != nil {
			return err
		}
		if err := s.truncate(ctx, actions[last]); err != nil {
			return fmt.Errorf("cannot empty index %s for a truncate event: %w", actions[last].document.index, err)
		}
		s.losses.Truncate(actions[last].record)
		return nil
	}
	ready, err := s.complete(ctx, actions)
	if err != nil {
		return err
	}
	return s.writeShares(ctx, ready)
}

// writeShares sends actions in concurrent requests. All actions of a document are in the same share.
func (s *sink) writeShares(ctx context.Context, actions []*action) error {
	shares := make([][]*action, max(1, min(s.inFlight, len(actions)/min(minShare, int(s.cfg.Int("batch.size"))))))
	hash := fnv.New32a()
	for i, a := range actions {
		if a.document.id != "" {
			hash.Reset()
			_, _ = hash.Write([]byte(a.document.id)) // never fails
			i = int(hash.Sum32() >> 1)
		}
		shares[i%len(shares)] = append(shares[i%len(shares)], a)
	}
	// After a failure, the requests in flight finish, so that none of them overtakes the restarted task.
	var failed atomic.Pointer[error]
	var senders sync.WaitGroup
	for _, share := range shares {
		senders.Go(func() {
			for len(share) > 0 && failed.Load() == nil {
				n := s.batchLength(share)
				if err := s.bulk(ctx, share[:n]); err != nil {
					failed.CompareAndSwap(nil, &err)
				}
				share = share[n:]
			}
		})
	}
	senders.Wait()
	if err := failed.Load(); err != nil {
		return *err
	}
	return nil
}

// batchLength returns how many of the actions fit in one request, at least one.
func (s *sink) batchLength(actions []*action) int {
	n := 1
	size := len(actions[0].lines)
	limit := min(len(actions), int(s.cfg.Int("batch.size")), maxBatchLength)
	for ; n < limit && size+len(actions[n].lines) <= s.bulkBytes; n++ {
		size += len(actions[n].lines)
	}
	return n
}
