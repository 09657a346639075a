package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// This file keeps a replica from deleting the last copy of its records. Suppose that a segment is uploaded on Monday, a
// lifecycle rule deletes the object on Tuesday, and local retention is due on Wednesday. The chain (the partition's
// list of remote segments) still names the object, so trusting the chain would lose the records.
//
// Objects are therefore checked whenever something comes to depend on them: before a replica deletes its own copy
// (Secure), and before a restore point names them (SecureChain). Secure downloads each object and verifies its
// checksums. SecureChain mostly compares listed sizes, so it does not notice a flipped bit. An object that fails its
// check is uploaded again from the local log. If that fails, local retention stops before the affected segment, and the
// broker reports it.

// recheckIntervals is the time between a leader's searches for objects that are missing, in task intervals.
const recheckIntervals = 10

// replicaChecks is the state of the object checks of one replica, whether it leads or not.
type replicaChecks struct {
	p *broker.Partition
	// repairLock is held while records are uploaded again, and during the work that could undo such a repair: moving
	// entries into index objects, and deleting unused objects. It is a channel so that a wait can be canceled.
	repairLock   chan struct{}
	progressed   chan struct{} // signals the progress of a repair to a goroutine that waits for repairLock
	running      atomic.Bool   // the job is queued or running
	fullCheckDue atomic.Bool   // requests a check of all objects
	// recheckAt is when a leader looks for its missing objects again. It belongs to the scheduler's goroutine.
	recheckAt time.Time
	// blocked is the failure that stopped the last run of local retention, or nil.
	blocked atomic.Pointer[failure]
}

// A lastCopyError means that a replica has records whose object is lost, and could not upload them.
type lastCopyError struct {
	entry damagedEntry
	cause error
}

func (e lastCopyError) Error() string {
	return fmt.Sprintf("%s, with the offsets %d to %d, is missing or corrupt, and cannot be uploaded again: %v",
		e.entry.objects[0], e.entry.Start, e.entry.End-1, e.cause)
}

