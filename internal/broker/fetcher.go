package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// fetcher replicates partitions from one leader. It sends Kafka's Fetch request for the records
// after each log's end, appends the response, and fetches again once the records are on disk,
// because a follower's fetch offset acknowledges that all earlier records are durable.
//
//	fetch ─▶ append all partitions ─▶ sync them in parallel ─▶ next fetch
//	  ▲ waits at the leader while there is no data                 │
//	  └────────────────────────────────────────────────────────────┘
//
// One request is in flight at a time. With a fetch session (KIP-227), it lists only the partitions
// whose offsets have changed. If the leader agrees, a pipeline replaces this loop (fetchpipeline.go).
//
// A partition for which the leader returns an error is paused with
// exponential backoff. The first pause is short, because after a failover the followers often learn
// of the new leader before the leader does. A partition that cannot be synced, for example because
// its disk is full, is paused until the sync succeeds.
type fetcher struct {
	source
	b    *Broker
	wake wakeup.Signal // wakes the goroutine while it runs a pipeline

	mu          sync.Mutex
	parts       map[model.TopicIDPartition]*followed
	stale       bool               // parts has changed since the goroutine last copied it to have
	running     bool               // the goroutine is running
	cancel      context.CancelFunc // cancels the request in flight; nil if there is none
	waits       bool               // the request may wait for data, so a new partition interrupts it
	interrupted bool               // cancellation of the request in flight is already scheduled
	piping      bool               // a pipeline is running; it takes new partitions without being canceled
	watch       requestWatch

	// The remaining fields are owned by the fetcher's goroutine.

	client    *wire.Client
	pipelined bool // the leader serves a pipeline on this connection
	fresh     bool // no fetch has completed on this connection yet
	failures  int  // consecutive failures of the connection
	session   fetchSession
	have      map[model.TopicIDPartition]*followed // the goroutine's copy of parts
	paused    int                                  // number of partitions that are paused for a backoff
	held      bool                                 // the last call to ready excluded partitions because of a quota
	all       bool                                 // the next request must consider all partitions, not only touched
	touched   []*followed                          // partitions in the last response
	starts    []*storage.LogDir                    // log directories in which the current response advanced a log start offset
	appends   []storage.Append

	arrivalsAfter time.Time // like followed.arrivalsAfter, for all partitions
}

// followed is a fetcher's state for one partition. after and failures are owned by the fetcher's
// goroutine.
type followed struct {
	p        *Partition
	epoch    model.Epoch // current leader epoch
	after    time.Time   // do not fetch before this time; zero if not paused
	failures int         // consecutive failures of this partition

	// fetchOffset is the offset that the leader reads the next response from.
	fetchOffset model.Offset
	// fetchedEnd is the offset after the last batch of the latest response, or fetchOffset if it had none.
	fetchedEnd model.Offset
	// knownStart is the log start offset that a pipeline reports to the leader.
	knownStart model.Offset

	// removed is set when the fetcher no longer has the partition in this epoch.
	removed atomic.Bool

	partial    bool // the latest response ended within a batch, as Apache Kafka's responses do at the size limit
	appliedAll bool // the latest response had no error or divergence, and all its bytes were appended

	err    error // first append error of the current round
	seeded bool  // the leader has named the offset at which this replica starts (tier_follower.go)
	begun  bool  // a response in this epoch has had records
	behind bool  // the leader's high watermark is above the local log end offset, or is unknown

	arrivalsAfter time.Time // do not ask for the leader's list of late records before this time (arrival_times.go)
}

// interruptDelay is how long a request in flight may continue after new partitions are added.
// Partitions often arrive in bursts.
const interruptDelay = 5 * time.Millisecond

// stalledPause is how often a waiting goroutine checks whether a log directory is stalled.
const stalledPause = 500 * time.Millisecond

func newFetcher(b *Broker, s source) *fetcher {
	return &fetcher{
		source: s,
		b:      b,
		wake:   wakeup.New(),
		parts:  make(map[model.TopicIDPartition]*followed),
	}
}

