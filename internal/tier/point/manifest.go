package point

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/sys/objstore"
)

// A backup consists of many objects, and a store has no transactions. So a restore point's manifest, the small JSON
// object that leads to all other objects, is written last. A backup that crashes halfway has no manifest and is never
// offered for a restore. This file writes, reads and lists manifests.

// envelope is the stored form of a Point. CRC covers the bytes of Point.
type envelope struct {
	Version int             `json:"version"`
	CRC     uint32          `json:"crc"`
	Point   json.RawMessage `json:"point"`
}

// Commit stores a manifest, which makes the point exist. All objects that it names must be stored.
func Commit(ctx context.Context, store objstore.Store, p *Point) error {
	body, err := json.Marshal(p)
	if err != nil {
		return err
	}
	data, err := json.Marshal(envelope{Version: Version, CRC: Checksum(body), Point: body})
	if err != nil {
		return err
	}
	// Register the cluster first, so that List can find the manifest. That object is written only once, because the
	// bucket may forbid overwriting, or keep each version.
	clusterKey := clustersPrefix + string(p.Cluster)
	listed, err := exists(ctx, store, clusterKey)
	if err == nil && !listed {
		err = putOnce(ctx, store, clusterKey, []byte(p.Cluster))
	}
	if err != nil {
		return err
	}
	return objstore.PutBytes(ctx, store, ManifestKey(p.Cluster, p.ID), data)
}

// Load reads a manifest. The error wraps objstore.ErrNotFound if the point does not exist.
func Load(ctx context.Context, store objstore.Store, cluster model.ClusterID, id ID) (*Point, error) {
	key := ManifestKey(cluster, id)
	data, err := objstore.GetBytes(ctx, store, key)
	if err != nil {
		return nil, fmt.Errorf("reading backup %s: %w", id, err)
	}
	var stored envelope
	if err := json.Unmarshal(data, &stored); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrCorrupt, key, err)
	}
	if stored.Version > Version {
		return nil, fmt.Errorf("%w: %s has version %d, and this release reads up to %d; use a later release",
			ErrVersion, key, stored.Version, Version)
	}
	p := new(Point)
	if Checksum(stored.Point) != stored.CRC || json.Unmarshal(stored.Point, p) != nil {
		return nil, fmt.Errorf("%w: %s has the wrong checksum", ErrCorrupt, key)
	}
	// A manifest that was copied to another key has a valid checksum too.
	if p.Cluster != cluster || p.ID != id {
		return nil, fmt.Errorf("%w: %s describes backup %s of cluster %s", ErrCorrupt, key, p.ID, p.Cluster)
	}
	// A stored manifest may not record which incarnation (history) of the cluster has written the point.
	if p.History.ID == "" {
		p.History = history.Unrecorded(cluster)
	}
	return p, nil
}

// Unreadable reports whether an error of Load is caused by the manifest's content, so that a retry is useless.
func Unreadable(err error) bool { return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrVersion) }

// IDs returns the IDs of a cluster's points, oldest first. It reads no manifest.
func IDs(ctx context.Context, store objstore.Store, cluster model.ClusterID) (ids []ID, _ error) {
	prefix := manifestPrefix(cluster)
	for object, err := range store.List(ctx, prefix) {
		if err != nil {
			return nil, fmt.Errorf("listing backups: %w", err)
		}
		name, ok := strings.CutSuffix(strings.TrimPrefix(object.Key, prefix), manifestSuffix)
		if ok && ID(name).Sequence() > 0 {
			ids = append(ids, ID(name))
		}
	}
	slices.SortFunc(ids, func(a, b ID) int {
		return cmp.Or(cmp.Compare(a.Sequence(), b.Sequence()), cmp.Compare(a, b))
	})
	return ids, nil
}

// Clusters returns the clusters that have written points to a store.
func Clusters(ctx context.Context, store objstore.Store) (clusters []model.ClusterID, _ error) {
	for object, err := range store.List(ctx, clustersPrefix) {
		if err != nil {
			return nil, fmt.Errorf("listing the clusters with backups: %w", err)
		}
		clusters = append(clusters, model.ClusterID(strings.TrimPrefix(object.Key, clustersPrefix)))
	}
	return clusters, nil
}

// List returns the points of the given clusters, or of all clusters in the store if no cluster is given. The points of
// a cluster are adjacent, newest first. If some manifests are unreadable, List returns the readable points together
// with an error for which Unreadable is true.
func List(ctx context.Context, store objstore.Store, clusters ...model.ClusterID) (points []*Point, err error) {
	if len(clusters) == 0 {
		if clusters, err = Clusters(ctx, store); err != nil {
			return nil, err
		}
	}
	var unreadable error
	for _, cluster := range clusters {
		ids, err := IDs(ctx, store, cluster)
		if err != nil {
			return nil, err
		}
		for _, id := range slices.Backward(ids) {
			p, err := Load(ctx, store, cluster, id)
			switch {
			case err == nil:
				points = append(points, p)
			case errors.Is(err, objstore.ErrNotFound): // it has just expired
			case Unreadable(err):
				unreadable = errors.Join(unreadable, err)
			default:
				return nil, err
			}
		}
	}
	return points, unreadable
}
