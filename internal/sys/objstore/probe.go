package objstore

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
)

// ProbePrefix is the directory of the objects that Probe writes.
const ProbePrefix = "probe/"

// Probe writes, reads, lists and deletes a small object, to show that the store can be used.
func Probe(ctx context.Context, store Store) error {
	err := probe(ctx, store)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the store did not respond in time; check it and the network or mount: %w", err)
	}
	return err
}

func probe(ctx context.Context, store Store) error {
	key := ProbePrefix + rand.Text()
	content := []byte("Ottla wrote this object to test the store. It can be deleted.\n")
	if err := PutBytes(ctx, store, key, content); err != nil {
		return err
	}
	readErr := probeReads(ctx, store, key, content)
	deleteErr := store.Delete(ctx, key)
	if readErr != nil {
		return readErr
	}
	if deleteErr != nil {
		return deleteErr
	}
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
