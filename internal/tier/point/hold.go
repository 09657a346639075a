package point

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// Hold keeps a restore point from expiring while it is being restored. A restore may take hours, and if the cluster
// that wrote the point still runs, its backup retention could delete the objects halfway through.
//
// Unlike a Pin, a hold lapses after its lease, so a killed restore does not keep the point for ever. A hold is a small
// object (a Note) with all fields in its name, so a listing is enough to read it. Each renewal has a new name, which
// also works in a bucket that forbids overwriting.
type Hold struct {
	Point ID
	By    string        // identifies the restore
	Lease time.Duration // counts from the note's modification time in the store
}

// HoldsPrefix returns the common prefix of the holds on a cluster's points.
func HoldsPrefix(cluster model.ClusterID) string { return string(cluster) + "/backup/holds/" }

// Prefix returns the common prefix of the names of all renewals of the hold.
func (h Hold) Prefix(cluster model.ClusterID) string {
	return fmt.Sprintf("%s%s.%s.", HoldsPrefix(cluster), h.Point, h.By)
}

// Name returns the name of a note for the hold.
func (h Hold) Name(cluster model.ClusterID, random uint64) string {
	return fmt.Sprintf("%s%d.%016x", h.Prefix(cluster), int64(h.Lease.Seconds()), random)
}

// ParseHold is the inverse of Hold.Name. ok is false for any other text.
func ParseHold(cluster model.ClusterID, name string) (_ Hold, ok bool) {
	const elements = 4 // point, restore, lease, random
	parts := strings.Split(strings.TrimPrefix(name, HoldsPrefix(cluster)), ".")
	if len(parts) != elements {
		return Hold{}, false
	}
	seconds, err := strconv.ParseInt(parts[2], 10, 32)
	return Hold{Point: ID(parts[0]), By: parts[1], Lease: time.Duration(seconds) * time.Second}, err == nil
}