// locked runs work while it holds repairLock.
func (k *replicaChecks) locked(ctx context.Context, work func() error) error {
	for held := false; !held; {
		select {
		case k.repairLock <- struct{}{}:
			held = true
		case <-k.progressed:
			// A backup must not time out while local retention uploads the segments that the backup needs.
			objstore.Progress(ctx)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() { <-k.repairLock }()
	return work()
}

func (k *replicaChecks) signalProgress() {
	select {
	case k.progressed <- struct{}{}:
	default:
	}
}

func (s *Service) checksOf(p *broker.Partition) *replicaChecks {
	s.work.mu.Lock()
	defer s.work.mu.Unlock()
	if s.work.replicas[p] == nil {
		s.work.replicas[p] = &replicaChecks{p: p, repairLock: make(chan struct{}, 1), progressed: make(chan struct{})}
	}
	return s.work.replicas[p]
}

// startChecks queues a replica's check job if local retention is due or blocked, or a full check was requested. The
// scheduler calls it in each pass.
func (s *Service) startChecks(ctx context.Context, p *broker.Partition) {
	k := s.checksOf(p)
	// A leader repeats the check while objects are missing, so that the report ends once they are back.
	if t := s.claimedTerm(p); t != nil && t.missingNow().count > 0 && time.Now().After(k.recheckAt) {
		k.recheckAt = time.Now().Add(recheckIntervals * s.work.interval)
		k.fullCheckDue.Store(true)
	}
	// Return before the requests below are consumed, so that a later pass still sees them.
	if k.running.Load() {
		return
	}
	due := p.TakeLocalExpiry()
	suspect := k.fullCheckDue.Swap(false)
	if !due && !suspect && k.blocked.Load() == nil {
		return
	}
	k.running.Store(true)
	s.work.checks.add(func() {
		defer k.running.Store(false)
		if suspect {
			s.checkAll(ctx, k)
		}
		if last := k.blocked.Load(); due || (last != nil && time.Since(last.last) >= s.work.interval) {
			k.noteExpiry(s.expireLocal(ctx, k))
		}
	})
}

// noteExpiry records the result of local retention. Consecutive failures keep the time of the first.
func (k *replicaChecks) noteExpiry(err error) {
	if err == nil || errors.Is(err, storage.ErrClosed) {
		k.blocked.Store(nil)
		return
	}
	f := failure{err: err, since: time.Now(), last: time.Now()}
	if earlier := k.blocked.Load(); earlier != nil {
		f.since = earlier.since
	}
	k.blocked.Store(&f)
}

// expireLocal applies local retention, as far as the store has the records.
func (s *Service) expireLocal(ctx context.Context, k *replicaChecks) error {
	end, err := k.p.LocalExpiry()
	if err != nil || end == model.NoOffset {
		return err
	}
	for _, step := range expirySteps(k.p.Log().Segments(), end) {
		if err := s.expireBelow(ctx, k, step); err != nil {
			return err
		}
	}
	return nil
}

// expirySteps divides the deletion of the segments below end into steps of about 1 GiB, and returns their end offsets.
// Each object is downloaded before its local copy is deleted, so with a single step a large backlog would free no disk
// space until all of it had been read.
func expirySteps(segments []storage.SegmentInfo, end model.Offset) (ends []model.Offset) {
	const stepBytes = 1 << 30
	var size int64
	for _, local := range segments {
		size += local.Size
		if size >= stepBytes && local.End < end {
			ends = append(ends, local.End)
			size = 0
		}
	}
	return append(ends, end)
}

// expireBelow verifies the remote copies of the local segments below end, and releases these segments for deletion.
func (s *Service) expireBelow(ctx context.Context, k *replicaChecks, end model.Offset) error {
	err := s.Secure(ctx, k.p, end)
	if last, ok := errors.AsType[lastCopyError](err); ok {
		// The segments before the damaged entry are safe in the store, and may still be deleted.
		end = last.entry.Start
	} else if err != nil {
		return err
	}
	defer s.work.expired.Store(true)
	return cmp.Or(k.p.ExpireLocal(end), err)
}

// trim deletes the segments that local retention has released. One call serves many partitions, because it writes
// a checkpoint of the whole log directory.
func (s *Service) trim() {
	s.work.expired.Store(false)
	for _, dir := range s.cfg.Broker.LogDirs() {
		_ = dir.Trim() // the broker's next retention check repeats it, and reports a failure
	}
}

// Secure makes sure that the store has a replica's local records below end, and uploads them again if need be.
func (s *Service) Secure(ctx context.Context, p *broker.Partition, end model.Offset) error {
	// A directory that only this broker has can hold intact objects, which no other replica could read.
	if err := s.cfg.CheckStore(ctx); err != nil {
		return err
	}
	damaged, err := s.checkLocal(ctx, p, end)
	if err != nil || len(damaged) == 0 {
		return err
	}
	k := s.checksOf(p)
	if p.Role().Leading && k.blocked.Load() == nil {
		k.fullCheckDue.Store(true) // whatever has removed these objects may have removed others
	}
	repairErr := s.repair(ctx, k, damaged)
	if last, ok := errors.AsType[lastCopyError](repairErr); ok {
		end = min(end, last.entry.Start)
	} else if repairErr != nil {
		return repairErr
	}

	// Whatever has corrupted an object may have done the same to its replacement.
	if damaged, err = s.checkLocal(ctx, p, end); err != nil || len(damaged) == 0 {
		return cmp.Or(err, repairErr)
	}
	return lastCopyError{entry: damaged[0], cause: errNotKept}
}

var errNotKept = errors.New("the store does not return what was written")

// checkLocal checks the objects of a replica's local records below end.
func (s *Service) checkLocal(ctx context.Context, p *broker.Partition, end model.Offset) ([]damagedEntry, error) {
	c := p.Chain()
	if c == nil || c.End < end {
		return nil, broker.ErrChainUnknown
	}
	return s.checkRange(ctx, p, c.Entries, max(c.Start, p.Log().StartOffset()), end)
}

// repair uploads the damaged entries again, as far as the replica has their records. A lastCopyError describes the
// first entry that remains damaged.
func (s *Service) repair(ctx context.Context, k *replicaChecks, damaged []damagedEntry) error {
	return k.locked(ctx, func() (first error) {
		ctx := objstore.WithProgress(ctx, k.signalProgress)
		// Reload the chain, because a follower's copy may name objects that the leader has since deleted or replaced.
		// Until the current leader has committed the chain in its epoch, the chain may also have other records than the
		// log.
		c, err := s.loadChain(ctx, k.p)
		if err != nil || c.Version == 0 || c.LeaderEpoch != k.p.Role().Epoch {
			return cmp.Or(err, broker.ErrChainUnknown)
		}
		for _, suspected := range damaged {
			now := k.p.Chain()
			start := max(suspected.Start, now.Start, k.p.Log().StartOffset())
			if start >= suspected.End {
				continue
			}
			// Check again with the current chain: another replica may have repaired the entry meanwhile.
			confirmed, err := s.checkRange(ctx, k.p, now.Entries, start, suspected.End)
			if err != nil {
				return err
			}
			for _, f := range confirmed {
				if err := s.reupload(ctx, k.p, f); err != nil && first == nil {
					first = lastCopyError{entry: f, cause: err}
				}
			}
		}
		return first
	})
}

// checkAll checks all objects of a replica's chain, and repairs what it can.
func (s *Service) checkAll(ctx context.Context, k *replicaChecks) {
	c := k.p.Chain()
	if c == nil {
		return
	}
	checked := *c
	// A follower checks only the offsets that it has on disk and so can repair. The leader reports older losses.
	if !k.p.Role().Leading {
		checked = c.Advance(k.p.Log().StartOffset(), 0)
	}
	if _, err := s.checkAndRepair(ctx, k, checked); err != nil && ctx.Err() == nil {
		s.cfg.Log.Warn("cannot check or repair the remote segments", "partition", k.p.Name().String(), "error", err)
	}
}

// checkAndRepair checks a chain, repairs it from the local log, and returns the entries that were damaged before the
// repair. On a leader, it also records the entries that remain damaged, for status reports.
func (s *Service) checkAndRepair(ctx context.Context, k *replicaChecks, c chain.Chain) ([]damagedEntry, error) {
	t := s.claimedTerm(k.p)
	damaged, _, err := s.checkChain(ctx, c)
	if err != nil {
		return nil, err
	}
	remaining := damaged
	var repairErr error
	if slices.ContainsFunc(damaged, func(f damagedEntry) bool { return f.End > k.p.Log().StartOffset() }) {
		repairErr = s.repair(ctx, k, damaged)
		c = *k.p.Chain()
		if remaining, _, err = s.checkChain(ctx, c); err != nil {
			return nil, err
		}
	}
	if t != nil {
		t.noteMissing(c, remaining)
	}
	return damaged, repairErr
}

// SecureChain checks the objects of a chain that a restore point is about to name, uploads again what the leader
// still has, and returns the entries that remain lost. After an error, the caller should read the chain again.
func (s *Service) SecureChain(ctx context.Context, p *broker.Partition, c chain.Chain) (lost []chain.Entry, _ error) {
	damaged, err := s.checkAndRepair(ctx, s.checksOf(p), c)
	// A local copy that is corrupt too must not stop the backup of everything else.
	if last, ok := errors.AsType[lastCopyError](err); ok && isUnusableCopy(last.cause) {
		err = nil
	}
	if err != nil || len(damaged) == 0 {
		return nil, err
	}
	// The restore point will name the keys in c, so check which of these keys are still damaged after the repair.
	if damaged, _, err = s.checkChain(ctx, c); err != nil {
		return nil, err
	}
	for _, f := range damaged {
		if f.End > p.Log().StartOffset() {
			// If the current chain has these offsets intact, the repair has used a new key, and c is outdated.
			current, err := s.checkRange(ctx, p, p.Chain().Entries, f.End-1, f.End)
			if err != nil || len(current) == 0 {
				return nil, cmp.Or(err, errReplaced)
			}
		}
		lost = append(lost, f.Clamp(c.Start, c.End))
	}
	return lost, nil
}

var errReplaced = errors.New("a missing object was uploaded again under a new key")

// isUnusableCopy reports whether a repair has failed because of the local log, and not because of the store.
func isUnusableCopy(err error) bool {
	return errors.Is(err, errNotLocal) || errors.Is(err, storage.ErrCorrupt)
}

// localRetentionConditions reports the replicas whose local retention has been blocked for failingLimit.
func (s *Service) localRetentionConditions() []finding.Finding {
	s.work.mu.Lock()
	defer s.work.mu.Unlock()
	var causes []string
	for p, k := range s.work.replicas {
		if f := k.blocked.Load(); f != nil && p.Tiered() && time.Since(f.since) >= failingLimit {
			causes = append(causes, fmt.Sprintf("(first: %s): %v", p.Name(), f.err))
		}
	}
	if len(causes) == 0 {
		return nil
	}
	c := condition.New(condition.UploadsStalled, fmt.Sprintf(
		"local retention keeps segments of %s, which may be the last copy %s",
		human.Count(len(causes), "partition", "partitions"), slices.Min(causes)))
	c.Fix = fmt.Sprintf("check the object store with %s; if it works, make this broker the partition's leader, "+
		"or give the records up with %s", finding.Ottla("doctor"),
		finding.Ottla("topic delete-records TOPIC:PARTITION --before OFFSET"))
	return []finding.Finding{c}
}
