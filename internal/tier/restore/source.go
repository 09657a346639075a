package restore

import (
	"context"
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// A source reads a restore point for the restore of a cluster or of a single topic. It wraps point.Reader with the
// restore's handling of damage. A lost list of partitions is collected in lost and the work goes on, so that the user
// gets one report of all losses. Lost metadata stops the restore of a cluster, with an error that names the
// alternatives.
type source struct {
	*point.Reader
	store  objstore.Store
	codecs *batch.Codecs
	// lost is the damage that was found before any records were read.
	lost []point.Damage
	// later is the last result of laterErasures.
	later pointErasures
}

func openSource(store objstore.Store, p *point.Point, key string) (*source, error) {
	r, err := point.NewReader(store, p, key)
	return &source{Reader: r, store: store, codecs: batch.NewCodecs()}, err
}

// image returns the metadata, without which no cluster can be restored.
func (s *source) image(ctx context.Context) (*image.Image, error) {
	img, err := s.Image(ctx, true)
	damaged, ok := errors.AsType[*point.DamageError](err)
	switch {
	case !ok:
		return img, err
	case damaged.Damage[0].Lost == point.LostSecrets:
		return nil, fmt.Errorf("%w\nChoose another backup with --at, or add --without-secrets", err)
	}
	return nil, fmt.Errorf("%w\nChoose another backup with --at, or copy the topics of this one into a running "+
		"cluster with --topic and --as", err)
}

// partitions returns all partitions of the wanted topics, sorted by topic name and index. A partition is empty if the
// point excludes its records or has lost them.
func (s *source) partitions(
	ctx context.Context, img *image.Image, wanted func(topic string) bool,
) ([]point.Partition, error) {
	all, lost, err := s.Contents(ctx, img, wanted)
	s.lost = append(s.lost, lost...)
	return all, err
}

// strip returns a batch without its erased records. That is b itself if it has none.
func (s *source) strip(set erased.Set, b batch.Batch) (batch.Batch, error) {
	stripped, err := set.Strip(s.codecs, b)
	if err != nil {
		return nil, fmt.Errorf("removing erased records from the batch at offset %d: %w", b.BaseOffset(), err)
	}
	if stripped == nil {
		return b, nil
	}
	return stripped, nil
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

// transactions replays the partitions of __transaction_state among parts. The result shows how to end the transactions
// that were open at the point. Damage is recorded in the result, and is not an error.
func (s *source) transactions(ctx context.Context, parts []point.Partition) (*transactions, error) {
	ts := &transactions{}
	ts.losePartitions(s.lost)
	scanner := s.NewScanner(0, point.Content)
	for _, p := range parts {
		if p.Topic != model.TxnTopic {
			continue
		}
		for chunk, err := range scanner.Chunks(ctx, p, p.Start) {
			if err == nil {
				err = ts.apply(s, p.Index, chunk)
			}
			if err != nil {
				return nil, fmt.Errorf("reading %s: %w", p.Name(), err)
			}
		}
	}
	return ts, nil
}
