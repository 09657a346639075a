package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// Say a record was erased on Tuesday, and Monday's backup is restored. The record must not return, so every restore
// reads the erasures in the store (package point), and leaves their records out while it copies. This file collects
// those erasures, and applies them to the restore of a cluster. late_erasures.go has the rest for the copy of a topic.
//
// The new cluster also gets the erasures in its metadata, because bytes can remain in the remote segments that stay in
// the store, and in the logs that an interrupted run has written. Its brokers hide these records and remove them, as
// after any erasure. That works because the restore of a cluster keeps the topic IDs and the batches' leader epochs.

// erasures has the erased records of a point, by partition and erasure.
type erasures map[model.TopicIDPartition]map[erasure.ID]erased.Set

// erasures returns the erasures that concern some partitions of the point: the store's, and the given others.
func (s *source) erasures(ctx context.Context, parts []point.Partition, others []erasure.Erasure) (erasures, error) {
	stored, err := s.Erasures(ctx, parts)
	if err != nil {
		return nil, err
	}
	lineage, err := s.lineage(ctx, stored)
	if err != nil {
		return nil, err
	}
	later, err := s.laterErasures(ctx)
	if err != nil {
		return nil, err
	}
	ends := make(map[model.TopicIDPartition]model.Offset, len(parts))
	for _, part := range parts {
		ends[part.ID()] = part.End
	}
	all := make(erasures)
	for _, e := range slices.Concat(others, later) {
		all.add(e, ends, true)
	}
	for _, e := range stored {
		all.add(e.Erasure, ends, lineage.InLine(e.Cluster, s.Point.Cluster))
	}
	return all, nil
}

// pointErasures has the erasures in the metadata of a point.
type pointErasures struct {
	point    point.ID
	erasures []erasure.Erasure
}

// laterErasures returns the erasures in the metadata of the cluster's newest point, if that is not the restored point.
// The restore needs that metadata if a user has deleted objects in _erasures/, or has copied only the cluster's prefix.
func (s *source) laterErasures(ctx context.Context) ([]erasure.Erasure, error) {
	ids, err := point.IDs(ctx, s.store, s.Point.Cluster)
	if err != nil {
		return nil, err
	}
	for _, id := range slices.Backward(ids) {
		if id.Sequence() <= s.Point.ID.Sequence() {
			break
		}
		if id == s.later.point { // a point never changes
			return s.later.erasures, nil
		}
		img, err := metadataOf(ctx, s.store, s.Point.Cluster, id)
		// Damage to a newer point is a usual reason to restore an older one, so it must not stop the restore.
		_, isDamaged := errors.AsType[*point.DamageError](err)
		switch {
		case err == nil:
			s.later = pointErasures{point: id, erasures: erasure.All(img, 0).Erasures}
			return s.later.erasures, nil
		case !isDamaged && !point.Unreadable(err) && !errors.Is(err, objstore.ErrNotFound):
			return nil, fmt.Errorf("reading the erasures of the later backup %s: %w", id, err)
		}
	}
	return nil, nil
}

// metadataOf returns the metadata of a point, without its secrets.
func metadataOf(ctx context.Context, store objstore.Store, cluster model.ClusterID, id point.ID) (*image.Image, error) {
	p, err := point.Load(ctx, store, cluster, id)
	if err != nil {
		return nil, err
	}
	r, err := point.NewReader(store, p, "")
	if err != nil {
		return nil, err
	}
	return r.Image(ctx, false)
}

// lineage reads how the clusters of a store are related, if that is needed for some erasures.
func (s *source) lineage(ctx context.Context, stored []point.StoredErasure) (point.Lineage, error) {
	if !slices.ContainsFunc(stored, func(e point.StoredErasure) bool { return e.Cluster != s.Point.Cluster }) {
		return nil, nil
	}
	clusters, err := point.Clusters(ctx, s.store)
	if err != nil {
		return nil, err
	}
	return point.ReadLineage(ctx, s.store, append(clusters, s.Point.Cluster))
}

