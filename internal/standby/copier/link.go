package copier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

const (
	// refreshInterval is how often the leaders of all partitions are looked up, even without an error. A deposed leader
	// may go on responding as if it had no new records.
	refreshInterval = 10 * time.Second
	// At most maxSearches stopped partitions at a time search for the offset where they diverge from the source, each
	// for at most searchTime.
	maxSearches = 8
	searchTime  = 20 * time.Second
	// maxHoleChecks limits the comparisons of compacted logs with the source (holecheck.go). It is a separate limit,
	// since such a check can take hours, and a resync waits for the searches.
	maxHoleChecks = 8
	// maxHoleScans limits the scans of new leaders for compacted offsets in their own logs (inherit.go). It is separate
	// too, since a search can hang on the source, and a failover waits for the scans.
	maxHoleScans = 8
	// maxLossesPerChange limits the size of a request to the controller.
	maxLossesPerChange = 200
)

// A link routes the partitions of one standby to the fetchers of the source's brokers.
//
// Say a partition's leader in the source moves from broker 1 to broker 2. The fetcher for broker 1 gets an error and
// parks the partition, which means that it hands it back to the link. After a backoff, the link's goroutine looks up
// the leaders of all due partitions in one Metadata request, and gives the partition to the backlog fetcher for broker
// 2. New partitions start parked too.
//
// If the error shows that the source has lost records (a lossError), the link does not retry the partition. It has the
// controller store the loss in the metadata, where it survives restarts and leader changes.
type link struct {
	*Copier

	standby     mirror.Standby
	cancel      context.CancelFunc
	wake        wakeup.Signal
	copiedBytes prometheus.Counter
	searches    chan struct{} // a semaphore of size maxSearches
	holeChecks  chan struct{} // a semaphore of size maxHoleChecks
	holeScans   chan struct{} // a semaphore of size maxHoleScans
	running     sync.WaitGroup
	// sources has a client for each kind of fetcher, and a last client for all other requests. They are set before any
	// fetcher starts.
	sources [fetcherKinds + 1]*source

	mu       sync.Mutex
	parts    map[model.TopicIDPartition]*partition
	parked   []*partition
	fetchers map[fetcherID]*fetcher
}

type fetcherID struct {
	broker int32
	kind   fetcherKind
}

func newLink(c *Copier, standby mirror.Standby, cancel context.CancelFunc) *link {
	return &link{
		Copier:      c,
		standby:     standby,
		cancel:      cancel,
		wake:        wakeup.New(),
		copiedBytes: c.copied.WithLabelValues(standby.Name),
		searches:    make(chan struct{}, maxSearches),
		holeChecks:  make(chan struct{}, maxHoleChecks),
		holeScans:   make(chan struct{}, maxHoleScans),
		fetchers:    map[fetcherID]*fetcher{},
	}
}

// setPartitions replaces the set of partitions that the link copies. It parks new partitions, except if they may have
// unresolved holes (inherit.go). It returns these, and the caller must run scanForHoles for each.
func (l *link) setPartitions(leads []ledPartition) (toScan []*partition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.parts
	l.parts = make(map[model.TopicIDPartition]*partition, len(leads))
	for _, now := range leads {
		id := now.local.ID()
		p := old[id]
		// A partition's state is valid for one replica in one leader epoch, and until a stop is stored or removed.
		if p != nil && p.local == now.local && p.epoch == now.epoch &&
			(p.stored.Stop == nil) == (now.stored.Stop == nil) {
			l.parts[id] = p
			delete(old, id)
			continue
		}
		p = newPartition(now)
		l.parts[id] = p
		if now.stored.Stop != nil {
			p.status.problem = (&lossError{stop: now.stored.Stop}).Error()
		}
		l.inheritHoles(p)
		if p.holes.exist() {
			toScan = append(toScan, p)
			continue
		}
		l.parked = append(l.parked, p)
		l.wake.Raise()
	}

	// Other goroutines may own the partitions that have ended, so only mark them.
	for _, p := range old {
		p.isRetired.Store(true)
	}
	if len(old) > 0 {
		l.sweepLocked()
	}
	return toScan
}

// sweepLocked makes each fetcher give back, before its next fetch, the partitions whose copy has ended (retired) or
// whose route to the source has changed (recalled).
func (l *link) sweepLocked() {
	for _, f := range l.fetchers {
		f.mustSweep.Store(true)
	}
}

func (l *link) all() []*partition {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.parts))
}

// park hands partitions over to the link's goroutine.
func (l *link) park(parts ...*partition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.parked = append(l.parked, parts...)
	l.wake.Raise()
}

