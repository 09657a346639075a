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

// A Note is a small object whose existence is a signal, such as "a backup is running" or "a restore needs this point".
//
// Ending a note normally deletes it. But a bucket with a retention lock forbids deleting and overwriting, and a note
// that could not end would block expiry. In such a bucket the note K is ended by writing the tombstone K.ended. If the
// note is needed again, it is written as K.again, which K.again.ended ends, and so on.
type Note struct {
	objstore.Object
	Name string // the key that was passed to PutNote
}

// PutNote stores a note. A note that already exists may keep its old content.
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

// RemoveNotes ends notes, with a tombstone if the deletion fails. A missing note is not an error.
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

// Notes lists the notes under a prefix. obsolete has the objects of ended notes that can safely be deleted now.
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
		// This tombstone must stay. Without it, the ended object would count again, or noteKey would stop before the
		// note's next key.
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
	// The error of this check is ignored, because the error of the write is more useful.
	if found, _ := exists(ctx, store, key); found {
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