// add starts fetching a partition in the given leader epoch.
func (f *fetcher) add(p *Partition, epoch model.Epoch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if old := f.parts[p.id()]; old != nil {
		if old.p == p && old.epoch == epoch {
			return
		}
		// A response for the old epoch may still arrive, and must not be appended.
		old.removed.Store(true)
	}
	f.parts[p.id()] = &followed{p: p, epoch: epoch, behind: true}
	f.markStaleLocked()
	// Otherwise the new partition would wait for up to replica.fetch.wait.max.ms before its first fetch.
	if f.waits {
		f.interruptLocked()
	}
	if !f.running && f.b.ctx.Err() == nil {
		f.running = true
		f.b.tasks.Go(f.run)
	}
}

func (f *fetcher) remove(p *Partition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if it := f.parts[p.id()]; it != nil && it.p == p {
		delete(f.parts, p.id())
		it.removed.Store(true)
		f.markStaleLocked()
	}
}

// markStaleLocked notes that parts has changed. A running pipeline is woken once for a burst of changes.
func (f *fetcher) markStaleLocked() {
	if f.piping && !f.stale {
		time.AfterFunc(interruptDelay, f.wake.Raise)
	}
	f.stale = true
}

// interrupt cancels the request in flight, whether or not it is waiting for data.
func (f *fetcher) interrupt() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.interruptLocked()
}

func (f *fetcher) interruptLocked() {
	if f.cancel == nil || f.interrupted {
		return
	}
	f.interrupted = true
	time.AfterFunc(interruptDelay, f.cancel)
}

// begin returns the context for one request or pause. If waits is set, adding a partition cancels
// the context. If new partitions canceled every request, replication would stall while topics are
// being created.
func (f *fetcher) begin(limit time.Duration, waits bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(f.b.ctx, limit)
	f.mu.Lock()
	defer f.mu.Unlock()
	return ctx, f.beginLocked(cancel, waits)
}

// beginLocked makes cancel available to interruptions until the returned function is called.
func (f *fetcher) beginLocked(cancel context.CancelFunc, waits bool) context.CancelFunc {
	f.cancel = cancel
	f.waits = waits
	f.watch.begun++
	f.interrupted = false
	if f.stale && waits { // a partition was added while there was nothing to cancel
		f.interruptLocked()
	}
	return func() {
		f.mu.Lock()
		f.cancel = nil
		f.piping = false
		f.mu.Unlock()
		cancel()
	}
}

// beginPipeline is like begin, for the whole duration of a pipeline.
func (f *fetcher) beginPipeline() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(f.b.ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.piping = true
	return ctx, f.beginLocked(cancel, false)
}

// run fetches until the fetcher has no partitions left.
func (f *fetcher) run() {
	for ; f.refresh(); f.passOnMoved() {
		// Do not fetch while the disk hangs. The leader would take a fetch as a sign of life, and wait for replicas
		// that cannot store anything.
		if f.dir.Stalled() > 0 {
			f.sleep(stalledPause)
			continue
		}
		now := time.Now()
		ready, next := f.ready(now)
		if len(ready) == 0 {
			f.sleep(next.Sub(now))
			continue
		}

		err := f.connect()
		if err == nil && f.pipelined {
			err = f.runPipeline()
		} else if err == nil {
			// A fetch offset acknowledges all earlier records, so they must be synced before the request is sent.
			if ready, next = f.awaitDisk(ready, next); len(ready) == 0 {
				continue
			}
			err = f.round(ready, f.maxWait(time.Now(), next))
		}
		if err == nil {
			f.failures = 0
			continue
		}

		// It is unknown which requests the leader has processed. Start again with a new connection and fetch session.
		f.disconnect()
		if f.b.ctx.Err() != nil || errors.Is(err, context.Canceled) { // shutting down, or interrupted
			continue
		}
		f.failures++
		pause := f.backoff(f.failures)
		f.b.cfg.Log.Debug("replica fetch failed; backing off", "leader", f.leader, "error", err, "backoff", pause)
		f.sleep(pause)
	}
}

// backoff returns the pause after a number of failures in a row. It has no jitter, so that partitions that failed
// together return in one request.
func (f *fetcher) backoff(failures int) time.Duration {
	longest := max(replica.MinBackoff, f.millis(config.ReplicaFetchBackoffMs))
	backoff := retry.Backoff{First: replica.MinBackoff, Max: longest, Exact: true}
	return backoff.After(failures)
}

