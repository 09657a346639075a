package point

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"ottla.dev/ottla/internal/sys/objstore"
)

// A backup that has decayed in the store should be noticed before it is needed. This file checks a whole restore point
// without restoring it. It uses the same Scanner as a restore, and so finds the same lost records. It also reports
// changes that lose nothing, such as bytes appended to an object, since they show that something modifies the store.

// Verify reads everything that a restore needs, remote segments included, and checks all checksums and sizes. Sealed
// objects are decrypted only if the reader has the key. progress, which may be nil, receives the number
// of bytes checked so far, of about Point.Bytes + Point.TieredBytes.
//
// If the check is complete and has found damage, the error is a *DamageError that lists all of it.
func (r *Reader) Verify(ctx context.Context, progress func(bytes int64)) error {
	checked := int64(0)
	damage, err := r.Inspect(ctx, func(_ Partition, c Chunk) error {
		checked += c.Size()
		if progress != nil {
			progress(checked)
		}
		return nil
	})
	if err == nil && len(damage) > 0 {
		return &DamageError{Damage: damage}
	}
	return err
}

// Inspect is like Verify, but returns the damage, and passes the chunks to visit, one partition after another.
func (r *Reader) Inspect(ctx context.Context, visit func(Partition, Chunk) error) ([]Damage, error) {
	v := &verifier{
		Reader:  r,
		scanner: r.NewScanner(r.Point.Bytes+r.Point.TieredBytes, ContentAndSizes),
		sized:   map[Object]bool{},
	}
	// Damaged metadata does not end the check, because the brokers' lists of partitions can be read without it.
	img, err := r.Image(ctx, false)
	if damaged, ok := errors.AsType[*DamageError](err); ok {
		v.damage = damaged.Damage
	} else if err != nil {
		return nil, err
	}
	partitions, lost, err := r.Contents(ctx, img, Covers)
	if err != nil {
		return nil, err
	}
	v.damage = append(v.damage, lost...)
	if err := v.manifest(ctx); err != nil {
		return nil, err
	}
	for _, p := range partitions {
		if err := v.partition(ctx, p, visit); err != nil {
			return nil, err
		}
	}
	return SortDamage(append(v.damage, v.unexplainedSizes()...)), nil
}

// A verifier collects the damage of one call of Inspect.
type verifier struct {
	*Reader
	scanner    *Scanner
	sized      map[Object]bool // the objects whose size has been checked
	wrongSizes []Damage
	damage     []Damage
}

// manifest checks the manifest and the objects that it names, beyond what reading the partitions checks.
func (v *verifier) manifest(ctx context.Context) error {
	key := ManifestKey(v.Point.Cluster, v.Point.ID)
	text, err := objstore.GetBytes(ctx, v.store, key)
	if err != nil {
		return err
	}
	// Appended white space is valid JSON and outside the checksum, so Load does not notice it.
	if !bytes.HasSuffix(text, []byte("}")) {
		v.damage = append(v.damage, Damage{Lost: LostNothing, Object: key, Cause: causeAppended})
	}
	if sealed := v.Point.Secrets.Metadata; sealed != nil {
		read := v.read
		if v.Unsealed() {
			read = v.readSealed
		}
		if err := v.extent(ctx, *sealed, read, Damage{Lost: LostSecrets}); err != nil {
			return err
		}
	}
	return v.sizes(ctx, append([]Extent{v.Point.Metadata}, v.Point.Parts...)...)
}

func (v *verifier) partition(ctx context.Context, p Partition, visit func(Partition, Chunk) error) error {
	for c, err := range v.scanner.Chunks(ctx, p, p.Start) {
		if err == nil {
			err = visit(p, c)
		}
		if err != nil {
			return err
		}
		if c.Damage != nil {
			v.damage = append(v.damage, *c.Damage)
		}
	}
	for _, piece := range p.Pieces {
		if err := v.piece(ctx, p, piece); err != nil {
			return err
		}
	}
	return nil
}

// piece checks the sizes of the objects of a piece (a run of copied batches). A piece with secrets is stored twice,
// redacted and encrypted, so piece also reads the copy that the scanner has not read.
func (v *verifier) piece(ctx context.Context, p Partition, piece Piece) error {
	if piece.Sealed == nil {
		return v.sizes(ctx, piece.Extent)
	}
	unused := piece.Extent
	damage := Damage{Lost: LostNothing, Topic: p.Topic, Partition: p.Index}
	if !v.Unsealed() {
		unused = *piece.Sealed
		damage.Lost = LostSecrets
		damage.Start = max(piece.Start, p.Start)
		damage.End = piece.End
	}
	if err := v.extent(ctx, unused, v.read, damage); err != nil {
		return err
	}
	return v.sizes(ctx, piece.Extent, *piece.Sealed)
}

// extent reads an extent. If the extent is damaged, it records damage with the object and the cause filled in.
func (v *verifier) extent(
	ctx context.Context, e Extent, read func(context.Context, Extent) ([]byte, error), damage Damage,
) (err error) {
	damage.Object = e.Object.Key(v.Point.Cluster)
	damage.Cause, err = v.diagnose(ctx, func() error {
		_, err := read(ctx, e)
		return err
	})
	if err != nil {
		return err
	}
	if damage.Cause != "" {
		v.damage = append(v.damage, damage)
	}
	return v.sizes(ctx, e)
}

// sizes checks the sizes of the extents' objects. Reading an extent shows nothing of the bytes after it.
func (v *verifier) sizes(ctx context.Context, extents ...Extent) error {
	for _, e := range extents {
		if e.Size == 0 || v.sized[e.Object] {
			continue
		}
		v.sized[e.Object] = true
		key := e.Object.Key(v.Point.Cluster)
		cause, err := v.checkSize(ctx, key, e.ObjectSize)
		if err != nil {
			return err
		}
		if cause != "" {
			v.wrongSizes = append(v.wrongSizes, Damage{Lost: LostNothing, Object: key, Cause: cause})
		}
	}
	return nil
}

// unexplainedSizes returns the wrong sizes of the objects that no other damage names, so that a truncated object is not
// reported twice.
func (v *verifier) unexplainedSizes() []Damage {
	named := map[string]bool{}
	for _, d := range v.damage {
		named[d.Object] = true
	}
	return slices.DeleteFunc(v.wrongSizes, func(d Damage) bool { return named[d.Object] })
}
