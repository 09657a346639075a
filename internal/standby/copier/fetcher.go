package copier

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// A fetcherKind says which partitions a fetcher has.
type fetcherKind int8

const (
	backlog fetcherKind = iota // those that are being checked or are behind
	tail                       // those that have caught up
	fetcherKinds
)

const (
	// The fetchers of a kind share a budget for their responses, each of which is within these bounds.
	backlogBudget = 16 << 20
	tailBudget    = 16 << 20
	minFetchBytes = 256 << 10
	maxFetchBytes = 16 << 20
	// tailPartitionBytes leaves space in a response for other partitions than a busy one.
	tailPartitionBytes = 4 << 20
	// slowFetch is the time above which the next response is smaller. It must arrive within franz-go's timeout.
	slowFetch = 2 * time.Second

	// How long a leader may wait for records. A partition that joins a fetcher may have to wait as long.
	backlogWait = 100 * time.Millisecond
	tailWait    = 500 * time.Millisecond

	maxBacklogPartitions = 1000 // in a request
	// maxBehind is how many responses in a row may lack records before a partition leaves the tail.
	maxBehind = 3
	// commitWait is how long a backlog waits for the followers before it goes on without the partitions that they lack.
	commitWait = time.Second
)

var errUncommitted = errors.New("the followers have not caught up with the leader")

// A fetcher copies partitions from one broker of the source.
type fetcher struct {
	link   *link
	source *source
	broker int32
	kind   fetcherKind
	wake   wakeup.Signal
	// mustSweep means that a partition may have been retired or recalled.
	mustSweep atomic.Bool

	mu        sync.Mutex
	arrivals  []*partition
	responded time.Time // when the last request was sent whose response has been dealt with

	// The rest belongs to the fetcher's goroutine.
	parts      map[model.TopicPartition]*partition
	queue      []*partition   // of a backlog: the order of the next request
	buffer     []byte         // of a backlog: it has the last response
	session    *fetch.Session // of a tail
	fetchBytes int32
	isBusy     bool
}

// add hands a partition over to the fetcher.
func (f *fetcher) add(p *partition) {
	f.mu.Lock()
	f.arrivals = append(f.arrivals, p)
	f.mu.Unlock()
	f.wake.Raise()
}

func (f *fetcher) lastResponse() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.responded
}

func (f *fetcher) run(ctx context.Context) {
	defer f.setBusy(false)
	for ctx.Err() == nil {
		f.parkUnwatched()
		f.admit()
		f.setBusy(len(f.parts) > 0)
		var err error
		switch {
		case !f.isBusy:
			f.buffer = nil
			f.wake.Await(ctx, time.Hour)
		case f.kind == backlog:
			err = f.fetchBacklog(ctx)
		default:
			err = f.fetchTail(ctx)
		}
		if errors.As(err, new(*fetch.RequestError)) {
			f.fetchBytes = minFetchBytes
			_, _ = f.source.describe(ctx, f.source.Any) // the broker may have another address now
		}
	}
}

func (f *fetcher) setBusy(isBusy bool) {
	fetchers := &f.link.busyFetchers[f.kind]
	switch {
	case isBusy && !f.isBusy:
		fetchers.Add(1)
	case !isBusy && f.isBusy:
		fetchers.Add(-1)
	}
	f.isBusy = isBusy
}

// admit takes the partitions that have arrived, and releases those that the link wants back.
func (f *fetcher) admit() {
	if f.mustSweep.Swap(false) {
		for _, p := range f.parts {
			if p.isRetired.Load() || p.isRecalled.Load() {
				f.park(p, nil)
			}
		}
	}
	// One that has left may be among the arrivals again, and must not keep its earlier place too.
	f.queue = slices.DeleteFunc(f.queue, func(p *partition) bool { return !f.has(p) })
	f.mu.Lock()
	arrivals := f.arrivals
	f.arrivals = nil
	f.mu.Unlock()
	var admitted []*partition
	for _, p := range arrivals {
		if p.isRetired.Load() || p.isRecalled.Load() {
			f.link.park(p)
			continue
		}
		// This replaces the partition of an earlier leader epoch, if that has not been swept yet.
		f.parts[p.local.Name()] = p
		admitted = append(admitted, p)
	}
	if f.kind == backlog {
		f.queue = slices.DeleteFunc(append(admitted, f.queue...), func(p *partition) bool { return !f.has(p) })
		return
	}
	for _, p := range admitted {
		f.session.Set(p.request())
		p.publish(func(s *status) { s.tail = f })
	}
}

