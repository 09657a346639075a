// Package repair gets back the records that a replica has lost, or gives them up if no copy exists.
//
// Say a bad sector destroys offsets 100 to 199 on one of three replicas. If that replica led, consumers could not read
// these records, and followers might truncate their good copies to match it. A replica whose log has lost records
// (storage.Loss) is therefore called incomplete, and each lost range a hole. Unless it is the partition's only replica:
//
//   - It never starts to lead, whatever the controller decides (replica.Ineligible).
//   - It reports its log directory as lost (KIP-858). The controller removes it from the ISR and does not
//     elect it, but it stays among the eligible leader replicas.
//   - It restores the records from other replicas (restore.go) or the object store (restore_remote.go), and then
//     reports its real directory again.
//
// If no copy exists, the replica waits until an operator, or unclean.leader.election.enable, accepts the loss.
//
// Each replica under repair has a goroutine. The same goroutine copies newer records from another, incomplete replica
// (catchup.go), and compares accepted losses with the leader's (skips.go).
//
// To run the main tests of this package:
//
//	go test ./internal/broker/repair ./internal/test/sim ./internal/tier
package repair

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/divergence"
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/broker/txnrecovery"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/iolock"
	"ottla.dev/ottla/internal/sys/retry"
)

// ErrRemoved is returned by AcceptLoss if the partition no longer has this replica.
var ErrRemoved = errors.New("the replica has been removed")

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

// Config is what a Repairer needs of the broker.
type Config struct {
	Peers    Peers
	Store    *tiered.Store
	Txns     *txnrecovery.Recoverer
	Guard    *divergence.Guard
	Resigner *divergence.Resigner
	Hosted   func(model.TopicIDPartition) (Replica, bool)
	// HasStore reports whether the broker has an object store now.
	HasStore func() bool
	// InMissingDir reports whether the local replica could be elected, but its log is in a log directory that the
	// broker does not have.
	InMissingDir func(part *image.Partition) bool
}

// Peers sends Kafka requests to other brokers.
type Peers interface {
	// Serves reports whether a broker is registered and not fenced.
	Serves(node model.NodeID) bool
	Call(node model.NodeID, req kmsg.Request) (kmsg.Response, error)
}

// Repairer starts the repairs of this node's replicas, and limits how many of them run at a time.
type Repairer struct {
	replica.Env
	Config

	slots   chan struct{} // a semaphore with the capacity repairsAtOnce
	states  replica.Table[state]
	reports reports

	restored, accepted atomic.Int64
}

// state is what the Repairer knows about a replica that has needed it.
type state struct {
	// running is set while a goroutine repairs the replica.
	running atomic.Bool
	// patching is held while a storage.Patch exists, because all patches of a log use the same file.
	patching iolock.Mutex

	comparison comparison
}

// New returns a broker's Repairer.
func New(env replica.Env, cfg Config) *Repairer {
	rp := &Repairer{Env: env, Config: cfg, slots: make(chan struct{}, repairsAtOnce)}
	rp.reports.latest = make(map[Replica][]*skipsRequest)
	return rp
}

// Restored returns the number of lost bytes that repairs have patched back into logs.
func (rp *Repairer) Restored() int64 { return rp.restored.Load() }

// Accepted returns the number of losses that have been accepted.
func (rp *Repairer) Accepted() int64 { return rp.accepted.Load() }

// Replica is what a repair needs of a replica.
type Replica interface {
	txnrecovery.Replica
	divergence.Replica
	replica.Follower

	// TombstonesKept reports whether all other replicas have kept their tombstones for this replica.
	TombstonesKept() bool

	// AppendFetched appends count batches that were fetched at an offset as a follower would, and raises the log start
	// offset to start. The high watermark does not move.
	AppendFetched(epoch model.Epoch, at model.Offset, batches []byte, count int, start model.Offset) error

	// SetChain publishes a committed list of remote segments, unless a later version is known.
	SetChain(c chain.Chain)
	// Secure returns an error unless the object store has the local records below end.
	Secure(ctx context.Context, end model.Offset) error
}

// Start starts the replica's repair unless it is running.
func (rp *Repairer) Start(p Replica) {
	s := rp.states.Of(p)
	if rp.Ctx.Err() == nil && s.running.CompareAndSwap(false, true) {
		r := &job{Repairer: rp, p: p, state: s, since: time.Now(), copyable: make(map[model.NodeID]*verified)}
		rp.Tasks.Go(r.run)
	}
}

// job is one replica's repair.
type job struct {
	*Repairer

	p     Replica
	state *state

	since  time.Time // time of the last progress, or when another replica was last seen leading
	logged time.Time // when the reason for the stalled repair was last logged
	lost   bool      // the log had lost records

	verified verified // leader offsets already verified, for the next attempt to truncate and refetch the log

	copyable map[model.NodeID]*verified // the verified offsets of each replica that catchUp may copy from
}

// run repeats attempt until the replica needs no more repair or is removed.
func (r *job) run() {
	p := r.p
	damaged := replica.Damaged(p)
	for round := range retry.Doubling(replica.MinBackoff, replica.MaxBackoff).Loop(r.Ctx) {
		if p.Role().Dead != nil {
			break
		}
		damaged = damaged || replica.Damaged(p)
		progress, err := r.attempt()
		if err != nil {
			r.Logger.Debug("repair of a replica failed; retrying", "partition", p.Name().String(), "error", err)
		}
		if progress {
			r.since = time.Now()
			round.Reset()
		}
		// Stop as soon as the log is complete, even if other work remains, so that the controller learns of the repair
		// first.
		if !r.Needed(p) || damaged && !replica.Damaged(p) {
			break
		}
		if replica.Damaged(p) {
			r.logWaiting(err)
		}
	}
	if r.Ctx.Err() != nil {
		return
	}
	p.ReapplyRole()
	if r.lost && p.Role().Dead == nil {
		r.Logger.Info("replica is complete again", "partition", p.Name().String())
	}
	// Clear the flag before the last check. A call of Start until now has done nothing, and its reason must not be
	// missed.
	r.state.running.Store(false)
	if p.Role().Dead == nil && r.Needed(p) { // the replica may catch up now, or new corruption was found
		r.Start(p)
	}
}

