package tier

import (
	"slices"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/segment"
)

// reshape keeps a chain's record small and its first entry a segment, so that retention works segment by
// segment. It reports whether it has changed the chain.
func (s *Service) reshape(t *term) (changed bool, err error) {
	c := *t.p.Chain()
	if run := nextSpill(c.Entries); run != nil {
		err = s.spill(t, c, run)
		return err == nil, err
	}
	if len(c.Entries) > 0 && c.Entries[0].Level > 0 {
		err = s.unspill(t, c.Entries[0])
		return err == nil, err
	}
	return false, nil
}

// spill replaces a run of entries by an index object.
func (s *Service) spill(t *term, c chain.Chain, run []chain.Entry) error {
	index := chain.Summarize(s.newKey(t, c, run[0].Start), run)
	if err := objstore.PutBytes(
		t.ctx, s.cfg.Store, index.Key+segment.IndexSuffix, segment.EncodeIndex(run),
	); err != nil {
		return err
	}
	return s.commit(t.ctx, t.p, t.epoch, func(c chain.Chain) (chain.Chain, error) {
		if hasEntry(c, index.Key) {
			return c, errUnchanged
		}
		if slices.ContainsFunc(run, func(e chain.Entry) bool { return !hasEntry(c, e.Key) }) {
			return c, errOvertaken
		}
		return c.Replace(index)
	})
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
