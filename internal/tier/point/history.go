package point

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/sys/objstore"
)

// A cluster ID does not identify a cluster's data. If all nodes lose their disks and are formatted again with the same
// ID, the empty cluster writes backups under the same prefix, and its retention must not delete the backups of the lost
// cluster. So each format or restore starts a new history (package history), and every restore point belongs to one
// history. This file names the small objects that record the owners of points and the state of histories.
//
// Histories with the same cluster ID share a prefix and its sequence numbers.

func ownerPrefix(cluster model.ClusterID) string { return string(cluster) + "/backup/owners/" }

// OwnerKey returns the key of the object that assigns all objects with a point's ID to a history. The manifest cannot
// do that alone: a failed backup has no manifest, and data that later points share outlives its manifest. A history
// whose ID is the cluster ID needs no such object.
func OwnerKey(cluster model.ClusterID, id ID, owner history.ID) string {
	return fmt.Sprintf("%s%s.%s", ownerPrefix(cluster), id, owner)
}

// Owners returns the histories of the point IDs that have an OwnerKey.
func Owners(ctx context.Context, store objstore.Store, cluster model.ClusterID) (map[ID]history.ID, error) {
	names, err := noteNames(ctx, store, ownerPrefix(cluster))
	if err != nil {
		return nil, fmt.Errorf("listing the histories of backups: %w", err)
	}
	owners := make(map[ID]history.ID)
	for _, name := range names {
		id, owner, _ := strings.Cut(name, ".")
		owners[ID(id)] = history.ID(owner)
	}
	return owners, nil
}

// RestorePrefix, followed by the ID of a new cluster and a slash, starts the notes of a restore of a cluster's point.
func RestorePrefix(source model.ClusterID) string { return string(source) + "/restore/" }

// SurvivedName returns the name of the Note which records that the history survivor still ran after the restore of the
// cluster restored had started. The restored cluster is then not taken for the survivor's replacement.
func SurvivedName(cluster model.ClusterID, survivor history.ID, restored model.ClusterID) string {
	return fmt.Sprintf("%s/backup/survived/%s.%s", cluster, survivor, restored)
}

// RetiredName returns the name of the Note which records that a user has given up the history whose newest point is
// last. If the history writes a later point, the note no longer applies.
func RetiredName(cluster model.ClusterID, last ID) string {
	return fmt.Sprintf("%s/backup/retired/%s", cluster, last)
}

// Unretired returns the newest readable point of each history with a cluster ID, unless a user has retired the history.
// Unlike List, it reads about one manifest for each history.
func Unretired(ctx context.Context, store objstore.Store, cluster model.ClusterID) (newest []*Point, _ error) {
	ids, err := IDs(ctx, store, cluster)
	if err != nil {
		return nil, err
	}
	owners, err := Owners(ctx, store, cluster)
	if err != nil {
		return nil, err
	}
	seen := make(map[history.ID]bool)
	for _, id := range slices.Backward(ids) {
		if seen[owners[id]] {
			continue
		}
		p, err := Load(ctx, store, cluster, id)
		if Unreadable(err) || errors.Is(err, objstore.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		seen[owners[id]] = true
		isRetired, err := HasNote(ctx, store, RetiredName(cluster, id))
		if err != nil {
			return nil, err
		}
		if !isRetired {
			newest = append(newest, p)
		}
	}
	return newest, nil
}