// attempt takes the next step of the repair, and reports whether it made progress.
func (r *job) attempt() (progress bool, err error) {
	if r.MustCompareSkips(r.p) && !r.p.Log().Repair().Suspect() && !replica.HasHoles(r.p) {
		r.since = time.Now()
		return r.compareSkips() // a failover waits for this, so it does not queue behind other repairs
	}
	return r.withSlot(r.step)
}

// withSlot waits until fewer than repairsAtOnce repairs are working, and then runs work.
func (r *job) withSlot(work func() (bool, error)) (progress bool, err error) {
	select {
	case r.slots <- struct{}{}:
	case <-r.Ctx.Done():
		return false, r.Ctx.Err()
	}
	defer func() { <-r.slots }()
	return work()
}

// Needed reports whether a replica has work for Start.
func (rp *Repairer) Needed(p Replica) bool {
	return replica.Damaged(p) || mayCatchUp(p) || rp.MustCompareSkips(p)
}

// step makes one repair attempt and reports whether the log has changed.
func (r *job) step() (progress bool, err error) {
	p := r.p
	part, ok := p.Assignment()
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
	led := part.Leader != model.NoNode && part.Leader != p.Self()
	switch {
	case replica.Sole(p, part) && loss.Refill > 0: // the other replicas were removed, so the records still to be refetched are lost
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
	case replica.Sole(p, part):
	case p.Role().Leading && r.Cluster.ReportsDirs(): // the controller is about to move the leadership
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
	if p.Config().UncleanElection && (replica.Sole(p, part) || time.Since(r.since) >= uncleanGrace) {
		const why = "unclean.leader.election.enable=true, so readers skip the lost offsets"
		return true, r.AcceptLoss(p, destructive.LossAccepted.Because(why))
	}
	return false, err
}

// logWaiting periodically logs why the replica is still incomplete and what the operator can do.
func (r *job) logWaiting(err error) {
	p := r.p
	part, ok := p.Assignment()
	// Most repairs end within seconds and need no message. A full disk is logged at once.
	if !ok || time.Since(r.logged) < waitingEvery ||
		time.Since(r.since) < waitingFirst && !errors.Is(err, storage.ErrFull) {
		return
	}
	r.logged = time.Now()
	log := r.Logger.With("partition", p.Name().String())
	command := fmt.Sprintf("ottla topic accept-loss %s", p.Name())
	switch x := p.Log().Loss(); {
	case x == nil || errors.Is(err, storage.ErrFull):
		log.Error("corrupt replica cannot be repaired yet; retrying", "error", err)
	case errors.Is(err, tiered.ErrRemote):
		log.Error("lost records are in the object store, which cannot be read now; retrying",
			"lost_offsets", describeLoss(x), "error", err)
	case replica.Sole(p, part):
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
func (rp *Repairer) recoverLog(p Replica, part *image.Partition) error {
	if err := p.Log().Repair().Recover(p.LogOptions(part), p.SetLog); err != nil {
		return err
	}
	p.LogReplaced()
	return nil
}

// AcceptLoss turns the replica's lost offsets into offsets that readers skip.
func (rp *Repairer) AcceptLoss(p Replica, cause destructive.Cause) error {
	part, ok := p.Assignment()
	x := p.Log().Loss()
	switch {
	case !ok:
		return ErrRemoved
	case x == nil:
		return nil
	case part.Leader != model.NoNode && part.Leader != p.Self():
		return ErrRepairable
	case x.Refill > p.Log().EndOffset():
		// A refill was interrupted. Recovery turns the offsets that were not fetched into a hole.
		if err := rp.recoverLog(p, part); err != nil {
			return err
		}
	}
	// Transaction markers may be among the lost offsets, and must be put back before readers can pass them.
	patching := &rp.states.Of(p).patching
	patching.Lock()
	err := rp.Txns.RestoreLostMarkers(p, part)
	patching.Unlock()
	if err != nil {
		return err
	}
	if err := skipLost(p, part); err != nil {
		return err
	}
	rp.accepted.Add(1)
	recordAccepted(p.Log(), x, cause)
	p.ReapplyRole()
	return nil
}

// skipLost records the lost range for the comparison with other replicas (skips.go), and then lets readers skip it.
func skipLost(p Replica, part *image.Partition) error {
	log := p.Log()
	if x := log.Loss(); x != nil && len(x.Holes) > 0 {
		err := p.AddSkip(log, x.Holes[0].From, x.Holes[len(x.Holes)-1].To)
		// A partition's only replica can do without the record, since no other replica can differ from it. A full disk
		// must not keep it from serving.
		dispensable := errors.Is(err, storage.ErrFull) && len(part.Replicas) == 1
		if err != nil && !dispensable {
			return err
		}
	}
	return log.Repair().AcceptLoss()
}

// recordAccepted records the lost offsets of a log as given up.
func recordAccepted(log *storage.Log, x *storage.Loss, cause destructive.Cause) {
	for _, h := range x.Holes {
		log.Record(cause, h.From, h.To, 0)
	}
	if len(x.Holes) == 0 || x.Refill > log.EndOffset() {
		log.Record(cause, log.EndOffset(), x.Refill, 0)
	}
}
