package broker

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/producer"
)

// Say a transactional Produce request is delayed, and arrives after its transaction was aborted. Appending it would
// open a transaction that no coordinator ever ends, and read_committed consumers would be stuck behind it. The log
// therefore rejects the first batch of each transaction, and returns a guard: a token that a marker of the producer
// invalidates. This file holds the batch, and the producer's later ones, until the coordinator has confirmed the
// transaction (txn_verify.go), and then appends them with the guard.

// verification tracks a producer that is starting a transaction on a partition, and the writes that
// wait while the transaction coordinator verifies it (KIP-890).
//
//	Write ─▶ log: rejected as unverified ─▶ rejected ─┐   coordinator confirms
//	Write ─────────────────────────────────▶ held ────┴──────────────────────▶ log, with the guard
//
// If a marker has invalidated the guard by the time the writes reach the log, the verification is
// repeated.
//
// Ordering: a rejected write was passed to the log before the verification started, so all rejected
// writes precede all held writes. Held writes are sent only when all earlier writes are done,
// because until then an earlier write may still be about to be rejected. The verification ends when
// no write is waiting or in flight, so a write never overtakes another from the same producer.
type verification struct {
	guard producer.Guard

	// These fields are guarded by the partition's mu. invalidated holds the writes that reached the
	// log with a guard that a marker had invalidated; they precede the rejected writes. sent counts
	// the writes that are in flight in the log.
	invalidated, rejected, held writes
	sent                        int
}

// hold queues a transactional write, and returns true, if a verification of its producer is in
// progress.
func (p *Partition) hold(w *Write) bool {
	// Most writes find no verification, and need not take the lock.
	if p.verifies.Load() == 0 {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.verifying[w.Batch.Producer().ID]
	if v == nil {
		return false
	}
	w.End = model.NoOffset // equal sort keys keep the queue in FIFO order
	v.held.push(w)
	return true
}

// unverified queues a write that the log rejected as unverified, and starts a verification if none
// is in progress.
func (p *Partition) unverified(w *Write) {
	by := w.Batch.Producer()
	p.mu.Lock()
	// The request may have timed out while the log had the write.
	err := w.late
	if err == nil && p.lead == nil {
		err = p.notLeaderErrLocked()
	}
	if err != nil {
		p.mu.Unlock()
		w.finish(err)
		return
	}
	v := p.verifying[by.ID]
	first := v == nil
	if first {
		if p.verifying == nil {
			p.verifying = make(map[int64]*verification)
		}
		v = &verification{guard: w.Guard}
		p.verifying[by.ID] = v
		p.verifies.Add(1)
	}
	w.End = model.NoOffset
	v.rejected.push(w)
	key := verifyKey{id: w.TxnID, by: by, add: w.Bumps}
	p.mu.Unlock()
	// Call without the lock, because a local coordinator may respond before the call returns.
	if first {
		p.requestVerification(key, v)
	}
}

func (p *Partition) requestVerification(key verifyKey, v *verification) {
	p.verifier.verify(key, p.Name(), func(err error) { p.verified(key.by.ID, v, err) })
}

// verified handles the transaction coordinator's response.
func (p *Partition) verified(producer int64, v *verification, err error) {
	p.mu.Lock()
	if p.verifying[producer] != v { // the role has changed meanwhile
		p.mu.Unlock()
		return
	}
	if err == nil {
		list := p.nextLocked(producer, v)
		p.mu.Unlock()
		p.resend(list)
		return
	}

	// The coordinator has not confirmed the transaction, so all of the producer's waiting writes fail.
	all := v.takeAll()
	p.endLocked(producer)
	p.mu.Unlock()
	p.Log().Unverify(producer, v.guard)
	all.finish(&VerifyError{err})
}

// nextLocked removes and returns the writes to send to the log next. If there are none, it ends the
// verification.
func (p *Partition) nextLocked(producer int64, v *verification) writes {
	// Rejected writes are older than held writes, and go first.
	list := v.rejected
	v.rejected = writes{}
	if list.head == nil {
		list = v.held
		v.held = writes{}
	}
	for w := list.head; w != nil; w = w.next {
		w.Guard = v.guard
		w.verification = v
		v.sent++
	}
	if list.head == nil && p.verifying[producer] == v {
		p.endLocked(producer)
	}
	return list
}

func (p *Partition) endLocked(producer int64) {
	delete(p.verifying, producer)
	p.verifies.Add(-1)
}

// resend passes verified writes to the log, in order.
func (p *Partition) resend(list writes) {
	var appends []*storage.Append
	for w := list.pop(); w != nil; w = list.pop() {
		w.Append.Err = nil
		appends = append(appends, &w.Append)
	}
	p.Log().AppendAll(appends...)
}

// resent handles the log's result for a verified write. It reports whether the write must wait for
// another verification.
func (p *Partition) resent(w *Write) (waits bool) {
	by := w.Batch.Producer()
	key := verifyKey{id: w.TxnID, by: by, add: w.Bumps}
	p.mu.Lock()
	v := w.verification
	w.verification = nil
	v.sent--
	// A marker has invalidated the guard, and the log has issued a new one. The write waits again, unless it has been
	// abandoned or a role change has ended the verification.
	if waits = w.Err == producer.ErrUnverified && w.late == nil && p.verifying[by.ID] == v; waits {
		v.guard = w.Guard
		w.End = model.NoOffset
		v.invalidated.push(w)
	}
	var list writes
	reverify := false
	// Continue only when the log has returned all writes, since any of them may have to be repeated ahead of the queued
	// writes.
	if v.sent == 0 {
		if reverify = v.invalidated.head != nil; reverify {
			v.invalidated.append(&v.rejected)
			v.rejected = v.invalidated
			v.invalidated = writes{}
		} else {
			list = p.nextLocked(by.ID, v)
		}
	}
	p.mu.Unlock()
	if reverify {
		p.requestVerification(key, v)
		return waits
	}
	p.resend(list)
	return waits
}

func (v *verification) takeAll() writes {
	all := v.invalidated
	all.append(&v.rejected)
	all.append(&v.held)
	v.invalidated = writes{}
	v.rejected = writes{}
	v.held = writes{}
	return all
}

// takeHeldLocked ends all verifications and returns their writes.
func (p *Partition) takeHeldLocked() (all writes) {
	for producer, v := range p.verifying {
		list := v.takeAll()
		all.append(&list)
		p.endLocked(producer)
	}
	return all
}

// unholdLocked removes a write from its verification's queues, and reports whether it was in one.
func (p *Partition) unholdLocked(w *Write) bool {
	if len(p.verifying) == 0 || w.Batch == nil {
		return false
	}
	v := p.verifying[w.Batch.Producer().ID]
	return v != nil && (v.invalidated.remove(w) || v.rejected.remove(w) || v.held.remove(w))
}

// notLeaderErrLocked returns the error for a write to a partition that this node does not lead.
func (p *Partition) notLeaderErrLocked() error {
	if dead := p.role.Load().Dead; dead != nil {
		return dead
	}
	return ErrNotLeader
}
