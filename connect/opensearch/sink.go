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
	"ottla.dev/ottla/connect/internal/logical"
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
	env         connect.Env
	task        connect.SinkTask
	bad         *badrecord.Handler
	losses      *badrecord.Losses
	builder     builder
	truncations *badrecord.Truncations
	topics      cache.Cache[string, *topic]
	bulkBytes   int
	inFlight    int

	conflicts, retries atomic.Int64
}

// topic is what the sink knows about a topic, as it is named after the transforms.
type topic struct {
	topicSettings
	origin          string // the Kafka topic of its first record
	created, mapped bool
	hasDoubles      bool // preferDoubles has been called
	hasNumerics     bool // withNumerics has changed a record, so the mappings are needed
	knowsMappings   bool // they have been read for that
	collides        bool // its records come from several Kafka topics, and that has been reported
	// probed is set once it is known whether the index stores envelopes instead of their rows.
	probed, stores bool

	conversion conversion
	// records converts the records that are documents, and envelopes those whose rows are.
	records, envelopes *logical.Converter
}

func newSink(env connect.Env, task connect.SinkTask, settings *settings) *sink {
	s := &sink{env: env, bad: badrecord.New(env, task), builder: builder{settings: settings}, bulkBytes: maxBulkBytes}
	s.task = task
	s.losses = badrecord.NewLosses(task)
	s.truncations = badrecord.NewTruncations(task)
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
				"are repeated after a restart or a reset of the offsets; if the number keeps growing, "+
				"a key is in several partitions or topics, "+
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
			if !errors.Is(err, errRenewed) {
				return connect.PartialError{Written: first.position, Err: err}
			}
			next = first.position
			continue
		}
		if invalid != nil {
			return connect.PartialError{Written: next, Err: invalid}
		}
	}
	return nil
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
		return s.truncate(ctx, actions[last])
	}
	ready, err := s.complete(ctx, actions)
	if err != nil {
		return err
	}
	if err := s.writeShares(ctx, ready); err != nil {
		return err
	}
	return s.settleConflicts(ctx, ready)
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
