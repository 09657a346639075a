package tier

import (
	"context"
	"slices"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/segment"
)

// A partition's chain, the list of its remote segments, is a single record that every commit rewrites. With 100,000
// segments that record would have megabytes. So the leader "spills" runs of 16 entries into an index object in the
// store, and keeps one entry that points to the index. Index entries are spilled in the same way, so the record grows
// only with the logarithm of the number of segments. When retention reaches an index, the leader "unspills" it, which
// puts the listed entries back.

// reshape does at most one spill or unspill, and reports whether it has changed the chain.
func (s *Service) reshape(t *term) (changed bool, err error) {
	c := *t.p.Chain()
	if run := nextSpill(c.Entries); run != nil {
		err = s.spill(t, run)
		return err == nil, err
	}
	// Retention removes whole entries. The first entry must be a segment, or many segments could expire only together.
	if len(c.Entries) > 0 && c.Entries[0].Level > 0 {
		err = s.unspill(t, c.Entries[0])
		return err == nil, err
	}
	return false, nil
}

// spill replaces a run of entries by an index object.
func (s *Service) spill(t *term, run []chain.Entry) error {
	index, err := s.putIndex(t.ctx, t, run)
	if err != nil {
		return err
	}
	return s.commit(t.ctx, t.p, t.epoch, func(c chain.Chain) (chain.Chain, error) {
		// An earlier attempt of this commit may have succeeded without a response.
		if hasEntry(c, index[0].Key) {
			return c, errUnchanged
		}
		// Retention may have removed a part of the run while the index was being stored.
		if slices.ContainsFunc(run, func(e chain.Entry) bool { return !hasEntry(c, e.Key) }) {
			return c, errOvertaken
		}
		return c.Replace(index...)
	})
}

// putIndex stores an index object that lists the given entries, and returns a slice with the index's own entry.
func (s *Service) putIndex(ctx context.Context, t *term, listed []chain.Entry) ([]chain.Entry, error) {
	index := chain.Summarize(s.newKey(t, *t.p.Chain(), listed[0].Start), listed)
	err := objstore.PutBytes(ctx, s.cfg.Store, index.Key+segment.IndexSuffix, segment.EncodeIndex(listed))
	return []chain.Entry{index}, err
}

// unspill replaces an index entry by the entries that it lists, and applies retention to them.
func (s *Service) unspill(t *term, index chain.Entry) error {
	listed, err := segment.ReadIndex(t.ctx, s.cfg.Store, index)
	if err != nil {
		return err
	}
	err = s.commit(t.ctx, t.p, t.epoch, func(c chain.Chain) (chain.Chain, error) {
		if !hasEntry(c, index.Key) {
			return c, errUnchanged
		}
		return c.Unspill(index, listed, s.nowMs())
	})
	if err != nil || !t.p.Tiered() {
		return err
	}
	return s.expire(t)
}