func (f *fetcher) has(p *partition) bool { return f.parts[p.local.Name()] == p }

// partitionOf returns nil if the fetcher no longer has the partition.
func (f *fetcher) partitionOf(r *fetch.Result) *partition {
	return f.parts[model.TopicPartition{Topic: r.Cursor.Topic, Partition: r.Cursor.Partition}]
}

// release takes a partition out of the fetcher.
func (f *fetcher) release(p *partition) {
	delete(f.parts, p.local.Name())
	if f.kind == backlog {
		return
	}
	f.session.Forget(p.local.Name())
	responded := f.lastResponse()
	p.publish(func(s *status) {
		s.seen = later(s.seen, responded)
		s.tail = nil
	})
}

// park returns a partition to the link, with the error that it has had, if any.
func (f *fetcher) park(p *partition, err error) {
	f.release(p)
	if err != nil {
		p.fail(err, time.Now())
	}
	f.link.park(p)
}

// move hands a partition over to the fetcher of the other kind.
func (f *fetcher) move(ctx context.Context, p *partition, to fetcherKind) {
	f.release(p)
	f.link.fetcher(ctx, f.broker, to).add(p)
}

// options returns those of the next fetch, for the given number of partitions that are expected to have records.
func (f *fetcher) options(budget int32, wait time.Duration, partitions int) fetch.Options {
	share := max(budget/f.link.busyFetchers[f.kind].Load(), minFetchBytes)
	f.fetchBytes = min(f.fetchBytes, share)
	return fetch.Options{
		Isolation:         fetch.ReadUncommitted,
		KeepControl:       true,
		MaxWait:           wait,
		MaxBytes:          f.fetchBytes,
		PartitionMaxBytes: max(f.fetchBytes/int32(partitions), readBytes),
	}
}

// adapt sizes the next response by how long the last one took.
func (f *fetcher) adapt(took time.Duration) {
	if took > slowFetch {
		f.fetchBytes = max(f.fetchBytes/2, minFetchBytes)
	} else {
		f.fetchBytes = min(2*f.fetchBytes, maxFetchBytes)
	}
}

// fetchBacklog makes one request for the first partitions of the queue. It returns an error of the request as a whole.
func (f *fetcher) fetchBacklog(ctx context.Context) (requestErr error) {
	chosen := slices.Clone(f.queue[:min(len(f.queue), maxBacklogPartitions)])
	waiting := f.queue[len(chosen):]
	toCheck := slices.DeleteFunc(slices.Clone(chosen), func(p *partition) bool { return p.phase != unchecked })
	failed := f.startChecks(ctx, toCheck)
	f.confirmReplacements(ctx, chosen, failed)
	f.findEpochStarts(ctx, chosen)
	var requests []fetch.Request
	chosen = slices.DeleteFunc(chosen, func(p *partition) bool {
		if err := failed[p]; err != nil {
			requestErr = err
			f.park(p, err)
			return true
		}
		requests = append(requests, p.request())
		return false
	})
	if len(chosen) == 0 {
		return requestErr
	}
	asked := time.Now()
	opts := f.options(backlogBudget, backlogWait, len(chosen))
	results := f.source.fetchInto(ctx, &f.buffer, f.broker, requests, opts)
	f.adapt(time.Since(asked))
	f.rejectReplaced(ctx, results)
	f.rejectLost(ctx, results)
	uncommitted := awaitCommits(ctx, chosen)
	var starved, served []*partition
	for i, p := range chosen {
		r := &results[i]
		err := paused(errUncommitted)
		if !uncommitted[p] {
			err = f.apply(ctx, p, r, asked)
		}
		switch {
		case err != nil:
			requestErr = err
			f.park(p, err)
		case p.isSettled() && p.progress.isAtEnd:
			f.move(ctx, p, tail)
		case r.Advanced() || p.progress.isAtEnd:
			served = append(served, p)
		default:
			starved = append(starved, p)
		}
	}
	f.link.cfg.Broker.FlushJournals()
	if len(served) == 0 && len(starved) > 0 {
		// The first one must not stay first: a leader may read only one partition from its object store at a time.
		served = starved[:1]
		starved = starved[1:]
		_ = retry.Sleep(ctx, backlogWait-time.Since(asked))
		f.queue = slices.Concat(waiting, starved, served)
		return requestErr
	}
	f.queue = slices.Concat(starved, waiting, served)
	return requestErr
}

