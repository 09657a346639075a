package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/storage"
)

// A promotion is planned with the replicas that respond, so another one may have compacted beyond its end. There is no
// source left to copy from, so such a replica gives up its log only when it knows of a better one. A leader that does
// so is incomplete, and the controller elects another (repair.go).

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

func (rw *rewinder) serveRewindable(
	_ context.Context, _ operation.Caller, req rewindableRequest,
) (rewindableResponse, error) {
	var p *Partition
	if t := rw.meta.TopicByID(req.Partition.ID); t != nil {
		p = t.Partition(req.Partition.Partition)
	}
	if p == nil || p.Log() == nil {
		return rewindableResponse{}, kerr.UnknownTopicID
	}
	isIntact := p.Role().Dead == nil && !p.damaged()
	reaches := p.RewindFloor() <= req.Offset && req.Offset <= p.Log().EndOffset()
	return rewindableResponse{Exact: isIntact && reaches}, nil
}

// hasBetterReplica reports whether a replica of a promoted partition can be refilled from another. A follower can once
// its leader serves. After an error, that is not known yet.
func (rw *rewinder) hasBetterReplica(p *Partition, r *Role, to model.Offset) (found bool, failure error) {
	if r.Leader != p.self {
		resp, err := rw.peers.call(r.Leader, p.offsetRequest(r.Epoch, -1))
		if err == nil {
			_, err = listedOffset(resp)
		}
		if err != nil {
			return false, fmt.Errorf("the log must be copied again, but its leader does not serve yet: %w", err)
		}
		return true, nil
	}
	if !rw.meta.reportsDirs() { // the controller would not learn that it must elect another
		return false, nil
	}
	req := rewindableRequest{Partition: p.id(), Offset: to}
	for _, id := range p.Role().ISR {
		if id == p.self {
			continue
		}
		resp, err := operation.Call[rewindableResponse](rw.ctx, rw.host.Peer(id), rewindableOperation, req)
		if err != nil {
			failure = errors.Join(failure, fmt.Errorf("asking broker %d whether it can lead instead: %w", id, err))
		} else if resp.Exact {
			return true, nil
		}
	}
	return false, failure
}

// rewindInexactly rewinds a leader's log although it cannot return to its state at the offset. It records that first,
// because the log will not show it afterwards.
func (rw *rewinder) rewindInexactly(p *Partition, r *Role, to model.Offset) error {
	ctx, cancel := context.WithTimeout(rw.ctx, alterTimeout)
	defer cancel()
	if err := rw.host.ChangeMirror(ctx, mirror.Change{Inexact: []model.TopicIDPartition{p.id()}}); err != nil {
		return fmt.Errorf("recording that no replica can return to it: %w", err)
	}
	rw.logger.Error("compaction or local retention has passed the offset of a promotion on all replicas in the ISR; "+
		"keys that were written again after it may be lost", "partition", p.Name().String(), "offset", to)
	if p.Log().StartOffset() > to {
		return p.Log().Restart(r.Epoch, to)
	}
	// No follower could reach an end that compaction has left without a batch. The seal fills the rest with placeholders.
	end, err := endOfBatches(p.Log(), to)
	if err != nil {
		return err
	}
	return p.Log().Truncate(r.Epoch, end)
}

// endOfBatches returns the offset after the last batch that ends by a limit, or else the log's start.
func endOfBatches(log *storage.Log, limit model.Offset) (model.Offset, error) {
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