// fetcher returns a fetcher, which it starts if necessary.
func (l *link) fetcher(ctx context.Context, broker int32, kind fetcherKind) *fetcher {
	l.mu.Lock()
	defer l.mu.Unlock()
	id := fetcherID{broker: broker, kind: kind}
	if l.fetchers[id] != nil {
		return l.fetchers[id]
	}
	f := &fetcher{
		link:       l,
		source:     l.sources[kind],
		broker:     broker,
		kind:       kind,
		wake:       wakeup.New(),
		parts:      map[model.TopicPartition]*partition{},
		fetchBytes: readBytes,
	}
	if kind == tail {
		f.session = f.source.NewSession(broker)
	}
	l.fetchers[id] = f
	l.running.Go(func() { f.run(ctx) })
	return f
}

// remoteLog returns a reader of a partition's log in the source. The calling goroutine must own the partition.
func (l *link) remoteLog(p *partition) *remoteLog {
	return &remoteLog{source: l.sources[fetcherKinds], codecs: l.cfg.Codecs, name: p.local.Name(), route: p.fetchRoute}
}

// run handles the parked partitions until ctx ends.
func (l *link) run(ctx context.Context) {
	defer l.close()
	refreshAt := time.Now().Add(refreshInterval)
	for ctx.Err() == nil {
		now := time.Now()
		due, next := l.takeDue(now)
		due = l.pauseUnwritable(l.storeLosses(ctx, due))
		if !now.Before(refreshAt) {
			l.assign(ctx, due, l.all())
			refreshAt = now.Add(refreshInterval)
		} else if len(due) > 0 {
			l.assign(ctx, due, due)
		}
		_ = retry.Sleep(ctx, minPause) // so that partitions that fail together are retried together
		l.wake.Await(ctx, min(time.Until(next), time.Until(refreshAt)))
	}
}

// connectAll creates the clients that do not exist yet.
func (l *link) connectAll() (err error) {
	// Go backwards, because the backlog's client wraps the dialer of the last client.
	for i := len(l.sources) - 1; i >= 0 && err == nil; i-- {
		switch {
		case l.sources[i] != nil:
		case fetcherKind(i) == backlog:
			l.sources[i], err = l.connect(l.standby, bufferedDialer(l.sources[fetcherKinds].client))
		default:
			l.sources[i], err = l.connect(l.standby)
		}
	}
	return err
}

func (l *link) close() {
	l.running.Wait()
	for _, s := range l.sources {
		if s != nil {
			s.client.Close()
		}
	}
}

// takeDue removes and returns the parked partitions whose backoff has ended, and drops retired partitions. next is when
// another backoff ends.
func (l *link) takeDue(now time.Time) (due []*partition, next time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	next = now.Add(refreshInterval)
	l.parked = slices.DeleteFunc(l.parked, func(p *partition) bool {
		switch {
		case p.isRetired.Load():
		case p.retryAt.After(now):
			if p.retryAt.Before(next) {
				next = p.retryAt
			}
			return false
		default:
			due = append(due, p)
		}
		return true
	})
	return due, next
}

func (l *link) fail(p *partition, err error) {
	p.fail(err, time.Now())
	l.park(p)
}

// pauseUnwritable parks the partitions whose local logs accept no records now, as with a small ISR or a full disk, and
// returns the others. Fetching for them would waste traffic.
func (l *link) pauseUnwritable(due []*partition) []*partition {
	return slices.DeleteFunc(due, func(p *partition) bool {
		err := p.local.CanCopy(p.epoch)
		// The partition has failed, and the followers still lack its last append. The fetcher would drop another result
		// too.
		if err == nil && p.failures > 0 && p.progress.committed != nil && p.local.High() < p.end {
			err = errUncommitted
		}
		if err != nil {
			l.fail(p, paused(err))
		}
		return err != nil
	})
}

// assign looks up the source's leaders of parts, which includes the due partitions. It gives the due partitions to
// their backlog fetchers. It recalls any other partition from its fetcher if the leader has changed or the metadata
// shows an error.
func (l *link) assign(ctx context.Context, due, parts []*partition) {
	found, lookUpErr := l.lookUp(ctx, parts)
	now := time.Now()
	failed := map[*partition]error{}
	hasRecalled := false
	for _, p := range parts {
		before := p.route
		s := partitionMetadata{err: lookUpErr}
		if lookUpErr == nil {
			s = found.of(p.local.Name())
		}
		cause, err := p.route.update(s, now)
		// There is a cause only once the topic has been missing or recreated for too long to blame stale metadata.
		if cause != "" {
			err = newStop(cause, "%v", err)
		}
		failed[p] = err
		// A failed lookup recalls nothing, unless another cluster has responded. A fetcher's broker may still respond,
		// although the broker that was asked does not.
		isUnreachable := lookUpErr != nil && !errors.Is(lookUpErr, errOtherCluster)
		if err != nil && !isUnreachable || p.route.leader != before.leader {
			p.isRecalled.Store(true)
			hasRecalled = true
		}
	}
	for _, p := range due {
		if err, isListed := failed[p]; err != nil {
			l.fail(p, err)
		} else if isListed { // otherwise it has been retired
			// The fetcher gets its own copy of the route, because this goroutine keeps updating p.route.
			p.fetchRoute = p.route
			// The source may have had an election while the partition was parked.
			p.holes.isConfirmed = false
			p.isRecalled.Store(false)
			l.fetcher(ctx, p.fetchRoute.leader.ID, backlog).add(p)
		}
	}
	if hasRecalled {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.sweepLocked()
	}
}

