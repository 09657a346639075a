package runtime

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A loop is the goroutine that owns some state. Requests run in the background, and their results come
// back to it as functions.
type loop struct {
	conn    *conn
	results chan func() error
	pending sync.WaitGroup
}

func newLoop(c *conn) *loop { return &loop{conn: c, results: make(chan func() error, 16)} }

// background runs work in another goroutine, and then its result, if that is not nil, in the loop.
func (l *loop) background(work func() func() error) {
	l.pending.Go(func() {
		if result := work(); result != nil {
			select {
			case l.results <- result:
			case <-l.conn.ctx.Done():
			}
		}
	})
}

// collect runs the results that have arrived. If there are none, it waits up to the given time or until done.
func (l *loop) collect(wait time.Duration, done <-chan struct{}) error {
	if wait > 0 && len(l.results) == 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		select {
		case result := <-l.results:
			return result()
		case <-timer.C:
		case <-done:
		}
	}
	for range len(l.results) {
		if err := (<-l.results)(); err != nil {
			return err
		}
	}
	return nil
}

// close ends the background work, and closes the connections.
func (l *loop) close() {
	l.conn.close()
	l.pending.Wait()
}

// A fetcher keeps feeds filled, with at most one request to each broker. Only its loop uses it.
type fetcher struct {
	loop   *loop
	budget func() int64 // for the bytes of all feeds
	feeds  []*feed
	busy   map[int32]bool // by broker; -1 stands for the partitions without a leader
	serial int64
	// nextRefresh is when the leaders are checked, since a former one may keep responding without records.
	nextRefresh time.Time
}

const (
	fetchWait = 200 * time.Millisecond
	// shortFetchWait applies if a partition that is left out of the request will soon need a fetch.
	shortFetchWait  = 10 * time.Millisecond
	fetchBackoff    = 100 * time.Millisecond
	refreshInterval = 30 * time.Second
)

func (f *fetcher) open(p partitionID, topicID [16]byte, offset int64) *feed {
	fd := &feed{partitionID: p, topicID: topicID, position: offset, next: offset, stable: -1}
	f.feeds = append(f.feeds, fd)
	return fd
}

func (f *fetcher) close(fd *feed) {
	if fd != nil {
		fd.release()
	}
	f.feeds = slices.DeleteFunc(f.feeds, func(other *feed) bool { return other == fd })
}

// poll starts the requests that are needed. A feed holds at most two responses.
func (f *fetcher) poll() {
	if now := time.Now(); now.After(f.nextRefresh) {
		f.nextRefresh = now.Add(refreshInterval)
		f.loop.background(func() func() error {
			_ = f.loop.conn.refresh()
			return nil
		}) // the fetches report failures
	}
	limit := min(max(f.budget()/int64(2*max(len(f.feeds), 1)), 16<<10), 1<<20)
	wants := func(fd *feed) bool { return !fd.fetching && fd.err == nil && fd.bytes < limit }
	for _, first := range f.feeds {
		if !wants(first) {
			continue
		}
		leader := f.loop.conn.leader(first.partitionID)
		if f.busy[leader] {
			continue
		}
		var results []fetched
		wait := fetchWait
		for _, fd := range f.feeds {
			switch {
			case f.loop.conn.leader(fd.partitionID) != leader:
			case !wants(fd):
				wait = min(wait, shortFetchWait)
			default:
				fd.fetching = true
				results = append(results, fetched{feed: fd, next: fd.next, err: errNotInResponse})
				if fd.stable < 0 {
					wait = 0
				}
			}
		}
		slices.SortStableFunc(results, func(a, b fetched) int { return cmp.Compare(a.feed.served, b.feed.served) })
		f.busy[leader] = true
		f.loop.background(func() func() error {
			f.fetch(leader, results, int32(limit), wait)
			return func() error {
				f.finish(leader, results)
				return nil
			}
		})
	}
}

var errNotInResponse = transportError{errIncomplete}

// fetch runs in the background, and reads only the constant fields of the feeds.
func (f *fetcher) fetch(leader int32, results []fetched, limit int32, wait time.Duration) {
	c := f.loop.conn
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = 1
	req.IsolationLevel = 1
	req.MaxBytes = int32(min(int64(limit)*int64(len(results)), 32<<20))
	req.SessionEpoch = -1
	for _, r := range results {
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != r.feed.topic {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: r.feed.topic, TopicID: r.feed.topicID})
		}
		p := kmsg.NewFetchRequestTopicPartition()
		t := &req.Topics[len(req.Topics)-1]
		p.Partition = r.feed.partition
		p.FetchOffset = r.next
		p.PartitionMaxBytes = limit
		t.Partitions = append(t.Partitions, p)
	}
	var err error = kerr.LeaderNotAvailable
	if leader >= 0 {
		var resp *kmsg.FetchResponse
		if resp, err = send[*kmsg.FetchResponse](c.ctx, c.cl.Broker(int(leader)), req); err == nil {
			err = distribute(resp, results)
		}
	}
	var retried error
	for i := range results {
		r := &results[i]
		if r.err = r.feed.wrap(cmp.Or(err, r.err)); r.err != nil && retriable(r.err) {
			retried = r.err
		}
	}
	if retried != nil && c.ctx.Err() == nil {
		c.report(c.refreshAfter(retried))
		_ = sleep(c.ctx, fetchBackoff)
	}
}

// distribute parses a response into the results of its feeds.
func distribute(resp *kmsg.FetchResponse, results []fetched) error {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			j := slices.IndexFunc(results, func(r fetched) bool {
				return r.feed.partition == p.Partition &&
					(t.Topic == r.feed.topic || t.Topic == "" && t.TopicID == r.feed.topicID)
			})
			if j < 0 {
				continue
			}
			if results[j].err = needs("Read", kerr.ErrorForCode(p.ErrorCode)); results[j].err == nil {
				results[j].err = results[j].parse(p)
			}
		}
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (f *fetcher) finish(leader int32, results []fetched) {
	f.busy[leader] = false
	for i := range results {
		r := &results[i]
		r.feed.fetching = false
		switch {
		case r.err == nil:
			if r.next > r.feed.next {
				f.serial++
				r.feed.served = f.serial
			}
			r.feed.add(r)
		case errors.Is(r.err, kerr.OffsetOutOfRange):
			r.feed.err = abortError{r.err} // opening the task again finds the cause
		case !retriable(r.err):
			r.feed.err = r.err
		}
	}
}
