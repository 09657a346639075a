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

// sharedMetadataAge is long enough for the checks that are due together, and shorter than their interval.
const sharedMetadataAge = 1500 * time.Millisecond

// Shared has the connections on which the applications of one principal check their topics, and on which their
// resting workers send heartbeats and wait for records. Requests that a broker may hold up, such as those of a
// transaction or a rebalance, stay on each worker's own connections. It is safe for concurrent use.
type Shared struct {
	options  []kgo.Opt
	conn     *conn
	watcher  *fetch.Watcher
	metadata *fetch.RecentMetadata
	*common
}

// common is what the applications of all principals in a process share.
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

// As returns connections for another principal, whose options override those of s. The applications of both have one
// memory budget and one schedule.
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

// UntilNext returns the time until periodic work is next due in all applications. s may be nil.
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
