package broker

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/storage"
)

// Say offset 12 of a partition is erased (package erasure). Rewriting its segment or its remote object takes a while,
// but from now on no reader may get the record. This file therefore removes it from what a read returns, for consumers,
// share groups and followers alike. Such a read copies its batches instead of using sendfile. A read of a partition
// without erasures does nothing more, and neither does a read of a segment that has been rewritten.

// maxStripped limits the bytes that one read copies into memory, apart from a larger first batch.
const maxStripped = 1 << 20

// Erased returns the partition's erased records.
func (p *Partition) Erased() erased.Set { return p.Topic.Settings().erased[p.Index] }

// AddErasure commits an erasure to the metadata. It checks no ACL, and does not wait for the brokers to apply it.
func (b *Broker) AddErasure(ctx context.Context, e erasure.Erasure) error {
	var result erasure.AddResult
	if err := b.askController(ctx, ottlatag.AddErasure, e, &result); err != nil || result.Code == 0 {
		return err
	}
	return operation.Errorf(kerr.TypedErrorForCode(result.Code), "%s", result.Message)
}

// ErasureLeft describes the replica's files that may still have erased records, or returns "". since is when this
// broker learned of the erasure, or later.
func (p *Partition) ErasureLeft(since time.Time) (string, error) {
	if p.Log() == nil || p.Role().Dead != nil {
		return "the replica is offline", nil
	}
	x := p.erasureCandidate()
	x.Paused = p.whyNoRewrites()
	return x.ErasureLeft(since)
}

// erasureCandidate returns the part of the replica's description for the cleaner that an erasure depends on.
func (p *Partition) erasureCandidate() storage.Candidate {
	s := p.Topic.Settings()
	x := storage.Candidate{Log: p.Log(), Cleanup: s.cleanupByDeadline(), Erased: p.Erased()}
	// Remote segments would bring back the keys whose tombstones were removed.
	if x.Cleanup.Compact = x.Cleanup.Compact && !p.Tiered(); x.Cleanup.Compact {
		x.CompactBelow = s.compactBelow[p.Index]
	}
	return x
}

// hideErased removes the erased records from the result of a read. limit is the offset at which the read had to end.
func (p *Partition) hideErased(r *Read, limit model.Offset, follows bool, s *Slice) {
	set := p.Erased()
	if set.Empty() {
		return
	}
	// kafka-python 2.0 and kafka-go, which use Fetch versions below 11, fail on a batch without records.
	dropsEmpty := r.Replica < 0 && !r.Anywhere
	for s.Err == nil {
		data, changed, err := p.stripChunk(&s.Chunk, set, limit, dropsEmpty)
		if data == nil && err == nil {
			return
		}
		next := model.NoOffset
		if dropsEmpty && err == nil {
			var kept []byte
			kept, next = withoutEmptyBatches(data)
			changed = changed || len(kept) < len(data)
			data = kept
		}
		s.replaceChunk(data, changed, err)
		if len(data) > 0 || next >= limit || s.Err != nil {
			return
		}
		// An empty response would make the consumer ask for the same offset for ever.
		later := *r
		later.Offset = next
		p.readUnfiltered(&later, limit, follows, s)
	}
}

// hideErasedBatches is like hideErased, for the result of ReadBatches. It returns the summaries of the new chunk.
func (p *Partition) hideErasedBatches(s *Slice, summaries []storage.BatchSummary) []storage.BatchSummary {
	set := p.Erased()
	if set.Empty() || len(summaries) == 0 {
		return summaries
	}
	data, changed, err := p.stripChunk(&s.Chunk, set, summaries[len(summaries)-1].Last+1, false)
	if data == nil && err == nil {
		return summaries
	}
	s.replaceChunk(data, changed, err)
	count := 0
	for b := range wholeBatches(data) {
		summaries[count].Size = int64(len(b))
		summaries[count].Empty = b.Control() || b.Count() == 0
		count++
	}
	return summaries[:count]
}

// stripChunk returns the first batches of a chunk without their erased records, or nil if the chunk can be sent as it
// is. changed is false if they equal the whole chunk. The chunk ends at or before limit. With evenRewritten, stripChunk
// also returns batches that have lost their erased records already.
func (p *Partition) stripChunk(
	c *storage.Chunk, set erased.Set, limit model.Offset, evenRewritten bool,
) (data []byte, changed bool, _ error) {
	if c.Len() == 0 || !evenRewritten && !p.Log().MayHoldErased(c, set) {
		return nil, false, nil
	}
	// The first batch can have erased records below the offset that the reader has asked for.
	first := make(batch.Batch, batch.HeaderSize)
	if _, err := c.ReadAt(first, 0); err != nil {
		return nil, false, err
	}
	if !set.Overlaps(first.BaseOffset(), limit) {
		return nil, false, nil
	}
	data = make([]byte, min(c.Len(), max(maxStripped, batch.LengthEnd+int64(first.Length()))))
	if _, err := c.ReadAt(data, 0); err != nil {
		return nil, false, err
	}
	if _, err := batch.First(data); err != nil {
		return nil, false, err
	}
	whole := 0
	for b := range wholeBatches(data) {
		whole += len(b)
	}
	data, changed, err := set.StripAll(p.Topic.codecs, data[:whole])
	return data, changed || int64(whole) < c.Len(), err
}

// wholeBatches returns the batches in data up to the first one that is cut off or malformed.
func wholeBatches(data []byte) iter.Seq[batch.Batch] {
	return func(yield func(batch.Batch) bool) {
		for b, err := range batch.All(data) {
			if err != nil || !yield(b) {
				return
			}
		}
	}
}

// replaceChunk makes the result of stripChunk the slice's chunk.
func (s *Slice) replaceChunk(data []byte, changed bool, err error) {
	if !changed && err == nil {
		return
	}
	s.Chunk.Close()
	s.Chunk = storage.Chunk{}
	switch {
	case err != nil:
		s.Err = fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
	case len(data) > 0:
		// The chunk counts as shortened, so that a fetch does not wait for more bytes, which the log may have already.
		s.Chunk = storage.NewChunk(memorySource{bytes.NewReader(data)}, 0, int64(len(data)), true)
	}
}

// memorySource implements storage.Source.
type memorySource struct{ *bytes.Reader }

func (memorySource) OSFile() *os.File { return nil }
func (memorySource) Release()         {}

// withoutEmptyBatches returns the batches in data that have records, and the offset after the last batch. It overwrites
// data.
func withoutEmptyBatches(data []byte) (kept []byte, next model.Offset) {
	kept = data[:0]
	for b := range wholeBatches(data) {
		next = b.NextOffset()
		if b.Count() > 0 {
			kept = append(kept, b...)
		}
	}
	return kept, next
}
