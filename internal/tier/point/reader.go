package point

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/sys/objstore"
)

// Reader reads the content of a restore point, and verifies the checksums of the bytes that it reads. It is safe for
// concurrent use.
//
// Only the secrets of a point are encrypted ("sealed"). A user who has lost ottla.backup.key can therefore still read
// all topics and the other metadata. A wrong key, in contrast, is an error, so that a typo does not silently restore a
// cluster without its credentials.
type Reader struct {
	Point *Point

	store objstore.Store
	key   *Key // nil if the secrets are left out
}

// NewReader returns a reader for a point. passphrase is the value of ottla.backup.key. If it is empty, or
// the point has no key, the reader leaves out the secrets. The error is ErrWrongKey for another key.
func NewReader(store objstore.Store, p *Point, passphrase string) (*Reader, error) {
	r := &Reader{Point: p, store: store}
	if passphrase == "" || p.Secrets.Key == nil {
		return r, nil
	}
	key, err := NewKey(passphrase, p.Cluster, p.Secrets.Key.Iterations)
	if err != nil {
		return nil, err
	}
	if key.Info != *p.Secrets.Key {
		return nil, ErrWrongKey
	}
	r.key = key
	return r, nil
}

// Unsealed reports whether the reader provides the secrets that Point.Secrets describes.
func (r *Reader) Unsealed() bool { return r.key != nil }

// Metadata returns the records of the cluster's metadata image, in an order that image.Load accepts.
func (r *Reader) Metadata(ctx context.Context) ([]record.Metadata, error) {
	data, err := r.read(ctx, r.Point.Metadata)
	if err != nil {
		return nil, err
	}
	if sealed := r.Point.Secrets.Metadata; sealed != nil && r.key != nil {
		secret, err := r.readSealed(ctx, *sealed)
		if err != nil {
			return nil, err
		}
		data = append(data, secret...)
	}
	return decodeMetadata(data)
}

// Partitions yields the point's partitions in no particular order. An error ends the sequence.
func (r *Reader) Partitions(ctx context.Context) iter.Seq2[Partition, error] {
	return Partitions(ctx, r.store, r.Point)
}

// Batches yields the batches that the backup has copied of a partition, in offset order and with verified checksums.
// Remote segments are not included: the first batch contains p.CopyStart() or follows it. The caller may keep and
// modify the batches. An error ends the sequence, and at the first loss the error is a *DamageError. A Scanner is
// faster, and continues after damage.
func (r *Reader) Batches(ctx context.Context, p Partition) iter.Seq2[batch.Batch, error] {
	return func(yield func(batch.Batch, error) bool) {
		for c, err := range r.NewScanner(0, Content).Chunks(ctx, p, p.CopyStart()) {
			if c.Damage != nil && c.Damage.IsLoss() {
				err = &DamageError{Damage: []Damage{*c.Damage}}
			}
			if err != nil {
				yield(nil, err)
				return
			}
			for _, b := range c.Batches {
				// The scanner reuses its buffers.
				if !yield(slices.Clone(b), nil) {
					return
				}
			}
		}
	}
}

// Split yields the batches in data, and verifies their checksums. An error ends the sequence.
func Split(data []byte) iter.Seq2[batch.Batch, error] {
	return func(yield func(batch.Batch, error) bool) {
		for b, err := range batch.All(data) {
			if err == nil {
				err = b.Check()
			} else if errors.Is(err, batch.ErrShort) {
				err = fmt.Errorf("%w: the last batch is cut short", batch.ErrCorrupt)
			}
			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(b, nil) {
				return
			}
		}
	}
}

func (r *Reader) read(ctx context.Context, e Extent) ([]byte, error) {
	return Read(ctx, r.store, r.Point.Cluster, e)
}

func (r *Reader) readSealed(ctx context.Context, e Extent) ([]byte, error) {
	sealed, err := r.read(ctx, e)
	if err != nil {
		return nil, err
	}
	return r.key.open(sealed)
}

// maxExtent is above the size of any batch. It keeps a corrupt size from exhausting the memory.
const maxExtent = 1 << 32

func (e Extent) check(cluster model.ClusterID) error {
	if e.Size < 0 || e.Size > maxExtent || e.Position < 0 {
		return fmt.Errorf("%w: it names %d bytes at position %d of %s",
			ErrCorrupt, e.Size, e.Position, e.Object.Key(cluster))
	}
	return nil
}

// Read returns the bytes of an extent of a cluster's point, and verifies their checksum.
func Read(ctx context.Context, store objstore.Store, cluster model.ClusterID, e Extent) ([]byte, error) {
	key := e.Object.Key(cluster)
	if err := e.check(cluster); err != nil {
		return nil, err
	}
	// An empty extent has no object.
	if e.Size == 0 {
		return nil, nil
	}
	data := make([]byte, e.Size)
	err := objstore.ReadAt(ctx, store, key, data, e.Position)
	switch {
	case causeOf(err) != "":
		return nil, &objectError{key, causeOf(err)}
	case err != nil:
		return nil, fmt.Errorf("reading %s: %w", key, err)
	case Checksum(data) != e.CRC:
		return nil, &objectError{key, causeCorrupt}
	}
	return data, nil
}

// Write stores data as a whole object of a cluster's point.
func Write(
	ctx context.Context, store objstore.Store, cluster model.ClusterID, object Object, data []byte,
) (Extent, error) {
	size := int64(len(data))
	e := Extent{Object: object, ObjectSize: size, Size: size, CRC: Checksum(data)}
	return e, objstore.PutBytes(ctx, store, object.Key(cluster), data)
}
