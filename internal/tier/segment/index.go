package segment

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/sys/objstore"
)

// A partition's chain, the list of its remote segments, is stored as one record. To keep that record small, runs of
// entries move into .index objects, which form a tree: a segment has level 0, and an index lists entries of lower
// levels. This file encodes and reads such trees.
//
// An object never changes, but the entry that points to it can. If an index lists the offsets 0 to 999 and the chain is
// truncated at 600, only the entry's range shrinks. Readers therefore clamp the listed entries to that range.

// EncodeIndex returns the contents of an .index object that lists consecutive entries.
func EncodeIndex(listed []chain.Entry) []byte {
	text, _ := json.Marshal(listed) // cannot fail: entries have only numbers and strings
	e := newEncoder(indexMagic)
	e.bytes(text)
	return e.finish()
}

// ParseIndex decodes an .index object. The result is not empty, and has no gap or overlap.
func ParseIndex(object []byte) ([]chain.Entry, error) {
	d, err := newDecoder(indexMagic, object)
	if err != nil {
		return nil, err
	}
	text := d.bytes()
	if err := d.finish(); err != nil {
		return nil, err
	}
	var listed []chain.Entry
	if err := json.Unmarshal(text, &listed); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if len(listed) == 0 {
		return nil, fmt.Errorf("%w: the index lists nothing", ErrCorrupt)
	}
	whole := chain.Chain{Start: listed[0].Start, End: listed[len(listed)-1].End, Entries: listed}
	if err := whole.Check(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return listed, nil
}

// ReadMeta reads the Meta of a segment entry.
func ReadMeta(ctx context.Context, store objstore.Store, e chain.Entry) (*Meta, error) {
	object, err := objstore.GetBytes(ctx, store, e.Key+MetaSuffix)
	if err != nil {
		return nil, err
	}
	m, err := ParseMeta(object)
	if err != nil {
		return nil, fmt.Errorf("%s%s: %w", e.Key, MetaSuffix, err)
	}
	return m, nil
}

// ReadIndex returns all entries in the object of an index entry, including entries outside the index entry's range. The
// result depends only on the key, so it can be cached.
func ReadIndex(ctx context.Context, store objstore.Store, index chain.Entry) ([]chain.Entry, error) {
	object, err := objstore.GetBytes(ctx, store, index.Key+IndexSuffix)
	if err != nil {
		return nil, err
	}
	listed, err := ParseIndex(object)
	if err == nil {
		err = checkListed(index, listed)
	}
	if err != nil {
		return nil, fmt.Errorf("%s%s: %w", index.Key, IndexSuffix, err)
	}
	return listed, nil
}

// checkListed returns an error unless the listed entries cover the range of their index and have lower levels. The
// check of the levels rules out cycles, so every walk ends.
func checkListed(index chain.Entry, listed []chain.Entry) error {
	whole := chain.Summarize(index.Key, listed)
	if whole.Level > index.Level || whole.Start > index.Start || whole.End < index.End {
		return fmt.Errorf("%w: it has level %d and the offsets %d to %d, expected level %d and %d to %d",
			ErrCorrupt, whole.Level, whole.Start, whole.End, index.Level, index.Start, index.End)
	}
	return nil
}

// Within returns the part of ReadIndex's result that an index entry uses, clamped to its range.
func Within(index chain.Entry, listed []chain.Entry) []chain.Entry {
	var used []chain.Entry
	for _, e := range listed {
		if e.End > index.Start && e.Start < index.End {
			used = append(used, e.Clamp(index.Start, index.End))
		}
	}
	return used
}

// Resolve returns the entries one level below an index entry, clamped to its range.
func Resolve(ctx context.Context, store objstore.Store, index chain.Entry) ([]chain.Entry, error) {
	listed, err := ReadIndex(ctx, store, index)
	return Within(index, listed), err
}

// Walk yields the entries and their descendants, depth first and by offset: an index entry precedes the entries that it
// lists. If an index object cannot be read, Walk yields its entry with the error, and continues with the next entry
// unless the caller stops. Walk holds one index object for each level in memory.
func Walk(ctx context.Context, store objstore.Store, entries []chain.Entry) iter.Seq2[chain.Entry, error] {
	return func(yield func(chain.Entry, error) bool) { walk(ctx, store, entries, yield) }
}

func walk(ctx context.Context, store objstore.Store, entries []chain.Entry, yield func(chain.Entry, error) bool) bool {
	for _, e := range entries {
		var below []chain.Entry
		var err error
		if e.Level > 0 {
			below, err = Resolve(ctx, store, e)
		}
		if !yield(e, err) || !walk(ctx, store, below, yield) {
			return false
		}
	}
	return true
}
