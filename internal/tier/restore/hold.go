package restore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/tier/point"
)

// The cluster that wrote a restore point may still be running, as when a single topic is restored. If the point has ten
// minutes of retention left and the restore takes an hour, the cluster would delete the objects during the copy. So the
// restore stores a hold, a small object that the cluster's expiry respects, and renews it every few minutes. A hold has
// a lease, so the hold of a killed restore lapses by itself.

const (
	// holdLease is how long a point stays after its restore was interrupted. It leaves time to run the command again.
	holdLease = time.Hour
	holdRenew = 5 * time.Minute
	holdRetry = 10 * time.Second
	// releaseTimeout bounds the removal of a hold, which otherwise lapses.
	releaseTimeout = 10 * time.Second
)

// ErrExpired means that the cluster that wrote a point has deleted it since it was chosen.
var ErrExpired = errors.New("the backup has expired; choose another one, which --list shows")

// A holder stores, renews and releases one hold.
type holder struct {
	point.Hold
	store   objstore.Store
	cluster model.ClusterID
	warn    func(error) // may be nil
}

func newHolder(store objstore.Store, p *point.Point) *holder {
	hold := point.Hold{Point: p.ID, By: randomID().String(), Lease: holdLease}
	return &holder{Hold: hold, store: store, cluster: p.Cluster}
}

// Hold keeps a point from expiring until release is called. It is meant for the planning, which reads the point too.
// Hold ignores a store that rejects the hold, because the copy places its own hold and warns then.
func Hold(ctx context.Context, store objstore.Store, p *point.Point) (release func()) {
	h := newHolder(store, p)
	stop := h.startRenewing(ctx, h.renew(ctx))
	return func() {
		stop()
		h.release(ctx)
	}
}

// holder returns the hold that the nodes of a restore share.
func (a *Agreement) holder(req *Request) *holder {
	hold := point.Hold{Point: a.Point, By: string(a.Cluster), Lease: holdLease}
	if len(a.Nodes()) > 1 {
		hold.Lease = joinWindow // the next node may come that much later
	}
	return &holder{Hold: hold, store: req.Store, cluster: a.Source, warn: req.Warn}
}

// whileHeld holds the point while it runs a node's part of the restore. Only the last node releases the hold.
func (p *Plan) whileHeld(ctx context.Context, work func() error) error {
	h := p.holder(p.req)
	err := h.during(ctx, work)
	if err == nil && len(p.Remaining) == 0 {
		h.release(ctx)
	}
	return err
}

// whileHeld holds the point while it runs the copy of a topic. After an error the hold stays, for the next run.
func (t *Topic) whileHeld(ctx context.Context, work func() error) error {
	h := newHolder(t.source.store, t.source.Point)
	h.warn = t.Warn
	err := h.during(ctx, work)
	if err == nil {
		h.release(ctx)
	}
	return err
}

// during holds the point while work runs, and leaves the hold in place. A store that rejects the hold does not stop
// the work, because it may be read-only.
func (h *holder) during(ctx context.Context, work func() error) error {
	refused := h.renew(ctx)
	if refused != nil && h.warn != nil {
		h.warn(fmt.Errorf("cannot hold the backup, so it can expire meanwhile if its cluster still runs: %w",
			refused))
	}
	// The manifest is checked after the hold is stored, and the cluster lists the holds again after it has deleted a
	// manifest. So either the cluster sees this hold and keeps all data, or the manifest is missing here.
	if h.expired(ctx) {
		h.release(ctx)
		return ErrExpired
	}
	stop := h.startRenewing(ctx, refused)
	err := work()
	stop()
	// If the point has expired after all, that is the likely cause of the failure.
	if err != nil && !errors.Is(err, ErrExpired) && h.expired(ctx) {
		return errors.Join(err, ErrExpired)
	}
	return err
}

// startRenewing runs keep until stop is called.
func (h *holder) startRenewing(ctx context.Context, last error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() { h.keep(ctx, last) })
	return func() {
		cancel()
		renewer.Wait()
	}
}

// keep renews the hold until ctx ends. last is the result of the previous renewal.
func (h *holder) keep(ctx context.Context, last error) {
	pause := func() time.Duration {
		if last != nil {
			return holdRetry
		}
		return holdRenew
	}
	for retry.Sleep(ctx, pause()) == nil {
		last = h.renew(ctx)
	}
}

// renew stores the hold under a new name. It leaves the previous object to lapse, because a concurrent listing could
// miss both objects if the previous object were deleted.
func (h *holder) renew(ctx context.Context) error {
	return objstore.PutBytes(ctx, h.store, h.Name(h.cluster, randomUint64()), []byte(h.By))
}

func (h *holder) expired(ctx context.Context) bool {
	_, err := h.store.Stat(ctx, point.ManifestKey(h.cluster, h.Point))
	return errors.Is(err, objstore.ErrNotFound)
}

// release removes the hold's objects, including the renewals of other nodes. Errors are ignored, because a hold that
// remains lapses.
func (h *holder) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	notes, _, _ := point.Notes(ctx, h.store, h.Prefix(h.cluster))
	for _, note := range notes {
		_ = point.RemoveNotes(ctx, h.store, note.Name)
	}
}
