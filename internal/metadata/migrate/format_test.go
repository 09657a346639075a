package migrate_test

import (
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"testing"

	"ottla.dev/ottla/internal/metadata/migrate"
)

// A member that is renamed or removed is missing when the file is encoded again.
func TestStoredFilesKeepTheirFormat(t *testing.T) {
	for path, decoded := range map[string]any{
		"testdata/state1.json":    new(migrate.Record),
		"testdata/baseline1.json": new(migrate.Baseline),
	} {
		stored, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(stored, decoded); err != nil {
			t.Fatal(err)
		}
		encoded, err := json.Marshal(decoded)
		var got, want any
		if err := errors.Join(err, json.Unmarshal(encoded, &got), json.Unmarshal(stored, &want)); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s was read as %s", path, encoded)
		}
	}
}
