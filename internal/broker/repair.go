package broker

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
)

// Say a bad sector destroys offsets 100 to 199 on one of three replicas. If that replica led, consumers could not read
// these records, and followers might truncate their good copies to match it. A replica whose log has lost records
// (storage.Loss) is therefore called incomplete, and each lost range a hole. Unless it is the partition's only replica:
//
//   - It never starts to lead, whatever the controller decides (mayFence).
//   - It reports its log directory as lost (logdir_assign.go, KIP-858). The controller removes it from the ISR and does not
//     elect it, but it stays among the eligible leader replicas.
//   - It restores the records from other replicas (restore.go) or the object store (restore_remote.go), and then
//     reports its real directory again.
//
// If no copy exists, the replica waits until an operator, or unclean.leader.election.enable, accepts the loss.
//
// Each replica under repair has a goroutine. The same goroutine copies newer records from another, incomplete replica
// (catchup.go), and compares accepted losses with the leader's (skipped.go).

// ErrLost means that the records at an offset are lost and no other replica can have them.
var ErrLost = errors.New("records are lost")

// ErrRepairable is returned by AcceptLoss if the replica can be repaired from the leader.
var ErrRepairable = errors.New("the partition has a leader, from which this replica repairs itself")

const (
	// repairsAtOnce is how many replicas are repaired at a time.
	repairsAtOnce = 4

	// uncleanGrace is how long a replica tries to restore lost records from the other replicas
	// before it accepts the loss, if unclean.leader.election.enable is set.
	uncleanGrace = 5 * time.Second

	// A replica that cannot be repaired logs a message after waitingFirst, and repeats it every
	// waitingEvery.
	waitingFirst = 3 * time.Second
	waitingEvery = 5 * time.Minute
)

// repairer starts the repairs of this node's replicas, and limits how many of them run at a time.
type repairer struct {
	env

	meta        metadataView
	logs        logOwner
	host        repairHost
	peers       peerCaller
	tiering     *tiering
	txnRecovery *txnRecovery
	tails       *tailGuard
	yielder     *yielder

	slots chan struct{} // a semaphore with the capacity repairsAtOnce
}

// repairHost lists the other methods of Broker that a repair calls.
type repairHost interface {
	Epoch() model.BrokerEpoch
	Peer(node model.NodeID) kmsg.Requestor
	tombstonesKeptFor(p *Partition) bool
	eligibleInMissingDir(part *image.Partition) bool
}

// Corrupt implements storage.CorruptionNotify. It is called when the log is found to be corrupt and
// needs recovery.
func (p *Partition) Corrupt(*storage.Log) { p.isrs.b.repairer.start(p) }

// HistoryIncomplete reports whether the replica has lost records that other replicas may have. A
// leader in that state serves its intact batches until the controller moves the leadership, but
// its leader epochs and end offset must not make any reader truncate.
func (p *Partition) HistoryIncomplete() bool {
	return p.Log().Loss() != nil && len(p.Role().Replicas) > 1
}

// start starts the replica's repair unless it is running.
func (rp *repairer) start(p *Partition) {
	if rp.ctx.Err() == nil && p.repairing.CompareAndSwap(false, true) {
		r := &repair{repairer: rp, p: p, since: time.Now(), copyable: make(map[model.NodeID]*verified)}
		rp.tasks.Go(r.run)
	}
}

// repair is the state of one replica's repair.
type repair struct {
	*repairer

	p *Partition

	since  time.Time // time of the last progress, or when another replica was last seen leading
	logged time.Time // when the reason for the stalled repair was last logged
	lost   bool      // the log had lost records

	verified verified // leader offsets already verified, for the next attempt to truncate and refetch the log

	copyable map[model.NodeID]*verified // the verified offsets of each replica that catchUp may copy from
}

