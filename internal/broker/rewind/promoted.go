package rewind

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
)

// Say a standby's failover rewinds a partition to offset 100, but one replica has compacted up to 120. That can happen
// because the failover is planned only with the replicas that respond. Truncating that replica would lose each key
// whose older record was removed in favor of a record above 100.
//
// A mirror would be copied again from the source cluster, but a promoted partition has no source. So the replica
// discards its log only when it knows of a better replica. A leader that discards its log is incomplete, and the
// controller elects another (package repair). If no better replica exists, the leader truncates anyway, and records
// that keys may be missing.

const rewindableOperation = "replica.rewindable"

type (
	rewindableRequest struct {
		Partition model.TopicIDPartition `json:"partition"`
		Offset    model.Offset           `json:"offset"`
	}
	rewindableResponse struct {
		// Exact means that the log is complete up to the offset, and can return to its state there.
		Exact bool `json:"exact"`
	}
)

// Serve adds the operation with which the leaders on other brokers look for a successor.
func (rw *Rewinder) Serve(table *operation.Table) {
	operation.Handle(table, rewindableOperation, acl.ClusterAction, rw.serveRewindable)
}

// serveRewindable tells a leader whether this broker's replica could take its place.
func (rw *Rewinder) serveRewindable(
	_ context.Context, _ operation.Caller, req rewindableRequest,
) (rewindableResponse, error) {
	p, ok := rw.Hosted(req.Partition)
	if !ok || p.Log() == nil {
		return rewindableResponse{}, kerr.UnknownTopicID
	}
	isIntact := p.Role().Dead == nil && !replica.Damaged(p)
	reaches := p.RewindFloor() <= req.Offset && req.Offset <= p.Log().EndOffset()
	return rewindableResponse{Exact: isIntact && reaches}, nil
}

// hasBetterReplica reports whether the local replica of a promoted partition can be refilled from another replica. An
// error means that this is not known yet.
func (rw *Rewinder) hasBetterReplica(p Replica, r *replica.Role, to model.Offset) (found bool, failure error) {
	// A follower waits until its leader serves, which shows that the leader has completed its own rewind and keeps its
	// log.
	if r.Leader != p.Self() {
		if _, err := p.LeaderOffset(r.Leader, r.Epoch, replica.Latest); err != nil {
			return false, fmt.Errorf("the log must be copied again, but its leader does not serve yet: %w", err)
		}
		return true, nil
	}
	if !rw.Cluster.ReportsDirs() { // the controller would not learn that it must elect another leader
		return false, nil
	}

	// A leader looks for a successor in the ISR. A replica that does not respond may be one, so its error causes a
	// retry.
	req := rewindableRequest{Partition: p.ID(), Offset: to}
	for _, id := range p.Role().ISR {
		if id == p.Self() {
			continue
		}
		resp, err := operation.Call[rewindableResponse](rw.Ctx, rw.Cluster.Peer(id), rewindableOperation, req)
		if err != nil {
			failure = errors.Join(failure, fmt.Errorf("asking broker %d whether it can lead instead: %w", id, err))
		} else if resp.Exact {
			return true, nil
		}
	}
	return false, failure
}

// rewindInexactly rewinds a leader's log although the log cannot return to its state at the offset. It first has the
// controller record that fact, because the truncated log will no longer show it.
func (rw *Rewinder) rewindInexactly(p Replica, r *replica.Role, to model.Offset) error {
	ctx, cancel := context.WithTimeout(rw.Ctx, replica.ControllerTimeout)
	defer cancel()
	if err := rw.ChangeMirror(ctx, mirror.Change{Inexact: []model.TopicIDPartition{p.ID()}}); err != nil {
		return fmt.Errorf("recording that no replica can return to it: %w", err)
	}
	rw.Logger.Error("compaction or local retention has passed the offset of a promotion on all replicas in the ISR; "+
		"keys that were written again after it may be lost", "partition", p.Name().String(), "offset", to)
	cause := destructive.Rewind.Because("a promotion to an offset that compaction or local retention has passed")
	if p.Log().StartOffset() > to {
		return p.Log().Restart(r.Epoch, to, cause)
	}
	// Compaction may have removed the batches just below the offset, and a follower cannot fetch up to a log end that
	// no batch reaches. So truncate after the last remaining batch. Package promotion fills the rest with empty
	// batches.
	end, err := endOfBatches(p.Log(), to)
	if err != nil {
		return err
	}
	return p.Log().Truncate(r.Epoch, end, cause)
}

// endOfBatches returns the offset after the last batch that ends by a limit, or else the log's start.
func endOfBatches(log *storage.Log, limit model.Offset) (model.Offset, error) {
	// Binary search for the lowest offset from which a read below the limit finds nothing.
	low := log.StartOffset()
	for high := limit; low < high; {
		middle := low + (high-low)/2
		chunk, err := log.Read(middle, limit, 1, true)
		if err != nil {
			return 0, err
		}
		if chunk.Len() > 0 {
			low = middle + 1
		} else {
			high = middle
		}
		chunk.Close()
	}
	return low, nil
}
