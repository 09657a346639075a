package repair

import (
	"context"
	"errors"
	"io"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
)

// When a tiered partition loses local records that were already uploaded, the object store has a good copy, even if
// there is no other replica. A repair (repair.go) therefore tries the store first. It looks the lost range, or hole, up
// in the chain, the committed list of remote segments, and patches the batches back in. If they do not fit, it drops
// the local log up to the end of the hole, and consumers read that part from the store.

// storeReadTimeout bounds one read of a repair, so that a store that is down does not keep the other
// replicas from being asked.
const storeReadTimeout = 10 * time.Second

// fromStore makes one attempt to restore a tiered partition's lost records from the object store. pending means that
// the store has, or may have, a copy of the lost records, so their loss must not be accepted.
func (r *job) fromStore(log *storage.Log, part *image.Partition) (progress, pending bool, err error) {
	if r.Store.Chains == nil || !r.p.Tiered() || !replica.HasHoles(r.p) {
		return false, false, nil
	}
	// The real log is on a missing disk, and continues after the uploaded records. The store cannot make this
	// replacement complete.
	if r.InMissingDir(part) {
		return false, false, nil
	}
	c, err := r.Store.LoadChain(r.p.ID())
	if err != nil {
		return false, true, err
	}
	if r.uploadedLoss(log, c) == model.NoOffset {
		return false, false, nil
	}
	progress, err = r.patchFrom(log, part, "object store", func(from model.Offset, _ model.Epoch) ([]byte, error) {
		return r.readChain(&c, from)
	})
	switch {
	case errors.Is(err, storage.ErrMisfit):
		err = r.skipUploaded(log)
		return err == nil, true, err
	case errors.Is(err, tiered.ErrRemoteLost):
		// The store's copy is lost too, so there is nothing to wait for.
		return false, false, err
	}
	return progress, true, err
}

// uploadedLoss returns the offset up to which the chain covers the log's first hole, or NoOffset if it covers none of
// the hole.
func (r *job) uploadedLoss(log *storage.Log, c chain.Chain) model.Offset {
	loss := log.Loss()
	if loss == nil || len(loss.Holes) == 0 {
		return model.NoOffset
	}
	first := loss.Holes[0]
	if max(first.From, log.StartOffset()) >= c.End {
		return model.NoOffset
	}
	return min(first.To, c.End, log.EndOffset())
}

// skipUploaded raises the local start past the uploaded part of the first hole, which is then read from
// the store. It is for a hole that cannot be filled, because its bounds cannot be verified or the leader
// too has its records only in the store.
func (r *job) skipUploaded(log *storage.Log) error {
	c, err := r.Store.LoadChain(r.p.ID())
	if err != nil {
		return err
	}
	start := r.uploadedLoss(log, c)
	if start <= log.StartOffset() {
		return storage.ErrMisfit
	}
	if err := r.secureIntact(log, c); err != nil {
		return err
	}
	r.Logger.Warn("removing corrupt local records that are in the object store",
		"partition", r.p.Name().String(), "local_start", start)
	if err := log.RaiseStart(start, destructive.LocalRetention.Because("the local copy is corrupt")); err != nil {
		return err
	}
	if err := log.LogDir().Trim(log); err != nil {
		return err
	}
	r.p.ReapplyRole()
	return nil
}

// secureIntact returns an error unless the store really has the intact records before the first hole. Raising the local
// start past the hole deletes their local copy too.
func (r *job) secureIntact(log *storage.Log, c chain.Chain) error {
	if !r.HasStore() {
		return tiered.ErrNoStore
	}
	loss := log.Loss()
	if loss == nil || len(loss.Holes) == 0 || loss.Holes[0].From <= log.StartOffset() {
		return nil
	}
	r.p.SetChain(c)
	return r.p.Secure(r.Ctx, loss.Holes[0].From)
}

// readChain reads batches from the object store, starting with the batch that contains the given offset.
func (r *job) readChain(c *chain.Chain, from model.Offset) ([]byte, error) {
	if _, ok := c.Find(from); !ok {
		return nil, storage.ErrMisfit
	}
	if r.Store.Remote() == nil {
		return nil, tiered.ErrNoStore
	}
	ctx, cancel := context.WithTimeout(r.Ctx, storeReadTimeout)
	defer cancel()
	read := tiered.RemoteRead{Partition: r.p.Name()}
	read.BatchRead = storage.BatchRead{From: from, Through: c.End, Limit: c.End, MaxBytes: restoreBytes, MinOne: true}
	// Read only returns cached batches. After a miss, wait for the download that it has started.
	for {
		got := r.Store.Remote().Read(c, read)
		if got.Err != nil {
			return nil, got.Err
		}
		if got.Retry == nil {
			defer got.Chunk.Close()
			return io.ReadAll(io.NewSectionReader(&got.Chunk, 0, got.Chunk.Len()))
		}
		select {
		case <-got.Retry.Done():
		case <-ctx.Done():
			return nil, errors.Join(tiered.ErrRemote, ctx.Err())
		}
	}
}
