package broker

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// Say a broker restarts with /data2 not mounted. The metadata then names a log directory that the broker does not have,
// which is called missing here. A replaced disk looks the same, and Kafka creates the replicas again in either case
// (KIP-858). An empty log must not lead, however, because it would reuse offsets and make other replicas truncate. So
// this file decides what takes the place of a missing log:
//
//   - If another replica leads, the new log follows it.
//   - If none does, or the missing log is eligible to lead, the new log is incomplete (package repair). The
//     controller then keeps the old directory's ID, and can elect that log when its disk is back.
//   - A partition's only replica gets no log until the loss is accepted. The metadata keeps naming the
//     old directory, so the controller elects no leader, and a start with the disk finds all as it was.

// errDirMissing is why a partition's only replica has no log.
var errDirMissing = errors.New("the log directory of the only replica is missing")

// startsEmpty describes the accepted loss of a replica whose log directory is missing.
const startsEmpty = "the partition starts empty, and reuses its offsets"

// dirMissing reports whether the metadata places the local replica in a log directory that this broker does not have,
// or marks the replica's directory as lost.
func (b *Broker) dirMissing(part *image.Partition) bool {
	id, named := b.assigned(part)
	return id == model.DirLost || (named && b.byID(id) == nil)
}

// checkNewLog returns an error if a new, empty log would take the place of a partition's only replica.
func (b *Broker) checkNewLog(p *Partition, part *image.Partition) error {
	if !b.dirMissing(part) || !replica.Sole(asReplica{p}, part) || b.mayStartEmpty.Find(asReplica{p}) != nil {
		return nil
	}
	if p.Topic.Settings().UncleanElection {
		cause := destructive.LossAccepted.Because("unclean.leader.election.enable=true, so " + startsEmpty)
		b.Record(cause.In(p.Name(), 0, 0, 0))
		return nil
	}
	return fmt.Errorf("%w; mount its disk and restart this node, or start the partition empty with "+
		"`ottla topic accept-loss %s`", errDirMissing, p.Name())
}

// startsIncomplete reports whether a new log of a replicated partition must be kept from leading.
func (b *Broker) startsIncomplete(p *Partition, part *image.Partition) bool {
	if replica.Sole(asReplica{p}, part) {
		return false
	}
	// Without the directory's ID the controller cannot tell that it was replaced, and would elect the
	// empty log as the last known leader.
	if id, _ := b.assigned(part); id == model.DirLost {
		return true
	}
	led := part.Leader != model.NoNode && part.Leader != p.self
	return (b.dirMissing(part) && !led) || b.eligibleInMissingDir(part)
}

// eligibleInMissingDir reports whether the local replica could be elected if its log directory returned.
func (b *Broker) eligibleInMissingDir(part *image.Partition) bool {
	id, named := b.assigned(part)
	return named && b.byID(id) == nil && b.eligible(part)
}

// eligible reports whether the controller could elect the local replica without waiting for it to catch up.
func (b *Broker) eligible(part *image.Partition) bool {
	self := b.cfg.NodeID
	if part.Leader != model.NoNode {
		return contains(part.ELR, self)
	}
	return contains(part.ISR, self) || contains(part.ELR, self) || contains(part.LastKnownELR, self)
}

// mayHaveMoved reports whether an eligible replica, whose log is not in the directory that the metadata names, may have
// been moved to a directory that is now missing. The metadata can be outdated, because the broker reports a move only
// after it has ended.
func (b *Broker) mayHaveMoved(p *Partition, part *image.Partition, dir *storage.LogDir) bool {
	if _, exists := dir.Partition(p.Name()); exists || replica.Sole(asReplica{p}, part) || !b.eligible(part) {
		return false
	}
	// Directories that were last used together have recorded the same broker epoch. A directory with another epoch may
	// be an empty mount point in place of a disk.
	_, epoch := dir.Complete()
	usedApart := func(other *storage.LogDir) bool {
		_, otherEpoch := other.Complete()
		return otherEpoch != epoch
	}
	return len(b.cfg.Offline) > 0 || slices.ContainsFunc(b.cfg.LogDirs, usedApart)
}

