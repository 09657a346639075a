package maintain

import (
	"context"
	"errors"
	"iter"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memstore"
)

// A tableBucket lacks the requests that Amazon S3 Tables does not have.
type tableBucket struct{ objstore.Store }

func (tableBucket) Delete(context.Context, ...string) error { return errors.ErrUnsupported }

func (tableBucket) List(context.Context, string) iter.Seq2[objstore.Object, error] {
	return func(yield func(objstore.Object, error) bool) { yield(objstore.Object{}, errors.ErrUnsupported) }
}

func TestS3TablesRemovesFilesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := tableBucket{memstore.New()}
		open := func(objstore.Location, map[string]string) (objstore.Store, error) { return store, nil }
		f := newFixture(t, "s3://0a1b--table-s3", iceberg.Storage{OpenBucket: open}, PropertyMaxSnapshots, "5")
		f.addEach(0, 20)
		f.idle(2 * day)
		if n := len(f.table.Metadata.Snapshots); n > 5 || len(f.read(f.head())) != 20 {
			t.Errorf("the table has %d snapshots and %d rows", n, len(f.read(f.head())))
		}
	})
}