// lookUp requests the source's metadata for the topics of some partitions.
func (l *link) lookUp(ctx context.Context, parts []*partition) (metadataIndex, error) {
	if err := l.connectAll(); err != nil {
		return metadataIndex{}, err
	}
	topics := map[string]bool{}
	for _, p := range parts {
		topics[p.local.Topic.Name] = true
	}
	s := l.sources[fetcherKinds]
	resp, err := s.describe(ctx, s.Any, slices.Sorted(maps.Keys(topics))...)
	if err != nil {
		return metadataIndex{}, err
	}
	return indexMetadata(resp), nil
}

// storeLosses deals with the due partitions that have a lossError or are already stopped. It returns the other
// partitions, which can be copied.
func (l *link) storeLosses(ctx context.Context, due []*partition) (others []*partition) {
	var ready []*partition
	for _, p := range due {
		switch {
		case p.stored.Stop != nil:
			l.running.Go(func() { l.findUnstable(ctx, p) })
		case p.loss == nil:
			others = append(others, p)
		// The offset at which the logs diverge has yet to be found, and is stored with the stop.
		case p.loss.isIncomplete:
			l.running.Go(func() { l.search(ctx, p) })
		default:
			ready = append(ready, p)
		}
	}
	for parts := range slices.Chunk(ready, maxLossesPerChange) {
		l.store(ctx, parts)
	}
	return others
}

// search sets the Agreed of a partition's stop, the offset below which the mirror equals the source. It then parks the
// partition again, so that the stop is stored.
func (l *link) search(ctx context.Context, p *partition) {
	l.searches <- struct{}{}
	defer func() { <-l.searches }()
	ctx, cancel := context.WithTimeout(ctx, searchTime)
	defer cancel()
	v := p.loss
	switch {
	case mayCompact(p.local):
		// No offset can be trusted. The lost records may have replaced records at any earlier offset before these were
		// copied, and the source may have the replaced records again.
		v.stop.Agreed = model.NoOffset
	// searchBelow is 0 if the source's leader epochs have already given the exact offset.
	case v.searchBelow > 0:
		v.stop.Agreed = l.findAgreed(ctx, p.local, l.remoteLog(p), v.searchBelow)
	}
	v.isIncomplete = false
	l.park(p)
}

// findUnstable computes Report.Unstable for a stopped partition, which afterwards belongs to no goroutine. That can
// take the replay of a segment. It is done in advance, because a resync could not do it for many partitions within its
// timeout.
func (l *link) findUnstable(ctx context.Context, p *partition) {
	l.searches <- struct{}{}
	defer func() { <-l.searches }()
	if ctx.Err() != nil || p.isRetired.Load() {
		return
	}
	agreed := p.stored.Stop.Agreed
	kept := model.NoOffset
	if !mayCompact(p.local) { // as in search, but such a log may have a stored Agreed too
		kept = stableAt(p.local.Log(), agreed)
	}
	p.publish(func(s *status) { s.unstable = int64(agreed - kept) })
}

// store has the controller store a stop for each partition, or restart its log if the source's retention has overtaken
// it. After a success no goroutine owns the partitions, and setPartitions replaces them when the new metadata arrives.
func (l *link) store(ctx context.Context, parts []*partition) {
	change := mirror.Change{Standby: l.standby.Name}
	for _, p := range parts {
		at := mirror.PartitionEpoch{TopicIDPartition: p.local.ID(), LeaderEpoch: p.epoch}
		if v := p.loss; v.stop != nil {
			change.Stops = append(change.Stops, mirror.PartitionStop{PartitionEpoch: at, Stop: *v.stop})
		} else {
			restart := mirror.PartitionRewind{PartitionEpoch: at, Offset: v.missed.End, Restart: true, Missed: v.missed}
			change.Rewinds = append(change.Rewinds, restart)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err := l.cfg.Broker.ChangeMirror(ctx, change)
	for _, p := range parts {
		if err != nil {
			l.fail(p, fmt.Errorf("%s, but the controller has not stored that: %w", p.loss.Error(), err))
			continue
		}
		// Most deletions are intended, and the status lists the copies of deleted topics.
		if stop := p.loss.stop; stop != nil && stop.Cause == mirror.Deleted {
			continue
		}
		l.cfg.Log.Warn("the source of a standby has lost records",
			"standby", l.standby.Name, "partition", p.local.Name().String(), "problem", p.loss.Error())
	}
}
