package runtime

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/fetch"
)

// A fetcher keeps feeds filled, with at most one request to each broker. Only its loop uses it.
type fetcher struct {
	loop   *loop
	budget func() int64 // for the bytes of all feeds
	feeds  []*feed
	busy   map[int32]bool // by broker; fetch.NoLeader stands for the partitions without a leader
	serial int64          // the last value of feed.served
	// nextRefresh is when the leaders are checked, since a former one may keep responding without records.
	nextRefresh time.Time
	resting     bool // see Config.RestAfter
}

const (
	fetchWait = 200 * time.Millisecond
	// restingFetchWait is well below maxQuietGap, so that a rest is not taken for an outage.
	restingFetchWait = 3 * time.Second
	// shortFetchWait applies if a partition that is left out of the request will soon need a fetch.
	shortFetchWait  = 10 * time.Millisecond
	fetchBackoff    = 100 * time.Millisecond
	refreshInterval = 30 * time.Second

	minPartitionBytes = 16 << 10
	maxPartitionBytes = 1 << 20
	maxResponseBytes  = 32 << 20
)

// open adds a feed. If its log is truncated, the feed moves back to the divergence and calls truncated.
func (f *fetcher) open(cursor fetch.Cursor, truncated func(*fetch.TruncationError)) *feed {
	fd := &feed{
		partitionID:   partitionID{cursor.Topic, cursor.Partition},
		cursor:        cursor,
		position:      cursor.Position().Offset,
		lastStable:    unknownOffset,
		highWatermark: unknownOffset,
		truncated:     truncated,
	}
	f.feeds = append(f.feeds, fd)
	return fd
}

func (f *fetcher) close(fd *feed) {
	if fd != nil {
		fd.release()
		fd.closed = true
	}
	f.feeds = slices.DeleteFunc(f.feeds, func(other *feed) bool { return other == fd })
}

// poll starts the requests that are needed.
func (f *fetcher) poll() {
	if now := time.Now(); now.After(f.nextRefresh) {
		f.nextRefresh = now.Add(refreshInterval)
		f.loop.background(func() func() error {
			_ = f.loop.conn.refresh() // the fetches report failures
			return nil
		})
	}
	// A feed holds at most two responses: it is fetched again as soon as it has less than one.
	share := f.budget() / int64(2*max(len(f.feeds), 1))
	limit := min(max(share, minPartitionBytes), maxPartitionBytes)
	for _, fd := range f.feeds {
		if !fd.needsFetch(limit) {
			continue
		}
		if leader := f.loop.conn.leader(fd.partitionID); !f.busy[leader.ID] {
			f.start(leader.ID, limit)
		}
	}
}

// start fetches up to limit bytes for each feed of a leader that needs them.
func (f *fetcher) start(leader int32, limit int64) {
	var feeds []*feed
	wait := fetchWait
	if f.resting {
		wait = restingFetchWait
	}
	for _, fd := range f.feeds {
		switch {
		case f.loop.conn.leader(fd.partitionID).ID != leader:
		case !fd.needsFetch(limit):
			wait = min(wait, shortFetchWait)
		default:
			feeds = append(feeds, fd)
			if fd.lastStable == unknownOffset {
				wait = 0 // the task waits to learn whether this input has records
			}
		}
	}
	slices.SortStableFunc(feeds, func(a, b *feed) int { return cmp.Compare(a.served, b.served) })
	requests := make([]fetch.Request, len(feeds))
	for i, fd := range feeds {
		fd.fetching = true
		requests[i] = fetch.Request{Cursor: fd.cursor, LeaderEpoch: f.loop.conn.leader(fd.partitionID).Epoch}
	}
	opts := fetch.Options{
		Isolation:         fetch.ReadCommitted,
		MaxWait:           wait,
		MaxBytes:          int32(min(limit*int64(len(feeds)), maxResponseBytes)),
		PartitionMaxBytes: int32(limit),
	}
	f.busy[leader] = true
	sent := time.Now().UnixMilli()
	f.loop.background(func() func() error {
		results := f.fetch(leader, requests, opts)
		return func() error {
			f.busy[leader] = false
			for i, fd := range feeds {
				fd.noteQuiet(&results[i], sent)
				f.deliver(fd, &results[i])
			}
			return nil
		}
	})
}

// fetch runs in the background. After an error that will be retried, it refreshes the leaders and pauses.
func (f *fetcher) fetch(leader int32, requests []fetch.Request, opts fetch.Options) []fetch.Result {
	c := f.loop.conn
	results := c.cluster.Fetch(c.ctx, leader, requests, opts)
	var retried error
	for i := range results {
		r := &results[i]
		r.Err = partitionID{r.Cursor.Topic, r.Cursor.Partition}.wrap(needs("Read", r.Err))
		if retriable(r.Err) {
			retried = r.Err
		}
	}
	if retried != nil && c.ctx.Err() == nil {
		c.report(c.refreshAfter(retried))
		_ = sleep(c.ctx, fetchBackoff) // it fails only when the loop is closing
	}
	return results
}

// deliver applies the result of a fetch to its feed.
func (f *fetcher) deliver(fd *feed, r *fetch.Result) {
	fd.fetching = false
	truncation, isTruncation := errors.AsType[*fetch.TruncationError](r.Err)
	switch {
	case fd.closed:
	case r.Err == nil:
		if r.Advanced() {
			f.serial++
			fd.served = f.serial
		}
		fd.add(r)
	case isTruncation:
		fd.truncate(r.Cursor, truncation)
	case errors.Is(r.Err, kerr.OffsetOutOfRange):
		fd.err = abortError{r.Err} // opening the task again finds the remedy
	case !retriable(r.Err):
		fd.err = r.Err
	}
}
