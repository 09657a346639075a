package broker

import (
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/image"
)

// Some broker configs, such as log.cleaner.threads, can be changed in the metadata while the node runs. Most code reads
// Settings each time it needs a value. This file also passes a change to the parts that hold a derived value:
// throttles, quotas and the log cleaners.

// Settings returns the node's properties with the dynamic configs applied.
func (b *Broker) Settings() *config.Config { return b.settings.Load() }

// reconfigured applies this broker's dynamic configs from the metadata.
func (b *Broker) reconfigured(img *image.Image) {
	s, err := b.cfg.Settings.Dynamic(img.BrokerConfigs(b.cfg.NodeID))
	if err != nil {
		b.cfg.Log.Warn("ignoring an invalid dynamic broker config", "error", err)
	}
	before := b.settings.Swap(s)
	if s.Long(config.LogCleanerBackoffMs) != before.Long(config.LogCleanerBackoffMs) {
		// Wake the cleaners that are sleeping for the old duration.
		close(*b.backoffChanged.Swap(new(make(chan struct{}))))
	}
	b.pace.Set(s.Float(config.LogCleanerIOMaxBytesPerSecond))
	if threads := max(1, int(s.Int(config.LogCleanerThreads))); threads != cap(*b.cleaning.Load()) {
		// A channel cannot be resized. Running compactions release the old semaphore, and later ones use the new one.
		b.cleaning.Store(new(make(chan struct{}, threads)))
	}
	if b.cfg.Reconfigured != nil {
		b.cfg.Reconfigured(s)
	}
	b.moves.pace.Set(float64(s.Long(config.ReplicaAlterLogDirsIOMaxBytesPerSecond)))
	b.moves.balancerPace.Set(float64(s.Long(config.OttlaRebalanceRate)))
	b.outbound.set(s.Long(config.LeaderReplicationThrottledRate))
	b.balanced.set(s.Long(config.OttlaRebalanceRate))
	b.inbound.set(s.Long(config.FollowerReplicationThrottledRate))
}