// awaitCommits waits until the earlier writes to partitions are replicated, which has overlapped with the fetch. So a
// backlog does not outrun the followers. It returns the partitions for which that takes too long.
func awaitCommits(ctx context.Context, parts []*partition) map[*partition]bool {
	ctx, cancel := context.WithTimeout(ctx, commitWait)
	defer cancel()
	uncommitted := map[*partition]bool{}
	for _, p := range parts {
		if p.progress.committed == nil {
			continue
		}
		select {
		case <-p.progress.committed: //nolint:errcheck // the next write finds the cause of an error
			p.progress.committed = nil
		case <-ctx.Done():
			uncommitted[p] = p.local.High() < p.end
		}
	}
	return uncommitted
}

// fetchTail makes one request in the session. It returns an error of the request as a whole.
func (f *fetcher) fetchTail(ctx context.Context) error {
	opts := f.options(tailBudget, tailWait, 1)
	opts.PartitionMaxBytes = tailPartitionBytes // a session keeps it, so it must not depend on the round
	asked := time.Now()
	results, err := f.session.Fetch(ctx, opts)
	if errors.Is(err, fetch.ErrThrottled) {
		return retry.Sleep(ctx, minPause)
	}
	if err != nil {
		for _, p := range slices.Collect(maps.Values(f.parts)) {
			f.park(p, err)
		}
		return err
	}
	f.adapt(time.Since(asked))
	f.rejectReplaced(ctx, results)
	for i := range results {
		r := &results[i]
		if p := f.partitionOf(r); p != nil {
			f.applyTail(ctx, p, r, asked)
		}
	}
	if len(results) > 0 {
		f.link.cfg.Broker.FlushJournals()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.responded = asked
	return nil
}

func (f *fetcher) applyTail(ctx context.Context, p *partition, r *fetch.Result, asked time.Time) {
	if r.Err != nil && !fetch.Retriable(r.Err) { // a session does not explain it
		f.move(ctx, p, backlog)
		return
	}
	err := f.apply(ctx, p, r, asked)
	isStarved := !r.Advanced() && !p.progress.isAtEnd // a session would not report it again
	switch {
	case err != nil:
		f.park(p, err)
	case !p.isSettled() || isStarved || p.progress.behind >= maxBehind:
		f.move(ctx, p, backlog)
	case r.Advanced():
		f.session.Set(p.request())
	}
}

// apply deals with the result of a fetch that was sent at the given time.
func (f *fetcher) apply(ctx context.Context, p *partition, r *fetch.Result, asked time.Time) error {
	if p.phase == probing && r.Err == nil {
		p.short = lossTimer{}
		p.uncheck()
		return errLagging
	}
	if r.Err != nil {
		return p.explain(r, asked)
	}
	batches, err := batchesOf(f.link.cfg.Codecs, f.source.Cluster, r)
	if err == nil && p.phase == comparing {
		err = f.compare(ctx, p, r, batches)
	}
	if err != nil || p.phase != copying {
		return err
	}
	if err := f.copy(ctx, p, r, batches, asked); err != nil {
		if p.cursor.Position().Offset < int64(p.end) { // this result was also to end the comparison
			p.uncheck()
		}
		return err
	}
	p.succeed(r, asked)
	return nil
}
