package point

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
)

// A part is the object in which one broker lists its partitions for a restore point: their offsets, and the location of
// their records. The manifest names only the parts, so it stays small even with 100,000 partitions. This file encodes
// and decodes parts. Both directions validate each partition, so a backup with a gap fails when it is written, and not
// only when it is needed.

// line is the stored form of a Partition, with the topic ID as text.
type line struct {
	Partition
	TopicID string `json:"topic_id"`
}

// EncodePart returns the content of a part: one line of JSON for each partition, compressed with gzip.
func EncodePart(partitions []Partition) ([]byte, error) {
	var buf bytes.Buffer
	compressor := gzip.NewWriter(&buf)
	encoder := json.NewEncoder(compressor)
	for _, p := range partitions {
		if err := p.Check(); err != nil {
			return nil, err
		}
		if err := encoder.Encode(line{Partition: p, TopicID: p.TopicID.String()}); err != nil {
			return nil, err
		}
	}
	err := compressor.Close()
	return buf.Bytes(), err
}

// Partitions yields the partitions of a point, with one part in memory at a time. An error ends the
// sequence.
func Partitions(ctx context.Context, store objstore.Store, p *Point) iter.Seq2[Partition, error] {
	return func(yield func(Partition, error) bool) {
		for _, part := range p.Parts {
			data, err := Read(ctx, store, p.Cluster, part)
			if err != nil {
				yield(Partition{}, err)
				return
			}
			for partition, err := range decodePart(data) {
				if err != nil {
					yield(Partition{}, fmt.Errorf("%w: %s: %w", ErrCorrupt, part.Object.Key(p.Cluster), err))
					return
				}
				if !yield(partition, nil) {
					return
				}
			}
		}
	}
}

func decodePart(data []byte) iter.Seq2[Partition, error] {
	return func(yield func(Partition, error) bool) {
		text, err := gzip.NewReader(bytes.NewReader(data))
		if err != nil {
			yield(Partition{}, err)
			return
		}
		decoder := json.NewDecoder(text)
		for {
			p, err := decodeLine(decoder)
			if err == io.EOF || !yield(p, err) || err != nil {
				return
			}
		}
	}
}

func decodeLine(decoder *json.Decoder) (Partition, error) {
	var l line
	err := decoder.Decode(&l)
	if err != nil {
		return Partition{}, err
	}
	if l.Partition.TopicID, err = model.ParseUUID(l.TopicID); err != nil {
		return Partition{}, err
	}
	return l.Partition, l.Check()
}

// Check returns an error unless the remote segments (Chain) and the copied runs of batches (Pieces) together cover the
// offsets from Start to End.
func (p Partition) Check() error {
	// A restore uses the name for a directory, so a name such as "../x" must not pass.
	if err := model.CheckTopicName(p.Topic); err != nil {
		return err
	}
	if p.Index < 0 || p.Start < 0 || p.CopyStart() > p.End {
		return fmt.Errorf("%s: invalid offsets %d to %d", p.Name(), p.CopyStart(), p.End)
	}
	if p.Chain != nil {
		if err := p.Chain.Check(); err != nil {
			return fmt.Errorf("%s: %w", p.Name(), err)
		}
		if p.Chain.Start > p.Start {
			return fmt.Errorf("%s: the remote segments begin at offset %d, not %d", p.Name(), p.Chain.Start, p.Start)
		}
	}
	next := p.CopyStart()
	for i, piece := range p.Pieces {
		// The first piece may come from an earlier point, when the log still started at a lower offset.
		continues := piece.Start == next || i == 0 && piece.Start < next
		if !continues || piece.End <= next {
			return fmt.Errorf("%s: no piece continues at offset %d", p.Name(), next)
		}
		next = piece.End
	}
	if next != p.End {
		return fmt.Errorf("%s: the pieces end at offset %d instead of %d", p.Name(), next, p.End)
	}
	return nil
}
