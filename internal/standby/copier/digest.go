package copier

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

// Each leader epoch starts by comparing the log's last batch, which can have a megabyte. A source that is Ottla sends
// its digest instead. That can only confirm the batch: in all other cases it is fetched, as from any source.

const (
	digestOperation = "standby.digest"
	// minDigestBytes is the size from which a batch is worth the round trips.
	minDigestBytes = 4 << 10
	// digestTime is how long a broker reads batches for one request.
	digestTime = 2 * time.Second
)

type (
	digestRequest struct {
		Batches []batchAt `json:"batches"`
	}
	// A batchAt names the batch that a consumer gets first at an offset.
	batchAt struct {
		ID          model.TopicIDPartition `json:"id"`
		LeaderEpoch model.Epoch            `json:"leader_epoch"` // the current one
		Offset      model.Offset           `json:"offset"`
	}
	// A digestResponse has an element for each requested batch, which is zero if that cannot be read now.
	digestResponse struct {
		Batches []batchDigest `json:"batches"`
	}
	batchDigest struct {
		Digest []byte      `json:"digest,omitempty"`
		Epoch  model.Epoch `json:"epoch"` // in which it was written
	}
)

// digestOf is equal for the batches for which sameBatch is true.
func digestOf(b batch.Batch) []byte {
	hash := sha256.New()
	_ = binary.Write(hash, binary.BigEndian, headerOf(b)) // a hash accepts all
	hash.Write(b.Body())
	return hash.Sum(nil)
}

// ServeDigests adds the handler that a source needs. It requires the right Read on each topic.
func ServeDigests(table *operation.Table, b *broker.Broker) {
	serve := func(_ context.Context, caller operation.Caller, req digestRequest) (digestResponse, error) {
		resp := digestResponse{Batches: make([]batchDigest, min(len(req.Batches), maxBacklogPartitions))}
		deadline := time.Now().Add(digestTime)
		for i := 0; i < len(resp.Batches) && time.Now().Before(deadline); i++ {
			at := req.Batches[i]
			if t := b.TopicByID(at.ID.ID); t != nil && caller.May(acl.Read, acl.Topic, t.Name) {
				resp.Batches[i] = readDigest(t.Partition(at.ID.Partition), at)
			}
		}
		return resp, nil
	}
	operation.Handle(table, digestOperation, operation.CheckedByHandler, serve)
}

// readDigest takes a partition that may be nil.
func readDigest(p *broker.Partition, at batchAt) (none batchDigest) {
	if p == nil {
		return none
	}
	s := p.Read(broker.Read{
		Offset: at.Offset, MaxBytes: oneBatch, MinOne: true, CachedOnly: true,
		Replica: model.NoNode, Epoch: at.LeaderEpoch, LastEpoch: model.NoEpoch,
	})
	if s.Err != nil {
		return none
	}
	defer s.Chunk.Close()
	if s.Chunk.Len() == 0 {
		return none
	}
	batches, err := batchesIn(s.Chunk)
	if err != nil || len(batches) == 0 || isCorrupt(batches[0]) {
		return none
	}
	return batchDigest{Digest: digestOf(batches[0]), Epoch: batches[0].LeaderEpoch()}
}

// compareDigests moves the cursors of partitions past their last batches, where the source has the same.
func (f *fetcher) compareDigests(ctx context.Context, parts []*partition) {
	var req digestRequest
	var asked []*partition
	for _, p := range parts {
		if p.phase != comparing || p.check.digest == nil || p.check.truncation != nil {
			continue
		}
		asked = append(asked, p)
		req.Batches = append(req.Batches, batchAt{
			ID:          model.TopicIDPartition{ID: p.via.topicID, Partition: p.local.Index},
			LeaderEpoch: model.Epoch(p.via.leader.Epoch),
			Offset:      model.Offset(p.cursor.Position().Offset),
		})
	}
	if len(asked) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := operation.Call[digestResponse](ctx, f.source.Broker(f.broker), digestOperation, req)
	if err != nil || len(resp.Batches) != len(asked) {
		return
	}
	for i, p := range asked {
		if theirs := resp.Batches[i]; bytes.Equal(theirs.Digest, p.check.digest) {
			// By this epoch, the next fetch finds out whether the source has lost the batch meanwhile.
			p.cursor.Advance(int64(p.progress.last.next), int32(theirs.Epoch))
			p.check.hasMatch = true
		}
	}
}
