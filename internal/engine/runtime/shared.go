package runtime

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/sys/retry"
)

// sharedMetadataAge is how long a Metadata response is reused. It covers the checks that are due at the same instant,
// and expires before the next checks.
const sharedMetadataAge = 1500 * time.Millisecond

// Shared makes quiet applications cheap. A SQL server may run hundreds of views that seldom get a record, and each
// would keep its own connections to poll for records, send heartbeats and check its topics. With a Shared, the
// applications of one principal check their topics on common connections. A worker that rests, which means that it has
// had no work for Config.RestAfter, also sends its heartbeats and waits for records there.
//
// A broker handles the requests of a connection in order. So requests that it may hold up, as in a transaction or a
// rebalance, stay on each worker's own connections, where they delay no other application. Shared is safe for
// concurrent use.
type Shared struct {
	options  []kgo.Opt
	conn     *conn
	watcher  *fetch.Watcher
	metadata *fetch.RecentMetadata
	*common
}

// common holds the resources that need no credentials, and which the applications of all principals therefore share.
type common struct {
	codecs    *batch.Codecs
	schedule  retry.Schedule
	fetchPool fetchPool

	awake atomic.Int64 // the number of workers that do not rest
}

// NewShared takes the options of Config.Client, and the memory budget of the applications' Storage. It connects when
// it is first used.
func NewShared(options []kgo.Opt, memory int64) (*Shared, error) {
	p := &common{
		codecs:    batch.NewCodecs(),
		schedule:  retry.NewSchedule(),
		fetchPool: newFetchPool(cmp.Or(memory, defaultMemory)),
	}
	return p.connect(options)
}

// As returns connections for another principal, with overrides appended to the client options of s. The applications of
// both principals share one memory budget and one schedule.
func (s *Shared) As(overrides []kgo.Opt) (*Shared, error) {
	return s.connect(slices.Concat(s.options, overrides))
}

func (p *common) connect(options []kgo.Opt) (*Shared, error) {
	c, err := dial(context.Background(), options, nil, func(error) {})
	if err != nil {
		return nil, err
	}
	return &Shared{
		options:  options,
		conn:     c,
		watcher:  fetch.NewWatcher(c.ctx, c.cluster, fetch.ReadCommitted, restingFetchWait),
		metadata: fetch.NewRecentMetadata(c.cluster.Any, sharedMetadataAge),
		common:   p,
	}, nil
}

// Close closes the connections, after all applications have stopped.
func (s *Shared) Close() {
	s.conn.close()
	s.watcher.Wait()
}

// Metadata serves the Metadata requests of periodic checks; see fetch.RecentMetadata.
func (s *Shared) Metadata() kmsg.Requestor { return s.metadata }

// Resting reports whether all workers rest, so that the status of their applications does not change.
func (s *Shared) Resting() bool { return s.awake.Load() == 0 }

// noteResting counts a worker that starts or ends a rest. s may be nil.
func (s *Shared) noteResting(resting bool) {
	switch {
	case s == nil:
	case resting:
		s.awake.Add(-1)
	default:
		s.awake.Add(1)
	}
}

// UntilNext returns the time until periodic work with the given interval is next due. All applications get the same
// instants, so the process wakes up once for all of them. s may be nil.
func (s *Shared) UntilNext(interval time.Duration) time.Duration {
	if s == nil {
		return interval
	}
	return s.schedule.UntilNext(interval)
}

// heartbeat reports whether a coordinator has accepted a heartbeat within a timeout. If not, the caller repeats it
// on its own connection, where no other group's request can be ahead of it.
func (s *Shared) heartbeat(ctx context.Context, node int32, req *kmsg.HeartbeatRequest, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := req.RequestWith(ctx, s.conn.cl.Broker(int(node)))
	return err == nil && resp.ErrorCode == 0
}
