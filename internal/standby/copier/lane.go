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

// A laneKind says which partitions a lane has.
type laneKind int8

const (
	backlog laneKind = iota // those that are being checked or are behind
	tail                    // those that have caught up
	laneKinds
)

const (
	// The lanes of a kind share a budget for their responses, each of which is within these bounds.
	backlogBudget = 16 << 20
	tailBudget    = 16 << 20
	minFetchBytes = 256 << 10
	maxFetchBytes = 16 << 20
	// tailPartitionBytes leaves space in a response for other partitions than a busy one.
	tailPartitionBytes = 4 << 20
	// slowFetch is the time above which the next response is smaller. It must arrive within franz-go's timeout.
	slowFetch = 2 * time.Second

	// How long a leader may wait for records. A partition that joins a lane may have to wait as long.
	backlogWait = 100 * time.Millisecond
	tailWait    = 500 * time.Millisecond

	maxBacklogPartitions = 1000 // in a request
	// maxBehind is how many responses in a row may lack records before a partition leaves the tail.
	maxBehind = 3
	// commitWait is how long a backlog waits for the followers before it goes on without the partitions that they lack.
	commitWait = time.Second
)

var errUncommitted = errors.New("the followers have not caught up with the leader")

// A lane copies partitions from one broker of the source.
type lane struct {
	link   *link
	source *source
	broker int32
	kind   laneKind
	wake   wakeup.Signal
	// mustSweep means that a partition may have been retired or recalled.
	mustSweep atomic.Bool

	mu        sync.Mutex
	arrivals  []*partition
	responded time.Time // when the last request was sent whose response has been dealt with

	// The rest belongs to the lane's goroutine.
	parts      map[model.TopicPartition]*partition
	queue      []*partition   // of a backlog: the order of the next request
	buffer     []byte         // of a backlog: it has the last response
	session    *fetch.Session // of a tail
	fetchBytes int32
	isBusy     bool
}

// add hands a partition over to the lane.
func (n *lane) add(p *partition) {
	n.mu.Lock()
	n.arrivals = append(n.arrivals, p)
	n.mu.Unlock()
	n.wake.Raise()
}

func (n *lane) lastResponse() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.responded
}

func (n *lane) run(ctx context.Context) {
	defer n.setBusy(false)
	for ctx.Err() == nil {
		n.parkUnwatched()
		n.admit()
		n.setBusy(len(n.parts) > 0)
		var err error
		switch {
		case !n.isBusy:
			n.buffer = nil
			n.wake.Await(ctx, time.Hour)
		case n.kind == backlog:
			err = n.fetchBacklog(ctx)
		default:
			err = n.fetchTail(ctx)
		}
		if errors.As(err, new(*fetch.RequestError)) {
			n.fetchBytes = minFetchBytes
			_, _ = n.source.describe(ctx, n.source.Any) // the broker may have another address now
		}
	}
}

func (n *lane) setBusy(isBusy bool) {
	lanes := &n.link.busyLanes[n.kind]
	switch {
	case isBusy && !n.isBusy:
		lanes.Add(1)
	case !isBusy && n.isBusy:
		lanes.Add(-1)
	}
	n.isBusy = isBusy
}

// admit takes the partitions that have arrived, and releases those that the link wants back.
func (n *lane) admit() {
	if n.mustSweep.Swap(false) {
		for _, p := range n.parts {
			if p.isRetired.Load() || p.isRecalled.Load() {
				n.park(p, nil)
			}
		}
	}
	// One that has left may be among the arrivals again, and must not keep its earlier place too.
	n.queue = slices.DeleteFunc(n.queue, func(p *partition) bool { return !n.has(p) })
	n.mu.Lock()
	arrivals := n.arrivals
	n.arrivals = nil
	n.mu.Unlock()
	var admitted []*partition
	for _, p := range arrivals {
		if p.isRetired.Load() || p.isRecalled.Load() {
			n.link.park(p)
			continue
		}
		// This replaces the partition of an earlier leader epoch, if that has not been swept yet.
		n.parts[p.local.Name()] = p
		admitted = append(admitted, p)
	}
	if n.kind == backlog {
		n.queue = slices.DeleteFunc(append(admitted, n.queue...), func(p *partition) bool { return !n.has(p) })
		return
	}
	for _, p := range admitted {
		n.session.Set(p.request())
		p.publish(func(s *status) { s.tail = n })
	}
}

func (n *lane) has(p *partition) bool { return n.parts[p.local.Name()] == p }

// partitionOf returns nil if the lane no longer has the partition.
func (n *lane) partitionOf(r *fetch.Result) *partition {
	return n.parts[model.TopicPartition{Topic: r.Cursor.Topic, Partition: r.Cursor.Partition}]
}

// release takes a partition out of the lane.
func (n *lane) release(p *partition) {
	delete(n.parts, p.local.Name())
	if n.kind == backlog {
		return
	}
	n.session.Forget(p.local.Name())
	responded := n.lastResponse()
	p.publish(func(s *status) {
		s.seen = later(s.seen, responded)
		s.tail = nil
	})
}

// park returns a partition to the link, with the error that it has had, if any.
func (n *lane) park(p *partition, err error) {
	n.release(p)
	if err != nil {
		p.fail(err, time.Now())
	}
	n.link.park(p)
}

// move hands a partition over to the lane of the other kind.
func (n *lane) move(ctx context.Context, p *partition, to laneKind) {
	n.release(p)
	n.link.lane(ctx, n.broker, to).add(p)
}

