package txn

import (
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/coord"
)

// A producer that crashes in a transaction would block the read_committed consumers of its partitions for ever, and an
// application that uses a new transactional ID for each run would make the coordinator's state grow without limit. Two
// periodic checks prevent that. The first aborts the transactions that have exceeded their timeout, and the second
// deletes the IDs that were unused for transactional.id.expiration.ms. A check is scheduled again only while it has
// something to watch, so an idle partition runs no timer.

// Timer keys.
const (
	abortTimer  = "abort"
	expireTimer = "expire"
)

func (op *operation) timer(key string, after time.Duration) {
	op.Timers = append(op.Timers, coord.Timer{Key: key, At: op.Now.Add(after)})
}

// watchTimeouts schedules the check for timed-out transactions, unless it is already scheduled.
func (op *operation) watchTimeouts() {
	if !op.m.aborts {
		op.m.aborts = true
		op.timer(abortTimer, op.m.cfg.AbortCheck)
	}
}

// watchExpiry schedules the check for expired transactional IDs, unless it is already scheduled.
func (op *operation) watchExpiry() {
	if !op.m.expires {
		op.m.expires = true
		op.timer(expireTimer, op.m.cfg.ExpireCheck)
	}
}

// Timeout implements coord.Machine. It aborts timed-out transactions or deletes expired
// transactional IDs.
func (m *Machine) Timeout(env coord.Env, key string) coord.Result {
	op := m.begin(env, "")
	// The records of different transactional IDs are independent, and need not share a batch.
	op.Divisible = true
	ids := slices.Sorted(maps.Keys(m.all))
	switch key {
	case abortTimer:
		m.aborts = false
		for _, id := range ids {
			t := m.all[id]
			switch {
			case t.state != ongoing:
			case t.timedOut(env):
				// The abort also bumps the epoch, so that a producer which was only slow cannot continue the
				// transaction.
				op.fence(t)
			default:
				op.watchTimeouts()
			}
		}
	case expireTimer:
		m.expires = false
		for _, id := range ids {
			t := m.all[id]
			if t.state.idle() && t.updated <= env.Expiry().UnixMilli()-m.cfg.Expiration.Milliseconds() {
				// A record without a value is a tombstone.
				op.Records = append(op.Records, coord.Record{Key: appendKey(id)})
			} else {
				op.watchExpiry()
			}
		}
	}
	return op.Result
}
