package tier

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/segment"
)

// A fault is an entry whose objects are not all intact.
type damagedEntry struct {
	chain.Entry
	objects []string // missing, corrupt, or of the wrong size
}

// isLost reports whether an error is the fault of the object, and not of the store.
func isLost(err error) bool {
	return errors.Is(err, objstore.ErrNotFound) || errors.Is(err, segment.ErrCorrupt)
}

// audit looks for the objects that a chain names, and records the missing ones in the term. If none is
// missing, it returns the keys of all entries.
func (s *Service) audit(ctx context.Context, t *term, c chain.Chain) (used map[string]bool, err error) {
	damaged, used, err := s.checkChain(ctx, c)
	if err != nil {
		return nil, err
	}
	t.noteMissing(c, damaged)
	if len(damaged) > 0 {
		t.checks.fullCheckDue.Store(true)
		return nil, nil
	}
	return used, nil
}

// survey checks a whole chain against listings of the store. It also returns the keys of the entries.
func (s *Service) checkChain(ctx context.Context, c chain.Chain) (damaged []damagedEntry, used map[string]bool, _ error) {
	used = make(map[string]bool)
	found := listing{sizes: make(map[string]int64), dirs: make(map[string]bool)}
	for e, err := range segment.Walk(ctx, s.cfg.Store, c.Entries) {
		used[e.Key] = true
		var bad []string
		switch {
		case e.End <= c.Start && (err == nil || isLost(err)):
			continue
		case isLost(err):
			bad = segment.Objects(e)
		case err != nil:
			return nil, nil, err
		case e.Level == 0:
			if bad, err = s.checkListed(ctx, found, e); err != nil {
				return nil, nil, err
			}
		}
		if bad != nil {
			damaged = append(damaged, damagedEntry{Entry: e, objects: bad})
		}
	}
	return damaged, used, nil
}

// A listing has the sizes of the objects in some directories. The chain of a restored partition has several.
type listing struct {
	sizes map[string]int64
	dirs  map[string]bool
}

// checkListed is checkSegment without requests of its own, unless the listing leaves a doubt.
func (s *Service) checkListed(ctx context.Context, found listing, e chain.Entry) (bad []string, _ error) {
	if dir := path.Dir(e.Key) + "/"; !found.dirs[dir] {
		found.dirs[dir] = true
		for object, err := range s.cfg.Store.List(ctx, dir) {
			if err != nil {
				return nil, err
			}
			found.sizes[object.Key] = object.Size
		}
	}
	bad = slices.DeleteFunc(segment.Objects(e), func(key string) bool { return found.sizes[key] > 0 })
	if len(bad) > 0 {
		return bad, nil
	}
	metaFits := e.MetaBytes == 0 || found.sizes[e.Key+segment.MetaSuffix] == e.MetaBytes
	if metaFits && found.sizes[e.Key+segment.LogSuffix] == e.Bytes {
		return nil, nil
	}
	// The size in a clamped entry is only an estimate.
	return s.checkSegment(ctx, e, s.hasSize)
}

// A logCheck reports whether a .log object fits its Meta.
type logCheck func(ctx context.Context, key string, meta *segment.Meta) (bool, error)

// checkSegment returns the first object of a segment that is not intact.
func (s *Service) checkSegment(ctx context.Context, e chain.Entry, fits logCheck) (bad []string, _ error) {
	meta, err := s.readMeta(ctx, e)
	if isLost(err) {
		return []string{e.Key + segment.MetaSuffix}, nil
	}
	if err != nil {
		return nil, err
	}
	stored, err := fits(ctx, e.Key+segment.LogSuffix, meta)
	if err != nil || stored {
		return nil, err
	}
	return []string{e.Key + segment.LogSuffix}, nil
}

// readMeta takes the Meta of another segment for a corrupt one, although its checksum is right.
func (s *Service) readMeta(ctx context.Context, e chain.Entry) (*segment.Meta, error) {
	meta, err := segment.ReadMeta(ctx, s.cfg.Store, e)
	if err != nil {
		return nil, err
	}
	if name, ok := segment.ParseKey(e.Key); ok && name.Start != meta.Start {
		return nil, fmt.Errorf("%s%s: %w: it starts at offset %d",
			e.Key, segment.MetaSuffix, segment.ErrCorrupt, meta.Start)
	}
	return meta, nil
}

// hasSize is the logCheck that does not read the records.
func (s *Service) hasSize(ctx context.Context, key string, meta *segment.Meta) (bool, error) {
	object, err := s.cfg.Store.Stat(ctx, key)
	if isLost(err) {
		return false, nil
	}
	return err == nil && object.Size == meta.Size, err
}

// checkRange checks the objects that hold the offsets from start to end. Unlike survey, it reads their records, and
// its cost does not grow with the chain.
func (s *Service) checkRange(
	ctx context.Context, p *broker.Partition, entries []chain.Entry, start, end model.Offset,
) (damaged []damagedEntry, _ error) {
	for _, e := range entries {
		if e.End <= start || e.Start >= end {
			continue
		}
		found, err := s.checkEntry(ctx, p, e, start, end)
		if err != nil {
			return nil, err
		}
		damaged = append(damaged, found...)
	}
	return damaged, nil
}

func (s *Service) checkEntry(
	ctx context.Context, p *broker.Partition, e chain.Entry, start, end model.Offset,
) ([]damagedEntry, error) {
	if e.Level == 0 {
		bad, err := s.checkSegment(ctx, e, func(ctx context.Context, key string, meta *segment.Meta) (bool, error) {
			return s.hasRecords(ctx, p, key, meta)
		})
		if bad == nil {
			return nil, err
		}
		return []damagedEntry{{Entry: e, objects: bad}}, nil
	}
	listed, err := segment.Resolve(ctx, s.cfg.Store, e)
	if isLost(err) {
		return []damagedEntry{{Entry: e, objects: segment.Objects(e)}}, nil
	}
	if err != nil {
		return nil, err
	}
	return s.checkRange(ctx, p, listed, start, end)
}

// dropped reports whether an entry of the chain old has left the chain now, so that its objects may have been
// deleted on purpose.
func dropped(e chain.Entry, old, now chain.Chain) bool {
	// Only an index object at the start of the chain is ever replaced by what it lists.
	unspilled := e.Level > 0 && e.Start <= now.Start && hasEntry(old, e.Key) && !hasEntry(now, e.Key)
	return now.Generation != old.Generation || e.End <= now.Start || unspilled
}

// noteFaults records the result of a survey of the chain c.
func (t *term) noteMissing(c chain.Chain, damaged []damagedEntry) {
	var missing missingObjects
	for _, f := range damaged {
		if dropped(f.Entry, c, *t.p.Chain()) {
			continue
		}
		for _, object := range f.objects {
			missing.add(t.p, f.Entry, object)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.missing = missing
}
