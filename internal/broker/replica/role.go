package replica

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// Role is a partition's state according to the metadata. It is immutable.
type Role struct {
	Leader  model.NodeID
	Epoch   model.Epoch
	Version int32 // partition epoch
	Leading bool  // Leader is this node and its log is ready for the epoch
	// Recovering is set if the leader was elected uncleanly, so that it may lack acknowledged
	// records, and has not yet reported that it has recovered (KIP-704).
	Recovering bool
	// Moving is set while a reassignment is in progress.
	Moving bool
	// Joining is the number of Replicas that do not count for min.insync.replicas yet.
	Joining int
	// DefaultMinInsync is the partition's min.insync.replicas if none is stated.
	DefaultMinInsync int
	Replicas         []model.NodeID
	ISR              []model.NodeID
	Dirs             []model.UUID // log directory of each replica, in the order of Replicas
	Dead             error        // if set, the replica is deleted or offline and all operations fail with this error

	Awaited []model.NodeID // the incomplete replicas that a partition without a leader waits for (package repair)

	// Unverified means that the replica has not been in sync with another leader since this node started, so its disk
	// may have gone back to an earlier moment (package divergence). AwaitsEligible means that an eligible replica may
	// yet show that.
	Unverified, AwaitsEligible bool
}

// Absent returns the replicas that are not in the ISR.
func (r *Role) Absent() []model.NodeID {
	return slices.DeleteFunc(slices.Clone(r.Replicas), func(id model.NodeID) bool { return slices.Contains(r.ISR, id) })
}

// Offline reports whether a replica has declared itself incomplete (package repair).
func (r *Role) Offline(id model.NodeID) bool {
	i := slices.Index(r.Replicas, id)
	return i >= 0 && i < len(r.Dirs) && r.Dirs[i] == model.DirLost
}
