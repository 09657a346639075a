package broker

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// A RemoteDeleter commits a higher log start offset for a tiered partition that this node leads in the
// given epoch, and then raises the local one to it. Package tier implements it.
type RemoteDeleter func(ctx context.Context, p *Partition, epoch model.Epoch, start model.Offset) error

// SetRemoteDeleter enables DeleteRecords for tiered partitions. It may be called at any time.
func (b *Broker) SetRemoteDeleter(d RemoteDeleter) { b.deleteRemote.Store(&d) }

// LocalCleanup returns the retention of a tiered topic's local segments.
func (s *Settings) LocalCleanup() storage.Cleanup {
	const sameAsTotal = -2
	c := s.cleanup
	if s.LocalRetentionMs != sameAsTotal {
		c.RetentionMs = s.LocalRetentionMs
	}
	if s.LocalRetentionBytes != sameAsTotal {
		c.RetentionBytes = s.LocalRetentionBytes
	}
	return c
}

// ExpiredLocally returns the offset below which the local segments breach retention.ms or retention.bytes,
// or NoOffset. It changes nothing.
func (p *Partition) ExpiredLocally(now time.Time) (model.Offset, error) {
	return p.Log().Expired(p.Topic.Settings().cleanup, now, p.expirable())
}

// expire applies retention to the local log. A replica of a tiered partition, leader or not, deletes only
// what a committed chain covers. A chain of an earlier epoch does not count, because the leader may cut it.
func (p *Partition) expire(now time.Time) error {
	s := p.Topic.Settings()
	if !s.RemoteStorage {
		return p.Log().Expire(s.cleanup, now, p.expirable())
	}
	c := p.Chain()
	if c == nil || c.LeaderEpoch != p.Role().Epoch || p.Pinned() {
		return nil
	}
	return p.Log().Expire(s.LocalCleanup(), now, min(p.High(), c.End))
}
