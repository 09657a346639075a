package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/warnlist"
)

const (
	// confirmPause is the shortest wait for the listing that confirms new objects; see source.confirmed.
	confirmPause = 200 * time.Millisecond
	// Without s3.poll.interval.ms, a task waits minPoll between listings, or pollFactor times as long as one took.
	minPoll    = 5 * time.Second
	pollFactor = 10
	// waitWarning is how long a partition waits for an object before the status warns.
	waitWarning = time.Minute
	maxWarnings = 10
)

// source is a task of the S3 source. It lists the prefix (source_scan.go), drops the objects that it has read
// (source_ledger.go), and emits the records of the others in order (source_merge.go, source_cursor.go).
type source struct {
	*sourceSettings
	env     connect.Env
	task    connect.SourceTask
	now     func() time.Time
	bucket  *bucket
	ledger  *ledger
	readers readers

	capacity int                 // about how many unread units a scan keeps
	earlier  map[string]struct{} // the unread units of the previous scan
	waits    map[laneID]*stall   // the partitions that wait for an object
	recent   warnlist.Recent

	// partitions has the number of partitions of each topic in the names of objects, as far as listings have shown it.
	partitions map[string]int32

	unread, unmatched int    // the objects of the last scan
	example           string // of an unmatched object
}

// A stall is why the records of a partition are not emitted yet.
type stall struct {
	cause string
	since time.Time
}

func newSource(env connect.Env, task connect.SourceTask) (s *source, err error) {
	s = &source{env: env, task: task, now: time.Now, capacity: scanCapacity, waits: map[laneID]*stall{}}
	s.partitions = map[string]int32{}
	if env.Config, err = withAivenDefaults(env.Config); err != nil {
		return nil, err
	}
	if s.sourceSettings, err = newSourceSettings(env.Config); err != nil {
		return nil, err
	}
	if s.bucket, err = newBucket(env); err != nil {
		return nil, err
	}
	s.ledger = newLedger(task, s.bucket.name, s.prefix)
	return s, nil
}

func (s *source) close() {
	s.bucket.transport.CloseIdleConnections()
	s.readers.close()
}

func runSource(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	s, err := newSource(env, task)
	if err != nil {
		return err
	}
	defer s.close()
	for attempt := range retry.Every(minPoll).Loop(ctx) {
		pause, err := s.pass(ctx)
		if err != nil {
			return err
		}
		attempt.SetPause(pause)
	}
	return ctx.Err()
}

// pass lists the prefix once, reads the objects that are ready, and returns the time until the next listing.
func (s *source) pass(ctx context.Context) (pause time.Duration, _ error) {
	began := s.now()
	queues, err := s.scan(ctx)
	if err != nil {
		return 0, err
	}
	took := s.now().Sub(began)
	pause = cmp.Or(s.poll, max(minPoll, pollFactor*took))
	if err := s.ledger.compact(ctx, began); err != nil {
		return 0, err
	}

	waits := map[laneID]*stall{}
	current := map[string]struct{}{}
	for _, q := range queues {
		m := &merge{source: s, queue: q}
		if err := m.run(ctx, began); err != nil {
			return 0, err
		}
		for _, u := range q.units {
			current[u.first().name] = struct{}{}
		}
		switch {
		case m.waitsFor != "":
			waits[q.id] = &stall{m.waitsFor, began}
			if old := s.waits[q.id]; old != nil && old.cause == m.waitsFor {
				waits[q.id] = old
			}
		case m.unconfirmed:
			pause = min(pause, max(confirmPause, took))
		case q.beyond != nil:
			pause = 0
			if m.finished == 0 { // more files overlap than the scan has kept
				s.capacity = 2 * max(s.capacity, len(q.units)*len(queues))
			}
		}
	}
	s.waits = waits
	s.earlier = current
	s.report("waiting for objects under " + s.prefix)
	if len(queues) == 0 {
		return pause, nil
	}
	return pause, s.task.Commit(ctx) // the next scan looks up the offsets of unfinished objects
}

// confirmed reports whether the current listing has all objects that were written before u. A listing takes time, so it
// can miss an object in a directory that it has passed, and show a later one. The next listing then shows both.
func (s *source) confirmed(u *unit, listedAt time.Time) bool {
	_, listedBefore := s.earlier[u.first().name]
	return listedBefore || u.first().modified.Before(listedAt.Add(-lateness(u.first())))
}

// reject returns nil if a bad record or object may be skipped.
func (s *source) reject(where string, cause error) error {
	err := s.task.Reject(where, cause)
	if err == nil || !s.skipsErrors {
		return err
	}
	s.warn("skipped, as behavior.on.error allows: " + err.Error())
	return nil
}

// warn logs a warning, and shows it in the status until later ones displace it.
func (s *source) warn(text string) {
	s.env.Log.Warn(text)
	s.recent.Add(text)
}

func (s *source) report(activity string) {
	warnings := s.ledger.warnings()
	for id, w := range s.waits {
		if s.now().Sub(w.since) >= waitWarning {
			warnings = append(warnings, fmt.Sprintf("%v waits, because %s", id, w.cause))
		}
	}
	slices.Sort(warnings)
	if s.unmatched > 0 && s.restores {
		warnings = append(warnings, fmt.Sprintf("%d objects, such as %s, are not read, because their names do not end "+
			"with a topic, a partition and an offset; check file.delim, or set mode=GENERIC", s.unmatched, s.example))
	} else if s.unmatched > 0 {
		activity += fmt.Sprintf("; %d have names that do not match, such as %s", s.unmatched, s.example)
	}
	s.env.Host.Report(connect.Progress{
		Activity: activity,
		Gauges:   map[string]float64{"waiting_objects": float64(s.unread)},
		Warnings: slices.Concat(warnlist.Limit(warnings, maxWarnings, warnlist.NotShown), s.recent.List()),
	})
}

func validateSource(ctx context.Context, env connect.Env) []connect.Problem {
	s, err := newSource(env, nil)
	if err != nil {
		return asProblems(err)
	}
	defer s.close()
	s.bucket.timeout = min(s.bucket.timeout, validationTimeout)
	s.bucket.retries = 0
	if problems := s.bucket.check(ctx, s.prefix, 0); problems != nil {
		return problems
	}
	found := errors.New("an object was found")
	switch err := s.bucket.list(ctx, s.prefix, func(listed) error { return found }); {
	case err == nil:
		message := fmt.Sprintf("the bucket has no objects under %q yet", s.prefix)
		return []connect.Problem{{Property: "topics.dir", Message: message, Warning: true}}
	case !errors.Is(err, found):
		return []connect.Problem{{Property: "s3.bucket.name", Message: err.Error()}}
	}
	return nil
}
