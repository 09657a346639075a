package broker

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/text/human"
)

// A replica's log directory is missing if the metadata names one that this broker does not have. The
// disk was replaced, or it is not mounted, which looks the same. Kafka creates the replica again in
// either case (KIP-858). An empty log must not lead, however, because it would reuse offsets and make
// other replicas truncate:
//
//   - If another replica leads, the new log follows it.
//   - If none does, the new log is incomplete (repair.go).
//   - A partition's only replica gets no log until the loss is accepted. The metadata keeps naming the
//     old directory, so the controller elects no leader, and a start with the disk finds all as it was.

// errDirMissing is why a partition's only replica has no log.
var errDirMissing = errors.New("the log directory of the only replica is missing")

// dirMissing reports whether the local replica has had a log directory that this broker lacks, or one
// that the metadata no longer names.
func (b *Broker) dirMissing(part *image.Partition) bool {
	id, named := b.assigned(part)
	return id == model.DirLost || (named && b.byID(id) == nil)
}

// checkNewLog returns an error if a new, empty log would take the place of a partition's only replica.
func (b *Broker) checkNewLog(p *Partition, part *image.Partition) error {
	lossAccepted := p.mayStartEmpty.Load() || p.Topic.Settings().UncleanElection
	if !b.dirMissing(part) || !p.sole(part) || lossAccepted {
		return nil
	}
	return fmt.Errorf("%w; mount its disk and restart this node, or start the partition empty with "+
		"`ottla topic accept-loss %s`", errDirMissing, p.Name())
}

// startsIncomplete reports whether a new log of a replicated partition must be kept from leading.
func (b *Broker) startsIncomplete(p *Partition, part *image.Partition) bool {
	if p.sole(part) {
		return false
	}
	// Without the directory's ID the controller cannot tell that it was replaced, and would elect the
	// empty log as the last known leader.
	if id, _ := b.assigned(part); id == model.DirLost {
		return true
	}
	led := part.Leader != model.NoNode && part.Leader != p.self
	return b.dirMissing(part) && !led
}

// awaitsDir reports whether the replica is offline until its log directory returns or its loss is accepted.
func (p *Partition) awaitsDir() bool { return errors.Is(p.Role().Dead, errDirMissing) }

// startEmpty accepts the loss of a replica that awaits its log directory.
func (b *Broker) startEmpty(p *Partition) error {
	b.applying.Lock()
	defer b.applying.Unlock()
	part, ok := b.current(p)
	if !ok {
		return ErrNoPartition
	}
	if p.awaitsDir() { // otherwise another request was faster
		p.mayStartEmpty.Store(true)
		b.events.accepted.Add(1)
		b.cfg.Log.Error("data loss accepted: the partition starts empty, and reuses its offsets",
			"partition", p.Name().String())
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

func (b *Broker) missingDirConditions() []condition.Condition {
	offline := b.AwaitingDirs()
	if len(offline) == 0 {
		return nil
	}
	c := condition.New(condition.DiskMissing, fmt.Sprintf(
		"a missing log directory has the only replica of %s (first: %s)",
		human.Count(len(offline), "offline partition", "offline partitions"), offline[0]))
	c.Fix = fmt.Sprintf("mount the disk and restart the node; if the disk is lost, start the partitions empty with "+
		"`ottla topic accept-loss --broker %d`", b.cfg.NodeID)
	return []condition.Condition{c}
}