// run repeats attempt until the replica needs no more repair or is removed.
func (r *repair) run() {
	p := r.p
	damaged := replica.Damaged(asReplica{p})
	backoff := retry.Backoff{First: replica.MinBackoff, Max: replica.MaxBackoff}
	for p.Role().Dead == nil {
		damaged = damaged || replica.Damaged(asReplica{p})
		progress, err := r.attempt()
		if err != nil {
			r.logger.Debug("repair of a replica failed; retrying", "partition", p.Name().String(), "error", err)
		}
		if progress {
			r.since = time.Now()
			backoff.Reset()
		}
		// Stop as soon as the log is complete, even if other work remains, so that the controller learns of the repair
		// first.
		if !p.needsRepair() || damaged && !replica.Damaged(asReplica{p}) {
			break
		}
		if replica.Damaged(asReplica{p}) {
			r.logWaiting(err)
		}
		if backoff.Wait(r.ctx) != nil {
			return
		}
	}
	r.logs.reapplyRole(p)
	if r.lost && p.Role().Dead == nil {
		r.logger.Info("replica is complete again", "partition", p.Name().String())
	}
	// Clear the flag before the last check. A call of start until now has done nothing, and its reason must not be
	// missed.
	p.repairing.Store(false)
	if p.Role().Dead == nil && p.needsRepair() { // the replica may catch up now, or new corruption was found
		r.start(p)
	}
}

// attempt takes the next step of the repair, and reports whether it made progress.
func (r *repair) attempt() (progress bool, err error) {
	if r.p.mustCompareSkips() && !r.p.Log().Repair().Suspect() && !replica.HasHoles(asReplica{r.p}) {
		r.since = time.Now()
		return r.compareSkips() // a failover waits for this, so it does not queue behind other repairs
	}
	return r.withSlot(r.step)
}

// withSlot waits until fewer than repairsAtOnce repairs are working, and then runs work.
func (r *repair) withSlot(work func() (bool, error)) (progress bool, err error) {
	select {
	case r.slots <- struct{}{}:
	case <-r.ctx.Done():
		return false, r.ctx.Err()
	}
	defer func() { <-r.slots }()
	return work()
}

func (p *Partition) needsRepair() bool {
	return replica.Damaged(asReplica{p}) || p.mayCatchUp() || p.mustCompareSkips()
}

// step makes one repair attempt and reports whether the log has changed.
func (r *repair) step() (progress bool, err error) {
	p := r.p
	part, ok := r.meta.current(p)
	if !ok { // the image that adds the partition is still being applied
		return false, nil
	}
	// Corruption was noticed, but its extent is unknown. Recovery turns it into a list of holes.
	if p.Log().Repair().Suspect() {
		return true, r.recoverLog(p, part)
	}
	log := p.Log()
	// If the log was truncated to be fetched again (a refill), check whether the fetcher has completed that.
	if err := log.Repair().Refilled(replica.NoEnd); err != nil {
		return false, err
	}
	loss := log.Loss()
	if loss == nil {
		r.since = time.Now()
		return r.catchUp(log)
	}

	// Look for a copy of the lost records: in the object store, then on the leader, or without one on any replica.
	r.lost = true
	progress, uploaded, storeErr := r.fromStore(log, part)
	if progress {
		return true, storeErr
	}
	led := part.Leader != model.NoNode && part.Leader != p.self
	switch {
	case replica.Sole(asReplica{p}, part) && loss.Refill > 0: // the other replicas were removed, so the records still to be refetched are lost
		return true, r.recoverLog(p, part)
	case led:
		// A loss is never accepted while another replica leads, so the grace period starts again.
		r.since = time.Now()
		progress, err = r.fromLeader(log, part)
		if errors.Is(err, kerr.OffsetMovedToTieredStorage) {
			err = r.skipUploaded(log)
			progress = err == nil
		}
		return progress, err
	case replica.Sole(asReplica{p}, part):
	case p.Role().Leading && r.meta.reportsDirs(): // the controller is about to move the leadership
		return false, nil
	default:
		if progress, err = r.fromPeers(log, part); progress {
			return true, err
		}
	}

	// Nothing was restored. Do not give up records that the object store may still have.
	if uploaded {
		return false, storeErr
	}
	if p.Topic.Settings().UncleanElection && (replica.Sole(asReplica{p}, part) || time.Since(r.since) >= uncleanGrace) {
		const why = "unclean.leader.election.enable=true, so readers skip the lost offsets"
		return true, r.acceptLoss(p, destructive.LossAccepted.Because(why))
	}
	return false, err
}

