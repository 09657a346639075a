package point

import (
	"context"
	"errors"
	"strings"

	"ottla.dev/ottla/internal/sys/objstore"
)

const (
	// endedSuffix, after the key of a note, is the key of its tombstone.
	endedSuffix = ".ended"
	// againSuffix, after the key of a note with a tombstone, is the key under which it is written again.
	againSuffix = ".again"
)

// A Note is a small object whose existence means something: a marker, a pin, a hold or a claim. Notes also come and go
// in a bucket that forbids overwriting and deleting, where a tombstone ends one that cannot be deleted.
type Note struct {
	objstore.Object
	Name string // the key that was passed to PutNote
}

// PutNote stores a note. If it exists, it may keep its content.
func PutNote(ctx context.Context, store objstore.Store, name string, data []byte) error {
	key, err := noteKey(ctx, store, name)
	if err != nil {
		return err
	}
	return putOnce(ctx, store, key, data)
}

// HasNote reports whether a note exists.
func HasNote(ctx context.Context, store objstore.Store, name string) (bool, error) {
	key, err := noteKey(ctx, store, name)
	if err != nil {
		return false, err
	}
	return exists(ctx, store, key)
}

// RemoveNotes ends notes. A missing one is no error.
func RemoveNotes(ctx context.Context, store objstore.Store, names ...string) error {
	for _, name := range names {
		key, err := noteKey(ctx, store, name)
		if err != nil {
			return err
		}
		if store.Delete(ctx, key) == nil {
			continue
		}
		if err := putOnce(ctx, store, key+endedSuffix, []byte(name)); err != nil {
			return err
		}
	}
	return nil
}

// Notes lists the notes under a prefix. obsolete has the objects of ended notes that can be deleted next: a tombstone
// only once the object that it ends is deleted.
func Notes(ctx context.Context, store objstore.Store, prefix string) (live, obsolete []Note, _ error) {
	var all []Note
	listed := make(map[string]bool)
	for object, err := range store.List(ctx, prefix) {
		if err != nil {
			return nil, nil, err
		}
		name := strings.TrimSuffix(object.Key, endedSuffix)
		for strings.HasSuffix(name, againSuffix) {
			name = strings.TrimSuffix(name, againSuffix)
		}
		all = append(all, Note{Object: object, Name: name})
		listed[object.Key] = true
	}
	for _, n := range all {
		ended, isTombstone := strings.CutSuffix(n.Key, endedSuffix)
		switch {
		case isTombstone && (listed[ended] || listed[ended+againSuffix]):
		case isTombstone || listed[n.Key+endedSuffix]:
			obsolete = append(obsolete, n)
		default:
			live = append(live, n)
		}
	}
	return live, obsolete, nil
}

// noteKey returns the first of a note's keys that has no tombstone.
func noteKey(ctx context.Context, store objstore.Store, name string) (string, error) {
	for key := name; ; key += againSuffix {
		if ended, err := exists(ctx, store, key+endedSuffix); err != nil || !ended {
			return key, err
		}
	}
}

// putOnce stores an object, unless it exists and cannot be replaced.
func putOnce(ctx context.Context, store objstore.Store, key string, data []byte) error {
	err := objstore.PutBytes(ctx, store, key, data)
	if err == nil {
		return nil
	}
	if found, _ := exists(ctx, store, key); found { // otherwise the error of the write says more
		return nil
	}
	return err
}

func exists(ctx context.Context, store objstore.Store, key string) (bool, error) {
	_, err := store.Stat(ctx, key)
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// noteNames returns the names of the notes under a prefix, without that prefix.
func noteNames(ctx context.Context, store objstore.Store, prefix string) (names []string, _ error) {
	live, _, err := Notes(ctx, store, prefix)
	for _, n := range live {
		names = append(names, strings.TrimPrefix(n.Name, prefix))
	}
	return names, err
}
