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

// In each leader epoch, a mirror's last batch is compared with the source before the copy continues (check.go). With
// 1,000 partitions and batches of a megabyte, that would transfer a gigabyte that the mirror already has. So a source
// that is Ottla sends a SHA-256 digest of each batch instead. This file has both ends of that request.
//
// A digest can only confirm a batch. After a mismatch or any error, the batch is fetched and compared as from any other
// source.

const (
	digestOperation = "standby.digest"
	// minDigestBytes is the batch size from which a digest is worth the extra round trips.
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
		LeaderEpoch model.Epoch            `json:"leader_epoch"` // the source's current epoch
		Offset      model.Offset           `json:"offset"`
	}
	// A digestResponse has an element for each requested batch. The element is zero if the batch cannot be read now.
	digestResponse struct {
		Batches []batchDigest `json:"batches"`
	}
	batchDigest struct {
		Digest []byte      `json:"digest,omitempty"`
		Epoch  model.Epoch `json:"epoch"` // the source's leader epoch in the batch
	}
)

// digestOf returns a hash that is the same for a batch and its copy (see sameBatch).
func digestOf(b batch.Batch) []byte {
	hash := sha256.New()
	_ = binary.Write(hash, binary.BigEndian, headerOf(b)) // writing to a hash cannot fail
	hash.Write(b.Body())
	return hash.Sum(nil)
}

// ServeDigests registers the handler with which this broker, as a source, returns digests. The caller needs the right
// Read on each topic.
func ServeDigests(table *operation.Table, b *broker.Broker) {
	serve := func(_ context.Context, caller operation.Caller, req digestRequest) (digestResponse, error) {
		// A fetcher never asks for more batches than this. The two limits bound the work that one request can cause.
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

// readDigest returns the digest of a batch, or zero if it cannot be read now. p may be nil.
func readDigest(p *broker.Partition, at batchAt) (none batchDigest) {
	if p == nil {
		return none
	}
	// Read as a consumer would. CachedOnly starts no download from tiered storage.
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

// compareDigests requests the digests of the partitions' last batches. Where a digest matches, it moves the cursor past
// the batch, so that the batch is not fetched.
func (f *fetcher) compareDigests(ctx context.Context, parts []*partition) {
	var req digestRequest
	var asked []*partition
	for _, p := range parts {
		// If the source's leader epochs show a truncation, the comparison may start before the last batch, so the
		// digest of that batch does not cover it.
		if p.phase != comparing || p.check.digest == nil || p.check.truncation != nil {
			continue
		}
		asked = append(asked, p)
		req.Batches = append(req.Batches, batchAt{
			ID:          model.TopicIDPartition{ID: p.fetchRoute.topicID, Partition: p.local.Index},
			LeaderEpoch: model.Epoch(p.fetchRoute.leader.Epoch),
			Offset:      model.Offset(p.cursor.Position().Offset),
		})
	}
	if len(asked) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := operation.Call[digestResponse](ctx, f.source.Broker(f.broker), digestOperation, req)
	// Any source other than Ottla fails here. The cursors then stay, and the batches are fetched.
	if err != nil || len(resp.Batches) != len(asked) {
		return
	}
	for i, p := range asked {
		if theirs := resp.Batches[i]; bytes.Equal(theirs.Digest, p.check.digest) {
			// With the batch's epoch in the cursor, the next fetch fails if the source has lost the batch meanwhile.
			p.cursor.Advance(int64(p.progress.last.next), int32(theirs.Epoch))
			p.check.hasMatch = true
		}
	}
}
