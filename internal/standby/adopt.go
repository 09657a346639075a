package standby

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/standby/settings"
)

// This file has the part of a CreateRequest that makes a former source the standby of the cluster that has taken over.
//
// After a failover from east to west, east still has almost all records, and copying them back could take days. So east
// adopts its own topics. The command finds, for each partition, the offset below which both clusters agree. East
// truncates its log there, and continues it as a mirror of west. A partition that cannot be truncated to that offset is
// copied again from the start (rewind.go).

// adoptable returns the topics of the request's Adopt that exist here.
func (c *creation) adoptable() (topics []topic) {
	for name := range c.req.Adopt {
		if t := topicNamed(c.broker.Image(), name); t != nil {
			topics = append(topics, *t)
		}
	}
	return topics
}

// adopt plans the adoption of a topic. ours is the topic in this cluster, and theirs the topic in the new source.
// source has the offsets of that cluster's logs, and all the states of the local replicas. It returns the offset at
// which each partition's copy continues, or why the topic cannot be adopted.
func (c *creation) adopt(
	planned *standbyop.PlannedTopic, ours topic, theirs sourceTopic, source bounds, all polled,
) (from []model.Offset, problem string) {
	agreed := c.req.Adopt[ours.name]
	atSource := c.sourceStates.Topics[ours.name]
	// The other cluster has kept its own, longer retention while it was the standby, so it may have older records.
	if atSource.OwnRetention {
		agreed = withHistory(ours, agreed, source, all)
	}
	rewinds, err := planAdoption(ours, theirs, agreed, source, all)
	if err != nil {
		c.noteCause(err)
		return nil, err.Error()
	}
	for _, r := range rewinds {
		from = append(from, r.Offset)
		if r.Restart {
			planned.Recopied = append(planned.Recopied, r.Partition)
		}
	}
	// The other cluster has a shorter retention, from the --topic-config of its time as the standby. Following its log
	// start offsets would delete older records here, so this mirror keeps its own retention.
	if settings.Shortens(c.effectiveConfigs(ours.name), atSource.OwnConfigs) {
		c.adopted.OwnRetention = append(c.adopted.OwnRetention, ours.id)
		c.plan.Losses = append(c.plan.Losses, lostByRestart(ours, rewinds, all)...)
	}
	// A dry run may precede making the topic read-only. An execution may not, because it would truncate records that
	// were written after the comparison.
	switch {
	case ours.State == mirror.ReadOnly:
		c.adopted.Adopt = append(c.adopted.Adopt, ours.id)
		c.adopted.Rewinds = append(c.adopted.Rewinds, rewinds...)
	case c.req.Execute:
		return nil, "it cannot be adopted before it is read-only"
	}
	return from, ""
}

// withHistory returns a copy of agreed with model.NoOffset for each partition whose log starts later than the source's,
// so that the partition is copied again. It is for a topic that has had a shorter retention here. A copy only appends,
// so the mirror would otherwise lack the older records for good.
func withHistory(t topic, agreed []model.Offset, source bounds, all polled) []model.Offset {
	agreed = slices.Clone(agreed)
	// A request with the wrong number of offsets is rejected afterwards, by planAdoption.
	for i, p := range t.partitions[:min(len(agreed), len(t.partitions))] {
		if theirs, err := source.of(t.name, p.id.Partition); err == nil && theirs.First < all.leaders[p.id].Start {
			agreed[i] = model.NoOffset
		}
	}
	return agreed
}

// lostByRestart returns the records that are lost when partitions are copied again: this cluster has them, and the
// source has already deleted them.
func lostByRestart(t topic, rewinds []mirror.PartitionRewind, all polled) (losses []standbyop.Loss) {
	for _, r := range rewinds {
		leader := all.leaders[r.TopicIDPartition]
		// A restart empties the log, and continues at r.Offset, which is the source's log start offset.
		if end := min(r.Offset, leader.High); r.Restart && leader.Start < end {
			records := fmt.Sprintf("the offsets %d to %d of partition %d, which the shorter retention of the promoted "+
				"cluster has deleted there", leader.Start, end-1, r.Partition)
			losses = append(losses, standbyop.Loss{Topic: t.name, Records: records})
		}
	}
	return losses
}

// ownership is the handler of standbyop.DescribeOwnership. The command that reverses the roles of two clusters calls it
// in the former standby, and passes the result to the former source, where executeInheriting stores it.
func (s *Service) ownership(ctx context.Context, req standbyop.OwnershipRequest) (standbyop.Ownership, error) {
	if _, _, err := s.find(req.Name); err != nil {
		return nil, err
	}
	current, err := s.awaitSession(ctx)
	if err != nil {
		return nil, err
	}
	return settings.OwnershipIn(ctx, current.store.Settings(req.Name))
}

// executeInheriting executes a request that has an Ownership, which lists the ACLs, quotas and group configs that the
// other cluster had only for itself. It stores the Ownership before the definition.
func (c *creation) executeInheriting(ctx context.Context) error {
	// c.store is nil for a new standby. The broker has an open store all the same if the cluster has another standby.
	store := c.store
	if current := c.session.Load(); current != nil {
		store = current.store
	}
	if store == nil { // this is the cluster's first standby
		var err error
		if store, err = checkpoint.OpenStore(ctx, c.localOptions(), c.log); err != nil {
			return err
		}
		defer store.Close()
	}

	// Let no synchronization of the settings run until both are stored. Without the Ownership, it would copy the other
	// cluster's own settings here.
	c.interrupt()
	if err := c.syncing.lock(ctx); err != nil {
		return err
	}
	defer c.syncing.unlock()
	return c.preempt(ctx, c.stored, func(ctx context.Context) error {
		if err := settings.Inherit(ctx, store.Settings(c.name), c.req.Inherit); err != nil {
			return err
		}
		return c.execute(ctx)
	})
}
