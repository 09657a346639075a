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

// SharesObjects reports whether the new cluster will read remote segments that another cluster wrote.
func (p *Plan) SharesObjects() bool {
	return !p.Download && slices.ContainsFunc(p.Partitions, func(part Partition) bool { return part.Chain != nil })
}

// pin keeps the clusters that wrote the new cluster's remote segments from deleting them, should they
// still run. If the old cluster was itself restored, the new one also takes over its pins.
func (p *Plan) pin(ctx context.Context) error {
	store := p.req.Store
	// A single node that starts over makes a new cluster, and that of the interrupted run will never start.
	shared := slices.ContainsFunc(p.found.attempts, func(t *attempt) bool { return t.Cluster == p.disks.marked })
	if p.disks.marked != "" && p.disks.marked != p.Cluster && len(p.Nodes()) == 1 && !shared {
		if err := p.found.Release(ctx, store, p.disks.marked); err != nil {
			return err
		}
	}
	if !p.SharesObjects() {
		return nil
	}
	for _, pin := range append(p.found.PinsBy(p.Source), point.Pin{Cluster: p.Source, Point: p.Point}) {
		pin.By = p.Cluster
		if err := point.PutNote(ctx, store, pin.Key(), []byte(p.Cluster)); err != nil {
			return fmt.Errorf("cannot pin the restore point; with a read-only store, use --download: %w", err)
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
		// A pin without its point would keep that cluster from deleting any remote segment.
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
