package tiertest

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// Reseal encrypts the secret metadata of the only point in a store with another passphrase, which may be one that a
// node would not use. The secrets are lost unless old is the point's passphrase.
func Reseal(t *testing.T, store objstore.Store, old, passphrase string) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	points, err := point.List(t.Context(), store)
	check(err)
	p := points[0]
	reader, err := point.NewReader(store, p, old)
	check(err)
	records, err := reader.Metadata(t.Context())
	check(err)
	img, err := image.Load(p.MetadataOffset, 0, slices.Values(records))
	check(err)
	_, secret, _ := point.EncodeMetadata(img)

	const fewIterations = 10
	key, err := point.NewKey(passphrase, p.Cluster, fewIterations)
	check(err)
	sealed, err := point.Write(t.Context(), store, p.Cluster, point.Object(p.ID+"/secrets"), key.Seal(secret))
	check(err)
	p.Secrets.Key = &key.Info
	p.Secrets.Metadata = &sealed
	check(point.Commit(t.Context(), store, p))
}
