package restore_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/tier/restore"
)

func TestARestoreFromAMissingBucketAdvisesCheckingTheURL(t *testing.T) {
	store := memstore.New()
	missing := objstore.MissingBucketError{Bucket: "bucket typo", Cause: errors.New("HTTP 404")}
	store.Inject(memstore.Rule{Err: objstore.Permanent(missing)})
	_, err := restore.NewInventory(t.Context(), restore.Retrying(store, 0, nil))
	const want = "no bucket typo: HTTP 404; check that the URL"
	got := fmt.Sprint(err)
	if !strings.Contains(got, want) || strings.Contains(got, "create") {
		t.Errorf("got %q, want %q and no advice to create the bucket", got, want)
	}
}
