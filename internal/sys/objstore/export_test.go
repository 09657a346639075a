package objstore

import (
	"context"
	"time"
)

// EveryCall makes each kind of call, and returns their errors.
func EveryCall(ctx context.Context, store Store) map[string]error {
	errs := map[string]error{"List": nil}
	errs["Put"] = PutBytes(ctx, store, "a", []byte("x"))
	_, errs["Get"] = GetBytes(ctx, store, "a")
	_, errs["Stat"] = store.Stat(ctx, "a")
	for _, err := range store.List(ctx, "") {
		errs["List"] = err
	}
	errs["Delete"] = store.Delete(ctx, "a")
	errs["AbortUploads"] = store.AbortUploads(ctx, "", time.Now())
	return errs
}
