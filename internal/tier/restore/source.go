package restore

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"slices"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/segment"
)

// A source reads a restore point, and the remote segments that it names.
type source struct {
	*point.Reader
	store  objstore.Store
	codecs *batch.Codecs
}

func openSource(store objstore.Store, p *point.Point, key string) (*source, error) {
	r, err := point.NewReader(store, p, key)
	return &source{Reader: r, store: store, codecs: batch.NewCodecs()}, err
}

func (s *source) image(ctx context.Context) (*image.Image, error) {
	records, err := s.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	return image.Load(s.Point.MetadataOffset, 0, slices.Values(records))
}

// partitions returns all partitions of the wanted topics, by name and index. One whose records the point
// leaves out is empty.
func (s *source) partitions(
	ctx context.Context, img *image.Image, wanted func(topic string) bool,
) (all []point.Partition, _ error) {
	saved := map[model.TopicIDPartition]point.Partition{}
	for p, err := range s.Partitions(ctx) {
		if err != nil {
			return nil, err
		}
		if wanted(p.Topic) {
			saved[p.ID()] = p
		}
	}
	for topic := range img.Topics() {
		if !wanted(topic.Name) {
			continue
		}
		excluded := slices.Contains(s.Point.Excluded, topic.Name)
		for index := range topic.Partitions() {
			empty := point.Partition{Topic: topic.Name, TopicID: topic.ID, Index: index, Excluded: excluded}
			p, ok := saved[empty.ID()]
			if !ok && !excluded && point.Covers(topic.Name) {
				return nil, fmt.Errorf("%w: it lacks the partition %s", point.ErrCorrupt, empty.Name())
			}
			if !ok {
				p = empty
			}
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b point.Partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index))
	})
	return all, nil
}

// allBatches yields the batches of a partition's remote segments, followed by those of its pieces.
// A batch is valid until the next one is yielded.
func (s *source) allBatches(ctx context.Context, p point.Partition) iter.Seq2[batch.Batch, error] {
	return func(yield func(batch.Batch, error) bool) {
		var entries []chain.Entry
		if p.Chain != nil {
			entries = p.Chain.Entries
		}
		for e, err := range segment.Walk(ctx, s.store, entries) {
			more := true
			if err == nil && e.Level == 0 && e.End > p.Start {
				more, err = s.readSegment(ctx, e, max(e.Start, p.Start), yield)
			}
			if err != nil {
				yield(nil, fmt.Errorf("%s, remote offsets %d to %d: %w", p.Name(), e.Start, e.End-1, err))
				return
			}
			if !more {
				return
			}
		}
		s.Batches(ctx, p)(yield)
	}
}

// readSegment yields the batches of a remote segment from an offset to the end of its entry. more is
// false if yield has returned false.
func (s *source) readSegment(
	ctx context.Context, e chain.Entry, from model.Offset, yield func(batch.Batch, error) bool,
) (more bool, _ error) {
	meta, err := segment.ReadMeta(ctx, s.store, e)
	if err != nil {
		return false, err
	}
	body, err := s.store.Get(ctx, e.Key+segment.LogSuffix, 0, meta.Size)
	if err != nil {
		return false, err
	}
	defer body.Close()
	var data []byte
	for i, block := range meta.Blocks {
		size := int(meta.BlockEnd(i) - block.Position)
		data = slices.Grow(data[:0], size)[:size]
		if _, err := io.ReadFull(body, data); err != nil {
			return false, err
		}
		if err := meta.CheckBlock(i, data); err != nil {
			return false, err
		}
		for b, err := range point.Split(data) {
			if err != nil {
				return false, err
			}
			if b.NextOffset() > from && b.BaseOffset() < e.End && !yield(b, nil) {
				return false, nil
			}
		}
	}
	return true, nil
}

// eachRecord calls visit for the records of a batch that is not a transaction marker.
func (s *source) eachRecord(b batch.Batch, visit func(batch.Record) error) error {
	if b.Control() {
		return nil
	}
	for r, err := range s.codecs.Records(b, 0) {
		if err == nil {
			err = visit(r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// transactions reads __transaction_state.
func (s *source) transactions(ctx context.Context, parts []point.Partition) (*transactions, error) {
	ts := &transactions{}
	for _, p := range parts {
		if p.Topic != model.TxnTopic {
			continue
		}
		for b, err := range s.Batches(ctx, p) {
			if err == nil {
				err = s.eachRecord(b, func(r batch.Record) error { return ts.replay(p.Index, r) })
			}
			if err != nil {
				return nil, fmt.Errorf("reading %s: %w", p.Name(), err)
			}
		}
	}
	return ts, nil
}
