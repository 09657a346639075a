package replica

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// A log that has lost records (storage.Loss) is called incomplete, and each lost range a hole. Package repair gets the
// records back. This file has what the rest of the broker must know about such a replica meanwhile.

// Sole reports whether the local replica is effectively the partition's only replica, in which case
// lost records cannot be restored from another. A replica that a reassignment is adding counts only
// after it has caught up.
func Sole(p Replica, part *image.Partition) bool {
	return !slices.ContainsFunc(part.Replicas, func(id model.NodeID) bool {
		return id != p.Self() &&
			(!slices.Contains(part.Adding, id) || slices.Contains(part.ISR, id) || slices.Contains(part.ELR, id))
	})
}

// Ineligible reports whether the replica must not lead because it has lost records.
func Ineligible(p Replica, part *image.Partition) bool {
	x := p.Log().Loss()
	// A partition's only replica leads despite its holes, but not while it is truncated for a refill.
	return x != nil && (x.Refill > 0 || !Sole(p, part))
}

// HasHoles reports whether the log has lost records below its end offset. Such a replica does not
// fetch as a follower, because its fetch offset would acknowledge the lost records.
func HasHoles(p Replica) bool {
	x := p.Log().Loss()
	return x != nil && len(x.Holes) > 0
}

// Damaged reports whether the replica is corrupt or incomplete.
func Damaged(p Replica) bool { return p.Log().Repair().Suspect() || p.Log().Loss() != nil }
