package task

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// sharedFetchWait is how long the shared Fetch request waits for records.
	sharedFetchWait = 3 * time.Second
	// sharedMetadataAge is how long metadata is cached. It lets an idle sink find a new partition within
	// metadataInterval.
	sharedMetadataAge = metadataInterval / 2
)

// Shared has the connections on which idle sinks wait for records, send heartbeats and check their topics, while their
// own consumers are suspended; see idleMode. A hundred idle sinks then need one waiting fetch for each broker instead
// of a hundred.
//
// A single request serves several sinks, so they must have the same cluster, principal and isolation level. Shared is
// safe for concurrent use.
type Shared struct {
	client   *kgo.Client
	watcher  *fetch.Watcher
	metadata *fetch.RecentMetadata
	schedule retry.Schedule // aligns the timers of the sinks, so that they wake up together
}

// NewShared returns a Shared with the connection settings of a consumer. It connects when it is first used.
func NewShared(consumer Client, schedule retry.Schedule) (*Shared, error) {
	client, err := kgo.NewClient(consumer.Options...)
	if err != nil {
		return nil, err
	}
	cluster := fetch.Via(client)
	return &Shared{
		client:   client,
		watcher:  fetch.NewWatcher(client.Context(), cluster, Isolation(consumer.Config), sharedFetchWait),
		metadata: fetch.NewRecentMetadata(cluster.Any, sharedMetadataAge),
		schedule: schedule,
	}, nil
}

// Close closes the connections, after all sinks that use them have stopped.
func (s *Shared) Close() {
	s.client.Close()
	s.watcher.Wait()
}

// sleep returns when work with an interval is next due, or with the error of ctx.
func (s *Shared) sleep(ctx context.Context, interval time.Duration) error {
	return retry.Sleep(ctx, s.schedule.UntilNext(interval))
}

// Isolation returns a consumer's isolation.level.
func Isolation(consumer connect.Config) fetch.Isolation {
	if consumer.String("isolation.level") == "read_committed" {
		return fetch.ReadCommitted
	}
	return fetch.ReadUncommitted
}