// markLeftoverIncomplete handles a log that was found although the metadata places the eligible replica in a missing
// directory. An earlier start without the disk may have created that log under the mount point, so it can lack any
// number of records, and must not lead.
func (b *Broker) markLeftoverIncomplete(p *Partition, part *image.Partition, log *storage.Log) {
	if log.Loss() != nil || replica.Sole(asReplica{p}, part) || !b.eligibleInMissingDir(part) {
		return
	}
	end := log.EndOffset()
	// A refill from the log's end truncates nothing, and records one more offset as missing. A failure is only logged,
	// because the controller does not elect this log either way.
	if err := log.Repair().Refill(part.LeaderEpoch, end, end+1); err != nil {
		b.cfg.Log.Warn("cannot mark an outdated log as incomplete", "partition", p.Name().String(), "error", err)
	}
}

// awaitsDir reports whether the replica is offline until its log directory returns or its loss is accepted.
func (p *Partition) awaitsDir() bool { return errors.Is(p.Role().Dead, errDirMissing) }

// startEmpty accepts the loss of a replica that awaits its log directory.
func (b *Broker) startEmpty(p *Partition, by string) error {
	b.applying.Lock()
	defer b.applying.Unlock()
	part, ok := b.current(p)
	if !ok {
		return ErrNoPartition
	}
	if p.awaitsDir() { // otherwise another request was faster
		b.mayStartEmpty.Of(asReplica{p})
		b.events.accepted.Add(1)
		cause := destructive.Cause{Kind: destructive.LossAccepted, Why: startsEmpty, By: by}
		b.Record(cause.In(p.Name(), 0, 0, 0))
		b.openAgain(p, part)
		b.coordinateDue()
	}
	return p.Role().Dead
}

// AwaitingDirs returns the partitions that are offline because the log directory of their only replica is
// missing, by topic and partition.
func (b *Broker) AwaitingDirs() (found []model.TopicPartition) {
	for p := range b.partitions {
		if p.awaitsDir() {
			found = append(found, p.Name())
		}
	}
	return found
}

func (b *Broker) missingDirConditions() []finding.Finding {
	offline := b.AwaitingDirs()
	if len(offline) == 0 {
		return b.missingEligibleConditions()
	}
	c := condition.New(condition.DiskMissing, fmt.Sprintf(
		"a missing log directory has the only replica of %s (first: %s)",
		human.Count(len(offline), "offline partition", "offline partitions"), offline[0]))
	c.Fix = fmt.Sprintf("mount the disk and restart the node; if the disk is lost, start the partitions empty with %s",
		finding.Ottla("topic accept-loss --broker %d", b.cfg.NodeID))
	return []finding.Finding{c}
}

// missingEligibleConditions reports the replicated partitions that a missing log directory could bring back online.
func (b *Broker) missingEligibleConditions() []finding.Finding {
	var offline []model.TopicPartition
	for p := range b.partitions {
		if p.Role().Leader != model.NoNode {
			continue
		}
		if part, ok := b.current(p); ok && part.Leader == model.NoNode && b.eligibleInMissingDir(part) {
			offline = append(offline, p.Name())
		}
	}
	if len(offline) == 0 {
		return nil
	}
	c := condition.New(condition.DiskMissing, fmt.Sprintf(
		"a missing log directory has an eligible leader replica of %s (first: %s)",
		human.Count(len(offline), "offline partition", "offline partitions"), offline[0]))
	c.Fix = fmt.Sprintf("mount the disk and restart the node, or start the other replicas' brokers; "+
		"if their disks are lost too, accept the loss of each partition, as in %s",
		finding.Ottla("topic accept-loss %s", offline[0]))
	return []finding.Finding{c}
}
