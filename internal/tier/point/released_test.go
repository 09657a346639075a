package point

import (
	"encoding/json"
	"os"
	"testing"

	"ottla.dev/ottla/internal/test/memstore"
)

// The file has the objects of sample as version 1 wrote them. It never changes.
func TestPointOfVersion1Opens(t *testing.T) {
	var objects map[string][]byte
	if err := json.Unmarshal(must(os.ReadFile("testdata/point1.json")), &objects); err != nil {
		t.Fatal(err)
	}
	store := memstore.New()
	for key, data := range objects {
		store.Set(key, data)
	}
	points := must(List(t.Context(), store))
	if len(points) != 1 || points[0].Secrets.Credentials != 1 {
		t.Fatalf("%+v", points)
	}
	r := must(NewReader(store, points[0], passphrase))
	checked := int64(0)
	if err := r.Verify(t.Context(), func(bytes int64) {
		checked = bytes
	}); err != nil || checked == 0 || !r.Unsealed() {
		t.Errorf("%v after %d bytes", err, checked)
	}
}
