package tier

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
)

// An empty mount point accepts uploads, and answers that every object is missing. A broker that believed it would
// delete its local segments after an upload to its own disk, report remote records as lost, and start its backups
// anew. So brokers reach their store only through the markedStore in this file, which makes these calls fail as in an
// outage, unless the store has the cluster's marker (marker.go).

// A markedStore is the objstore.Store of a Marker. An object that the store returns needs no check, because each key
// always stands for the same data.
type markedStore struct {
	objstore.Store
	marker *Marker
}

func (s markedStore) Put(ctx context.Context, key string, body io.ReaderAt, size int64) error {
	if err := s.marker.checkRecently(ctx, forWriting); err != nil {
		return err
	}
	if err := s.Store.Put(ctx, key, body, size); err != nil {
		return err
	}
	// The mount may have vanished since the first check. The caller must not rely on the object then.
	return s.marker.checkRecently(ctx, forWriting)
}

func (s markedStore) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	body, err := s.Store.Get(ctx, key, offset, length)
	return body, s.confirmAbsence(ctx, err)
}

func (s markedStore) Stat(ctx context.Context, key string) (objstore.Object, error) {
	object, err := s.Store.Stat(ctx, key)
	return object, s.confirmAbsence(ctx, err)
}

// confirmAbsence returns err, except that it replaces objstore.ErrNotFound if the store may not be the cluster's.
func (s markedStore) confirmAbsence(ctx context.Context, err error) error {
	if !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	if refusal := s.marker.check(ctx, forReading); refusal != nil {
		return refusal
	}
	return err
}

// List checks the marker again at the end, because callers take the objects that were not listed for missing.
func (s markedStore) List(ctx context.Context, prefix string) iter.Seq2[objstore.Object, error] {
	return func(yield func(objstore.Object, error) bool) {
		if err := s.marker.checkRecently(ctx, forReading); err != nil {
			yield(objstore.Object{}, err)
			return
		}
		for object, err := range s.Store.List(ctx, prefix) {
			if !yield(object, err) || err != nil {
				return
			}
		}
		if err := s.marker.check(ctx, forReading); err != nil {
			yield(objstore.Object{}, err)
		}
	}
}

func (s markedStore) Delete(ctx context.Context, keys ...string) error {
	if err := s.marker.checkRecently(ctx, forReading); err != nil {
		return err
	}
	if err := s.Store.Delete(ctx, keys...); err != nil {
		return err
	}
	// A deletion in an empty mount point succeeds, and the caller would forget objects that still exist.
	return s.marker.checkRecently(ctx, forReading)
}

func (s markedStore) AbortUploads(ctx context.Context, prefix string, before time.Time) error {
	if err := s.marker.checkRecently(ctx, forReading); err != nil {
		return err
	}
	return s.Store.AbortUploads(ctx, prefix, before)
}
