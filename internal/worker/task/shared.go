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
	// sharedMetadataAge lets a resting sink find a new partition within metadataInterval.
	sharedMetadataAge = metadataInterval / 2
)

// Shared has the connections on which resting sinks wait for records, send heartbeats and check their topics. The
// sinks must have the same cluster, principal and isolation level. It is safe for concurrent use.
type Shared struct {
	client   *kgo.Client
	watcher  *fetch.Watcher
	metadata *fetch.RecentMetadata
	schedule retry.Schedule
}

// NewShared returns connections like those of a consumer. It connects when it is first used.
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