// options returns those of the next fetch, for the given number of partitions that are expected to have records.
func (n *lane) options(budget int32, wait time.Duration, partitions int) fetch.Options {
	share := max(budget/n.link.busyLanes[n.kind].Load(), minFetchBytes)
	n.fetchBytes = min(n.fetchBytes, share)
	return fetch.Options{
		Isolation:         fetch.ReadUncommitted,
		KeepControl:       true,
		MaxWait:           wait,
		MaxBytes:          n.fetchBytes,
		PartitionMaxBytes: max(n.fetchBytes/int32(partitions), readBytes),
	}
}

// adapt sizes the next response by how long the last one took.
func (n *lane) adapt(took time.Duration) {
	if took > slowFetch {
		n.fetchBytes = max(n.fetchBytes/2, minFetchBytes)
	} else {
		n.fetchBytes = min(2*n.fetchBytes, maxFetchBytes)
	}
}

// fetchBacklog makes one request for the first partitions of the queue. It returns an error of the request as a whole.
func (n *lane) fetchBacklog(ctx context.Context) (requestErr error) {
	chosen := slices.Clone(n.queue[:min(len(n.queue), maxBacklogPartitions)])
	waiting := n.queue[len(chosen):]
	news := slices.DeleteFunc(slices.Clone(chosen), func(p *partition) bool { return p.phase != unchecked })
	failed := n.startChecks(ctx, news)
	n.confirmDoubts(ctx, chosen, failed)
	n.findEpochStarts(ctx, chosen)
	var requests []fetch.Request
	chosen = slices.DeleteFunc(chosen, func(p *partition) bool {
		if err := failed[p]; err != nil {
			requestErr = err
			n.park(p, err)
			return true
		}
		requests = append(requests, p.request())
		return false
	})
	if len(chosen) == 0 {
		return requestErr
	}
	asked := time.Now()
	opts := n.options(backlogBudget, backlogWait, len(chosen))
	results := n.source.fetchInto(ctx, &n.buffer, n.broker, requests, opts)
	n.adapt(time.Since(asked))
	n.rejectReplaced(ctx, results)
	n.rejectLost(ctx, results)
	uncommitted := awaitCommits(ctx, chosen)
	var starved, served []*partition
	for i, p := range chosen {
		r := &results[i]
		err := paused(errUncommitted)
		if !uncommitted[p] {
			err = n.apply(ctx, p, r, asked)
		}
		switch {
		case err != nil:
			requestErr = err
			n.park(p, err)
		case p.isSettled() && p.progress.isAtEnd:
			n.move(ctx, p, tail)
		case r.Advanced() || p.progress.isAtEnd:
			served = append(served, p)
		default:
			starved = append(starved, p)
		}
	}
	n.link.cfg.Broker.FlushJournals()
	if len(served) == 0 && len(starved) > 0 {
		// The first one must not stay first: a leader may read only one partition from its object store at a time.
		served = starved[:1]
		starved = starved[1:]
		_ = retry.Sleep(ctx, backlogWait-time.Since(asked))
		n.queue = slices.Concat(waiting, starved, served)
		return requestErr
	}
	n.queue = slices.Concat(starved, waiting, served)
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
func (n *lane) fetchTail(ctx context.Context) error {
	opts := n.options(tailBudget, tailWait, 1)
	opts.PartitionMaxBytes = tailPartitionBytes // a session keeps it, so it must not depend on the round
	asked := time.Now()
	results, err := n.session.Fetch(ctx, opts)
	if errors.Is(err, fetch.ErrThrottled) {
		return retry.Sleep(ctx, minPause)
	}
	if err != nil {
		for _, p := range slices.Collect(maps.Values(n.parts)) {
			n.park(p, err)
		}
		return err
	}
	n.adapt(time.Since(asked))
	n.rejectReplaced(ctx, results)
	for i := range results {
		r := &results[i]
		if p := n.partitionOf(r); p != nil {
			n.applyTail(ctx, p, r, asked)
		}
	}
	if len(results) > 0 {
		n.link.cfg.Broker.FlushJournals()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.responded = asked
	return nil
}

func (n *lane) applyTail(ctx context.Context, p *partition, r *fetch.Result, asked time.Time) {
	if r.Err != nil && !fetch.Retriable(r.Err) { // a session does not explain it
		n.move(ctx, p, backlog)
		return
	}
	err := n.apply(ctx, p, r, asked)
	isStarved := !r.Advanced() && !p.progress.isAtEnd // a session would not report it again
	switch {
	case err != nil:
		n.park(p, err)
	case !p.isSettled() || isStarved || p.progress.behind >= maxBehind:
		n.move(ctx, p, backlog)
	case r.Advanced():
		n.session.Set(p.request())
	}
}

// apply deals with the result of a fetch that was sent at the given time.
func (n *lane) apply(ctx context.Context, p *partition, r *fetch.Result, asked time.Time) error {
	if p.phase == probing && r.Err == nil {
		p.short = suspicion{}
		p.uncheck()
		return errLagging
	}
	if r.Err != nil {
		return p.explain(r, asked)
	}
	batches, err := batchesOf(n.link.cfg.Codecs, n.source.Cluster, r)
	if err == nil && p.phase == comparing {
		err = n.compare(ctx, p, r, batches)
	}
	if err != nil || p.phase != copying {
		return err
	}
	if err := n.copy(ctx, p, r, batches, asked); err != nil {
		if p.cursor.Position().Offset < int64(p.end) { // this result was also to end the comparison
			p.uncheck()
		}
		return err
	}
	p.succeed(r, asked)
	return nil
}
