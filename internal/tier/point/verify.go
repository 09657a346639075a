package point

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/tier/segment"
)

// maxProblems is the number of faulty partitions after which Verify stops.
const maxProblems = 20

// Verify reads everything that a restore needs, remote segments included, and checks all checksums. Sealed
// objects are decrypted only if the reader has the key. progress, which may be nil, receives the number
// of bytes checked so far, of about Point.Bytes + Point.TieredBytes. The error joins one error for each
// faulty partition.
func (r *Reader) Verify(ctx context.Context, progress func(bytes int64)) error {
	missing, err := r.expectedPartitions(ctx)
	if err != nil {
		return err
	}
	v := verifier{Reader: r, progress: progress}
	var problems []error
	for p, err := range r.Partitions(ctx) {
		if err != nil {
			return errors.Join(append(problems, err)...)
		}
		delete(missing, p.ID())
		if err := v.partition(ctx, p); err != nil {
			problems = append(problems, err)
		}
		if len(problems) == maxProblems || ctx.Err() != nil {
			return errors.Join(append(problems, errors.New("the other partitions were not checked"))...)
		}
	}
	for _, name := range missing {
		if len(problems) < maxProblems {
			problems = append(problems, fmt.Errorf("%w: it lacks the partition %s", ErrCorrupt, name))
		}
	}
	return errors.Join(problems...)
}

// expectedPartitions checks the metadata, and returns the partitions that the point must have.
func (r *Reader) expectedPartitions(ctx context.Context) (map[model.TopicIDPartition]model.TopicPartition, error) {
	records, err := r.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	if sealed := r.Point.Secrets.Metadata; sealed != nil && !r.Unsealed() {
		if _, err := r.read(ctx, *sealed); err != nil {
			return nil, err
		}
	}
	img, err := image.Load(r.Point.MetadataOffset, 0, slices.Values(records))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	expected := make(map[model.TopicIDPartition]model.TopicPartition)
	for t := range img.Topics() {
		if !Covers(t.Name) || slices.Contains(r.Point.Excluded, t.Name) {
			continue
		}
		for index := range t.Partitions() {
			id := model.TopicIDPartition{ID: t.ID, Partition: index}
			expected[id] = model.TopicPartition{Topic: t.Name, Partition: index}
		}
	}
	return expected, nil
}

// Covers reports whether points list the partitions of a topic. They do not list those of the topic that
// stores the chains, since each partition has its own chain.
func Covers(topic string) bool { return topic != model.TierTopic }

type verifier struct {
	*Reader
	progress func(int64)
	checked  int64
}

func (v *verifier) count(bytes int) {
	v.checked += int64(bytes)
	if v.progress != nil {
		v.progress(v.checked)
	}
}

func (v *verifier) partition(ctx context.Context, p Partition) error {
	for b, err := range v.Batches(ctx, p) {
		if err != nil {
			return err
		}
		v.count(len(b))
	}
	if err := v.unusedVariants(ctx, p); err != nil {
		return fmt.Errorf("%s: %w", p.Name(), err)
	}
	if p.Chain == nil {
		return nil
	}
	for e, err := range segment.Walk(ctx, v.store, p.Chain.Entries) {
		if err == nil && e.Level == 0 && e.End > p.Start {
			err = v.segment(ctx, e)
		}
		if err != nil {
			return fmt.Errorf("%s, remote offsets %d to %d: %w", p.Name(), e.Start, e.End-1, err)
		}
	}
	return nil
}

// unusedVariants checks, of each piece with secrets, the variant that Batches has not read.
func (v *verifier) unusedVariants(ctx context.Context, p Partition) error {
	for _, piece := range p.Pieces {
		if piece.Sealed == nil {
			continue
		}
		unused := *piece.Sealed
		if v.Unsealed() {
			unused = piece.Extent
		}
		if _, err := v.read(ctx, unused); err != nil {
			return err
		}
	}
	return nil
}

// segment checks the two objects of a remote segment.
func (v *verifier) segment(ctx context.Context, e chain.Entry) error {
	meta, err := segment.ReadMeta(ctx, v.store, e)
	if err != nil {
		return err
	}
	body, err := v.store.Get(ctx, e.Key+segment.LogSuffix, 0, meta.Size)
	if err != nil {
		return err
	}
	defer body.Close()
	var data []byte
	for i, block := range meta.Blocks {
		size := int(meta.BlockEnd(i) - block.Position)
		data = slices.Grow(data[:0], size)[:size]
		if _, err := io.ReadFull(body, data); err != nil {
			return err
		}
		if err := meta.CheckBlock(i, data); err != nil {
			return err
		}
		v.count(size)
	}
	return nil
}