// add adds the records of an erasure that are below the ends of their partitions. inLine means that the cluster of the
// erasure is that of the point, its ancestor or its descendant.
func (all erasures) add(e erasure.Erasure, ends map[model.TopicIDPartition]model.Offset, inLine bool) {
	for _, p := range e.Partitions {
		id := model.TopicIDPartition{ID: p.TopicID, Partition: p.Index}
		ranges := slices.Collect(p.Set().Within(0, ends[id]))
		// Two clusters that are restored from one backup with reused offsets write different records with the same
		// offsets and epochs. Only the records of the original cluster are certainly the same in both.
		ranges = slices.DeleteFunc(ranges, func(r erased.Range) bool { return !inLine && r.Epoch >= epochLeap })
		if len(ranges) == 0 {
			continue
		}
		if all[id] == nil {
			all[id] = make(map[erasure.ID]erased.Set)
		}
		all[id][e.ID] = erased.New(append(ranges, all[id][e.ID].Ranges()...)...)
	}
}

// of returns the erased records of a partition.
func (all erasures) of(id model.TopicIDPartition) erased.Set {
	var ranges []erased.Range
	for _, set := range all[id] {
		ranges = append(ranges, set.Ranges()...)
	}
	return erased.New(ranges...)
}

// records returns the number of erased offsets.
func (all erasures) records() (n int64) {
	for id := range all {
		n += all.of(id).Len()
	}
	return n
}

// list returns one erasure for each partition and ID, in a fixed order.
func (all erasures) list() (list []erasure.Erasure) {
	byID := func(a, b model.TopicIDPartition) int {
		return cmp.Or(a.ID.Compare(b.ID), cmp.Compare(a.Partition, b.Partition))
	}
	for _, p := range slices.SortedFunc(maps.Keys(all), byID) {
		for _, id := range slices.Sorted(maps.Keys(all[p])) {
			part := erasure.Partition{TopicID: p.ID, Index: p.Partition, Ranges: all[p][id].Ranges()}
			list = append(list, erasure.Erasure{ID: id, Partitions: []erasure.Partition{part}})
		}
	}
	return list
}

// digest returns a checksum of the erasures, or "" if there are none.
func (all erasures) digest() string {
	if len(all) == 0 {
		return ""
	}
	h := fnv.New64a()
	for _, e := range all.list() {
		p := e.Partitions[0]
		fmt.Fprintln(h, e.ID, p.TopicID, p.Index, p.Set().Digest(0, p.Ranges[len(p.Ranges)-1].End))
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// ErasedRecords returns the number of erased offsets that the restore leaves out.
func (p *Plan) ErasedRecords() int64 { return p.erased.records() }

// errErasedSince means that the nodes of a restore would not all apply the same erasures.
var errErasedSince = errors.New("records of the backup have been erased since the restore was started, and the " +
	"prepared nodes would serve them; cancel it with --abandon, empty the log directories, and restore all nodes again")

// planErasures reads the erasures, and adds them to the metadata of the new cluster. isFixed means that a node has been
// prepared with the erasures that the Agreement names, or may be.
func (p *Plan) planErasures(ctx context.Context, isFixed bool) error {
	found, err := p.source.erasures(ctx, p.saved(), erasure.All(p.Old, 0).Erasures)
	if err != nil {
		return err
	}
	// Each controller writes the metadata by itself, so all must have the same erasures.
	if isFixed && found.digest() != p.Erasures {
		return errErasedSince
	}
	p.erased = found
	p.Erasures = found.digest()
	if len(found) == 0 {
		return nil
	}
	p.Version = erasuresVersion
	records := slices.Collect(p.New.Records())
	for _, e := range found.list() {
		records = append(records, e.ConfigRecords(p.New)...)
	}
	p.New, err = image.Load(snapshotOffset, snapshotEpoch, slices.Values(records))
	return err
}

// checkLateErasures deals with the erasures that the old cluster has made while this node copied its logs. A single
// node adds them to its metadata. Several nodes cannot, because some may be complete.
func (p *Plan) checkLateErasures(ctx context.Context) error {
	err := p.planErasures(ctx, len(p.Nodes()) > 1)
	// A rehearsal runs beside the real cluster, which may erase more often than a restore can be completed.
	if errors.Is(err, errErasedSince) && p.Rehearsal && p.req.Warn != nil {
		p.req.Warn(errors.New("records of the backup have been erased during the restore; the rehearsal has them"))
		return nil
	}
	return err
}
