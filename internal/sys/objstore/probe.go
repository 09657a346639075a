package objstore

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"
)

// ProbePrefix is the directory of the objects that Probe writes.
const ProbePrefix = "probe/"

// probeLifetime is the age at which no probe needs its object any more.
const probeLifetime = 24 * time.Hour

// Probe writes, reads, lists and deletes a small object, to show that the store can be used. A store that forbids
// the deletion can be used.
func Probe(ctx context.Context, store Store) error {
	_, err := probe(ctx, store)
	return explainTimeout(err)
}

// Limits are the calls that fail in a store which can be used. They cost space, but no records.
type Limits struct {
	Delete       error // is Forbidden, or nil
	AbortUploads error
}

// Inspect is Probe, and also finds the limits of the store.
func Inspect(ctx context.Context, store Store) (Limits, error) {
	refusal, err := probe(ctx, store)
	if err != nil {
		return Limits{}, explainTimeout(err)
	}
	old := time.Now().Add(-probeLifetime)
	limits := Limits{Delete: refusal, AbortUploads: store.AbortUploads(ctx, ProbePrefix, old)}
	if errors.Is(refusal, ErrLocked) {
		deleteOldestProbes(ctx, store, old)
	}
	return limits, nil
}

// deleteOldestProbes removes a few objects that earlier probes had to leave, if their retention has ended.
func deleteOldestProbes(ctx context.Context, store Store, before time.Time) {
	const most = 4 // more than one check leaves
	var old []Object
	for object, err := range store.List(ctx, ProbePrefix) {
		if err == nil && object.Modified.Before(before) {
			old = append(old, object)
		}
	}
	slices.SortStableFunc(old, func(a, b Object) int { return a.Modified.Compare(b.Modified) })
	for _, object := range old[:min(len(old), most)] {
		if store.Delete(ctx, object.Key) != nil {
			return
		}
	}
}

func explainTimeout(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the store did not respond in time; check it and the network or mount: %w", err)
	}
	return err
}

// probe returns the store's refusal to delete separately.
func probe(ctx context.Context, store Store) (refusal, _ error) {
	key := ProbePrefix + rand.Text()
	content := []byte("Ottla wrote this object to test the store. It can be deleted.\n")
	if err := PutBytes(ctx, store, key, content); err != nil {
		return nil, err
	}
	readErr := probeReads(ctx, store, key, content)
	deleteErr := store.Delete(ctx, key)
	switch {
	case readErr != nil:
		return nil, readErr
	case Forbidden(deleteErr):
		return deleteErr, nil
	case deleteErr != nil:
		return nil, deleteErr
	}
	return nil, probeDeleted(ctx, store, key)
}

func probeDeleted(ctx context.Context, store Store, key string) error {
	_, err := store.Stat(ctx, key)
	if err == nil {
		return fmt.Errorf("the store still has %s after deleting it; check for a cache or an object lock", key)
	}
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

func probeReads(ctx context.Context, store Store, key string, content []byte) error {
	const remedy = "use a store that shows a write at once, without a cache in front of it"
	const offset = 6 // segments are read in ranges
	got := make([]byte, len(content)/2)
	err := ReadAt(ctx, store, key, got, offset)
	if errors.Is(err, ErrNotFound) {
		return fmt.Errorf("the store does not have %s after writing it; %s", key, remedy)
	}
	if err != nil {
		return err
	}
	if !bytes.HasPrefix(content[offset:], got) {
		return fmt.Errorf("the store returned other bytes for %s than were written; %s", key, remedy)
	}
	for object, err := range store.List(ctx, key) {
		if err != nil || object.Key == key {
			return err
		}
	}
	return fmt.Errorf("the store does not list %s after writing it; %s", key, remedy)
}
