package storage

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/cleanup"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file has the operations into which a faultRun injects a disk fault (fault_crash_test.go).

// append writes a batch, or a transaction, and syncs it.
func (r *faultRun) append() error {
	var list []kv
	for range 1 + r.rng.IntN(4) {
		x := kv{key: string(rune('a' + r.rng.IntN(18)))}
		if r.rng.IntN(3) > 0 {
			x.value = fmt.Sprint("value ", r.rng.IntN(1000))
		}
		list = append(list, x)
	}
	r.mu.Lock()
	r.now += int64(r.rng.IntN(500))
	r.mu.Unlock()
	o := batch.Plain(0, 0)
	txn := r.rng.IntN(3) == 0
	if txn {
		o = idempotent(7, r.seq, true)
	}
	o.Codec = []batch.Codec{batch.None, batch.LZ4}[r.rng.IntN(2)]
	err := r.put(keyed(o, r.now, list...), func(h *history) {
		for i, x := range list {
			h.records = append(h.records, written{key: x.key, value: x.value, txn: txn, inner: i > 0})
		}
	})
	if err == nil && txn {
		r.seq += int32(len(list))
		abort := r.rng.IntN(2) == 0
		err = r.put(batch.EndTxnMarker(model.Producer{ID: 7}, !abort, 0, r.now), func(h *history) {
			for i := len(h.records) - 1; i >= 0 && !h.records[i].control; i-- {
				h.records[i].aborted = abort && h.records[i].txn
			}
			h.records = append(h.records, written{control: true})
		})
	}
	if err != nil {
		return err
	}
	return r.sync()
}

func (r *faultRun) put(b batch.Batch, f func(*history)) error {
	r.change(f)
	return r.settle(put(r.l, &Append{Batch: b, Epoch: r.l.leader}).Err)
}

func (r *faultRun) sync() error {
	end := r.l.EndOffset()
	if err := r.l.Sync(context.Background()); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.meant().acked = end
	r.may = []history{*r.meant()}
	return nil
}

func (r *faultRun) roll() error {
	return r.l.do(func(l *Log) error {
		if l.active().size == 0 {
			return nil
		}
		if err := l.roll(l.EndOffset(), l.EndOffset()); err != nil {
			return l.disk.writeError(err)
		}
		return nil
	})
}

// raise runs f, which advances the log start offset to at most the given offset. durable means that
// the new start offset must be durable when f succeeds.
func (r *faultRun) raise(to model.Offset, durable bool, f func() error) error {
	r.mu.Lock()
	h := r.meant()
	h.top = max(h.top, to)
	r.mu.Unlock()
	err := f()
	r.mu.Lock()
	defer r.mu.Unlock()
	h.top = r.l.StartOffset()
	if err == nil && durable {
		h.low = h.top
	}
	return err
}

func (r *faultRun) retain() error {
	p := cleanup.Policy{Delete: true, RetentionMs: -1, RetentionBytes: int64(r.rng.IntN(3000))}
	if r.rng.IntN(2) == 0 {
		p.RetentionMs = int64(r.rng.IntN(4000))
		p.RetentionBytes = -1
	}
	return r.raise(r.l.EndOffset(), r.hits == 0, func() error {
		return errors.Join(r.l.Expire(p, time.UnixMilli(r.now), r.l.EndOffset()), r.l.logDir.Trim())
	})
}

func (r *faultRun) deleteRecords() error {
	start := r.l.StartOffset()
	end := r.l.EndOffset()
	to := start + model.Offset(r.rng.Int64N(int64(end-start)+1))
	return r.raise(to, true, func() error { return errors.Join(r.l.RaiseStart(to, testCause), r.l.logDir.Trim(r.l)) })
}

func (r *faultRun) compact() error {
	if err := r.roll(); err != nil {
		return err
	}
	r.mu.Lock()
	r.meant().cleaned = r.l.EndOffset()
	r.mu.Unlock()
	c := r.l.logDir.NewCleaner(CleanerConfig{Memory: 16 * slotSize, IOBuffer: 1024})
	p := compacting()
	p.DeleteRetentionMs = int64(r.rng.IntN(3)) * 500
	d, err := c.Inspect(r.l, p, r.l.LastStable(r.l.EndOffset()), time.UnixMilli(r.now))
	if err == nil && d.Due {
		_, err = c.Clean(context.Background(), r.l, p, d, time.UnixMilli(r.now))
	}
	return err
}