// logWaiting periodically logs why the replica is still incomplete and what the operator can do.
func (r *repair) logWaiting(err error) {
	p := r.p
	part, ok := r.meta.current(p)
	// Most repairs end within seconds and need no message. A full disk is logged at once.
	if !ok || time.Since(r.logged) < waitingEvery ||
		time.Since(r.since) < waitingFirst && !errors.Is(err, storage.ErrFull) {
		return
	}
	r.logged = time.Now()
	log := r.logger.With("partition", p.Name().String())
	command := fmt.Sprintf("ottla topic accept-loss %s", p.Name())
	switch x := p.Log().Loss(); {
	case x == nil || errors.Is(err, storage.ErrFull):
		log.Error("corrupt replica cannot be repaired yet; retrying", "error", err)
	case errors.Is(err, ErrRemote):
		log.Error("lost records are in the object store, which cannot be read now; retrying",
			"lost_offsets", describeLoss(x), "error", err)
	case replica.Sole(asReplica{p}, part):
		log.Error("records are lost on the only replica, and reading them fails; "+
			"`ottla restore --topic` copies those of a backup into a new topic; skip them here with `"+
			command+"`", "lost_offsets", describeLoss(x))
	default:
		log.Error(
			"partition has no complete replica and is waiting for one; start the other replicas' brokers, or accept the loss with `"+
				command+"` or unclean.leader.election.enable=true",
			"lost_offsets", describeLoss(x), "replicas", part.Replicas, "eligible", part.ELR)
	}
}

// describeLoss formats the first ranges of lost offsets for a log line.
func describeLoss(x *storage.Loss) string {
	const most = 5
	var text []string
	for _, h := range x.Holes[:min(most, len(x.Holes))] {
		text = append(text, fmt.Sprintf("%d-%d", h.From, h.To-1))
	}
	if len(x.Holes) > most {
		text = append(text, fmt.Sprintf("and %d more ranges", len(x.Holes)-most))
	}
	if x.Refill > 0 {
		text = append(text, fmt.Sprintf("from the end of the log to %d", x.Refill-1))
	}
	return fmt.Sprint(text)
}

// recoverLog verifies and salvages the log while it is in use.
func (rp *repairer) recoverLog(p *Partition, part *image.Partition) error {
	if err := p.Log().Repair().Recover(rp.logs.logOptions(p, part), p.log.Store); err != nil {
		return err
	}
	rp.logs.replaced(p)
	return nil
}

// AcceptLoss gives up on the records that a partition's local replica has lost. The replica regains
// its previous eligibility for leadership, and readers skip the lost offsets.
//
// It returns ErrNoPartition if there is no local replica, and ErrRepairable if another replica
// leads. by is the principal that asks for it.
func (b *Broker) AcceptLoss(tp model.TopicPartition, by string) error {
	p := b.partition(tp)
	if p == nil {
		return ErrNoPartition
	}
	if p.awaitsDir() {
		return b.startEmpty(p, by)
	}
	if err := p.Role().Dead; err != nil {
		return err
	}
	cause := destructive.Cause{Kind: destructive.LossAccepted, Why: "readers skip the lost offsets", By: by}
	return b.repairer.acceptLoss(p, cause)
}

// acceptLoss turns the replica's lost offsets into offsets that readers skip.
func (rp *repairer) acceptLoss(p *Partition, cause destructive.Cause) error {
	part, ok := rp.meta.current(p)
	x := p.Log().Loss()
	switch {
	case !ok:
		return ErrNoPartition
	case x == nil:
		return nil
	case part.Leader != model.NoNode && part.Leader != p.self:
		return ErrRepairable
	case x.Refill > p.Log().EndOffset():
		// A refill was interrupted. Recovery turns the offsets that were not fetched into a hole.
		if err := rp.recoverLog(p, part); err != nil {
			return err
		}
	}
	// Transaction markers may be among the lost offsets, and must be put back before readers can pass them.
	if err := rp.txnRecovery.restoreLostMarkers(p, part); err != nil {
		return err
	}
	if err := p.skipLost(part); err != nil {
		return err
	}
	rp.events.accepted.Add(1)
	recordAccepted(p.Log(), x, cause)
	rp.logs.reapplyRole(p)
	return nil
}

// skipLost records the lost range for the comparison with other replicas (skipped.go), and then lets readers skip it.
func (p *Partition) skipLost(part *image.Partition) error {
	log := p.Log()
	if x := log.Loss(); x != nil && len(x.Holes) > 0 {
		err := p.addSkip(log, x.Holes[0].From, x.Holes[len(x.Holes)-1].To)
		// A partition's only replica can do without the record, since no other replica can differ from it. A full disk
		// must not keep it from serving.
		dispensable := errors.Is(err, storage.ErrFull) && len(part.Replicas) == 1
		if err != nil && !dispensable {
			return err
		}
	}
	return log.Repair().AcceptLoss()
}
