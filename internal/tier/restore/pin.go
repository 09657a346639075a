package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// A restore can leave the records of tiered topics in the object store, so that the new cluster reads the old cluster's
// objects. If the old cluster still runs, its retention would delete them. But a cluster keeps every segment that one
// of its restore points names. So the restore stores a pin, a small object that keeps the point from expiring until the
// user releases it.

// SharesObjects reports whether the new cluster will read remote segments that another cluster wrote.
func (p *Plan) SharesObjects() bool {
	return !p.Download && slices.ContainsFunc(p.Partitions, func(part Partition) bool { return part.Chain != nil })
}

// pin stores the pins that the new cluster needs.
func (p *Plan) pin(ctx context.Context) error {
	store := p.req.Store
	// A single node that starts over gets a new cluster ID. The cluster of the interrupted run will never start, so its
	// pins are released.
	shared := slices.ContainsFunc(p.found.attempts, func(t *attempt) bool { return t.Cluster == p.disks.marked })
	if p.disks.marked != "" && p.disks.marked != p.Cluster && len(p.Nodes()) == 1 && !shared {
		if err := p.found.Release(ctx, store, p.disks.marked); err != nil {
			return err
		}
	}
	if !p.SharesObjects() {
		return nil
	}
	// If the old cluster was itself restored, it may read the objects of an even older cluster. The new cluster then
	// needs the same pins.
	for _, pin := range append(p.found.PinsBy(p.Source), point.Pin{Cluster: p.Source, Point: p.Point}) {
		pin.By = p.Cluster
		if err := point.PutNote(ctx, store, pin.Key(), []byte(p.Cluster)); err != nil {
			return fmt.Errorf("cannot pin the backup; with a read-only store, use --download: %w", err)
		}
	}
	return nil
}

// checkPinned returns an error if the point expired before its cluster saw the pin.
func (p *Plan) checkPinned(ctx context.Context) error {
	if !p.SharesObjects() {
		return nil
	}
	_, err := p.req.Store.Stat(ctx, point.ManifestKey(p.Source, p.Point))
	if errors.Is(err, objstore.ErrNotFound) {
		// A pin without its point would keep the old cluster from deleting any remote segment, so remove it.
		pin := point.Pin{Cluster: p.Source, Point: p.Point, By: p.Cluster}
		return errors.Join(ErrExpired, point.RemoveNotes(ctx, p.req.Store, pin.Key()))
	}
	return err
}

// PinsBy returns the pins of a restored cluster.
func (s *Inventory) PinsBy(cluster model.ClusterID) []point.Pin {
	return slices.DeleteFunc(slices.Clone(s.Pins), func(p point.Pin) bool { return p.By != cluster })
}

// Release removes the pins of a restored cluster, so that the points can expire.
func (s *Inventory) Release(ctx context.Context, store objstore.Store, cluster model.ClusterID) error {
	for _, pin := range s.PinsBy(cluster) {
		if err := point.RemoveNotes(ctx, store, pin.Key()); err != nil {
			return err
		}
	}
	return nil
}