func (f *fetcher) millis(key config.IntKey) time.Duration {
	return time.Duration(f.b.cfg.Settings.Int(key)) * time.Millisecond
}

// refresh picks up added and removed partitions. It returns false if none are left, and the
// goroutine must then exit.
func (f *fetcher) refresh() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.parts) == 0 || f.b.ctx.Err() != nil {
		f.disconnect() // before clearing running: add may start the next goroutine immediately
		f.running = false
		return false
	}
	f.copyPartsLocked()
	return true
}

// copyPartsLocked updates f.have.
func (f *fetcher) copyPartsLocked() {
	if !f.stale {
		return
	}
	f.have = maps.Clone(f.parts)
	f.stale = false
	f.all = true
	f.paused = 0
	for _, it := range f.have {
		if !it.after.IsZero() {
			f.paused++
		}
	}
}

// sleep waits for d, or until a partition is added.
func (f *fetcher) sleep(d time.Duration) {
	ctx, done := f.begin(max(d, time.Millisecond), true)
	defer done()
	<-ctx.Done()
}

// connect connects to the leader, unless already connected.
func (f *fetcher) connect() error {
	if f.client != nil {
		return nil
	}
	if f.b.cfg.Dial == nil {
		return errNoPeers
	}
	addr, err := f.b.peers.address(f.leader)
	if err != nil {
		return err
	}
	ctx, done := f.begin(f.millis(config.ReplicaSocketTimeoutMs), false)
	defer done()
	name := fmt.Sprintf("broker-%d-fetcher-%d", f.b.cfg.NodeID, f.index) // the client ID that Kafka uses
	// Do not limit the response size: one large batch that the leader accepted must not stop the
	// replication of all partitions.
	f.client, err = wire.Dial(ctx, f.b.cfg.Dial, addr, wire.ClientConfig{
		ClientID:   name,
		MaxFrame:   math.MaxInt32,
		Negotiator: f.b.peers.negotiator,
	})
	f.fresh = true
	f.resetSession()
	if err != nil {
		return err
	}
	f.pipelined, err = f.negotiatePipeline(ctx)
	return err
}

func (f *fetcher) disconnect() {
	if f.client != nil {
		f.client.Close()
		f.client = nil
	}
}

// round sends one Fetch request and processes the response. The first request on a connection does
// not wait for data, because the connection was often opened for new partitions.
func (f *fetcher) round(ready map[model.TopicIDPartition]*followed, maxWait time.Duration) error {
	version, err := f.client.Version(int16(kmsg.Fetch), replica.FetchVersion)
	if err != nil {
		return err
	}
	req := f.request(ready)
	req.SetVersion(version)
	if f.fresh {
		maxWait = 0
	}
	req.MaxWaitMillis = int32(maxWait / time.Millisecond)
	resp := kmsg.NewPtrFetchResponse()
	resp.SetVersion(version)

	ctx, done := f.begin(f.millis(config.ReplicaSocketTimeoutMs), !f.fresh)
	err = f.client.Call(ctx, req.Key(), version, req.AppendTo, func(body []byte) error {
		// The records refer to the connection's buffer, so they are appended before this function returns.
		if err := resp.ReadFrom(body); err != nil {
			return err
		}
		if resp.ErrorCode == 0 {
			f.append(resp, ready)
		}
		return nil
	})
	done()
	if err != nil {
		return err
	}

	f.fresh = false
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		f.resetSession()
		switch err {
		case kerr.FetchSessionIDNotFound, kerr.InvalidFetchSessionEpoch, kerr.FetchSessionTopicIDError:
			return nil // the connection is fine, and the next request starts a new session
		}
		return err
	}

	f.all = false
	f.session.id = resp.SessionID
	if f.session.id == 0 { // the leader keeps no session, so each request must list all partitions
		f.resetSession()
	} else {
		// The epoch wraps to 1, because 0 starts a session and -1 ends it (KIP-227).
		f.session.epoch = f.session.epoch%math.MaxInt32 + 1
	}
	return f.finish(resp, ready)
}
