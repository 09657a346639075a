package point

import (
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file names restore points and their main objects in the store:
//
//	CLUSTER/backup/begun/ID        a marker, while the point is being written
//	CLUSTER/backup/data/ID/FILE    records, lists of partitions, and metadata
//	CLUSTER/backup/points/ID.json  the manifest, which is written last
//
// The manifests have a prefix of their own, so that listing the points does not list all their data.

// ID identifies a point within its cluster, as in 000012-9f3a61c2. The sequence number orders the points without a
// clock. The random part keeps the objects apart if two backups choose the same number.
type ID string

// NewID returns the ID with a sequence number.
func NewID(sequence int64, random uint32) ID { return ID(fmt.Sprintf("%06d-%08x", sequence, random)) }

// Sequence returns the ID's sequence number, or 0 if the ID is malformed.
func (id ID) Sequence() int64 {
	number, random, _ := strings.Cut(string(id), "-")
	// Errors need no handling: a part that does not parse makes the comparison fail.
	sequence, _ := strconv.ParseInt(number, 10, 64)
	suffix, _ := strconv.ParseUint(random, 16, 32)
	if NewID(sequence, uint32(suffix)) != id {
		return 0
	}
	return sequence
}

// Object names a data object relative to DataPrefix: the ID of the point that wrote it, a slash and a
// file name.
type Object string

// Point returns the ID of the point that wrote the object.
func (o Object) Point() ID {
	id, _, _ := strings.Cut(string(o), "/")
	return ID(id)
}

// Key returns the object's key in the store.
func (o Object) Key(cluster model.ClusterID) string { return DataPrefix(cluster) + string(o) }

// clustersPrefix, followed by a cluster ID, is the key of an object which records that the cluster has written backups.
// With these objects, List finds all clusters without listing the whole store.
const clustersPrefix = "_clusters/"

const manifestSuffix = ".json"

// DataPrefix returns the common prefix of the data objects of all points of a cluster.
func DataPrefix(cluster model.ClusterID) string { return string(cluster) + "/backup/data/" }

// BegunPrefix, followed by an ID, is the key of the marker that exists while that point is being written.
func BegunPrefix(cluster model.ClusterID) string { return string(cluster) + "/backup/begun/" }

func manifestPrefix(cluster model.ClusterID) string { return string(cluster) + "/backup/points/" }

// ManifestKey returns the key of a point's manifest.
func ManifestKey(cluster model.ClusterID, id ID) string {
	return manifestPrefix(cluster) + string(id) + manifestSuffix
}