// truncate truncates the log, but not into the compacted range, whose removed records cannot be
// restored.
func (r *faultRun) truncate() error {
	start := max(r.l.StartOffset(), r.meant().cleaned)
	end := r.l.EndOffset()
	if start >= end {
		return nil
	}
	to := start + model.Offset(r.rng.Int64N(int64(end-start)+1))
	r.mu.Lock()
	h := r.meant()
	base := to // the batch that contains the truncation offset is removed entirely, even if the log starts inside it
	for base < end && h.records[base].inner {
		base--
	}
	h.acked = min(h.acked, base)
	h.low = min(h.low, base)
	r.mu.Unlock()
	err := r.l.TruncateTo(to)
	if err != nil {
		return err
	}
	r.mu.Lock()
	h = r.meant()
	h.records = h.records[:r.l.EndOffset()]
	h.acked = min(h.acked, r.l.EndOffset())
	h.top = min(h.top, r.l.EndOffset())
	h.low = min(h.low, h.top)
	r.seq = 0
	for _, p := range r.l.Producers() {
		r.seq = p.LastSequence + 1
	}
	r.mu.Unlock()
	return r.lead()
}

func (r *faultRun) reset() error {
	to := r.l.EndOffset() + model.Offset(r.rng.IntN(20))
	r.mu.Lock()
	r.meant().acked = 0 // the log is briefly empty during a reset
	r.mu.Unlock()
	r.change(func(h *history) {
		h.records = slices.Grow(h.records, int(to))[:to]
		h.acked = to
		h.low = to
		h.top = to
		h.cleaned = to
	})
	err := r.settle(r.l.TruncateAll(to))
	if err != nil {
		return err
	}
	r.seq = 0
	return r.lead()
}

func (r *faultRun) deleteTopic() error {
	f := r.l.logDir
	r.mu.Lock()
	r.meant().deleted = true
	r.mu.Unlock()
	if err := f.Delete(r.l, testCause); err != nil {
		return err
	}
	id := r.meant().id
	id[0]++
	r.change(func(h *history) { *h = history{id: id} })
	l, err := f.Open(testPart, id, LogOptions{Config: r.cfg})
	if err != nil {
		return err
	}
	r.seq = 0
	r.l = l
	if err := r.lead(); err != nil {
		return err
	}
	if err := r.put(keyed(batch.Plain(0, 0), r.now, kv{"a", "first"}), func(h *history) {
		h.records = []written{{key: "a", value: "first"}}
	}); err != nil {
		return err
	}
	return r.sync()
}

func (r *faultRun) move() error {
	c, err := r.f[1-r.at].NewFuture(r.l, LogOptions{Config: r.cfg})
	if err != nil {
		return err
	}
	for n := int64(1); n > 0 && err == nil; {
		n, err = c.Copy(r.t.Context(), 1<<20, nil)
	}
	if err == nil {
		err = c.Swap(LogOptions{Config: r.cfg}, 1<<20, r.live)
	}
	if err != nil {
		return errors.Join(err, c.Discard())
	}
	return nil
}

func (r *faultRun) restart() error {
	if err := errors.Join(r.f[0].Close(1), r.f[1].Close(1)); err != nil {
		return err
	}
	r.mu.Lock()
	r.meant().acked = r.l.EndOffset()
	r.mu.Unlock()
	return r.open()
}

// reopen restarts on the same disk, as after a kill. After a failed sync it simulates a reboot,
// because until then reads return data that is not on disk.
func (r *faultRun) reopen() error {
	r.mem.OnOp(nil)
	mem := r.mem.CrashClone(rand.New(rand.NewPCG(r.rng.Uint64(), 13)))
	for _, f := range r.f {
		if f != nil {
			_ = f.Close(-1)
		}
	}
	if r.rule.Kind == vfs.OpSync || r.rule.Kind == vfs.OpAny {
		r.plug(mem)
	}
	r.mem.OnOp(r.hook)
	return r.open()
}

// recover simulates a power failure and continues with the surviving data.
func (r *faultRun) recover() error {
	hook := r.handle != nil
	r.mem.OnOp(nil)
	mem := r.mem.CrashClone(rand.New(rand.NewPCG(r.rng.Uint64(), 13)))
	_ = r.f[0].Close(-1)
	_ = r.f[1].Close(-1)
	r.f = [2]*LogDir{}
	r.plug(mem)
	if hook {
		r.disarm()
		r.arm()
		mem.OnOp(r.hook)
	}
	return r.open()
}
