package tier

import (
	"context"
	"errors"
	"slices"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/segment"
)

// reupload stores the local records of a faulty entry again. The caller holds the keeper's lock.
//
// If it can, it writes the same bytes under the same key. That needs no commit, so a follower can do it, and it also
// repairs the restore points that name the key. Otherwise a leader gives the records new keys.
func (s *Service) reupload(ctx context.Context, p *broker.Partition, f damagedEntry) error {
	if f.End <= p.Log().StartOffset() {
		return errNotLocal
	}
	err := s.rewrite(ctx, p, f.Entry)
	needsNewKey := errors.Is(err, errNotLocal) || objstore.Forbidden(err)
	if t := s.claimedTerm(p); needsNewKey && t != nil {
		err = s.replace(ctx, t, f.Entry)
	}
	if err == nil {
		s.cfg.Log.Warn("uploaded records again, because their object was missing or corrupt; "+
			"check what else deletes from the store", "partition", p.Name().String(), "object", f.objects[0])
	}
	return err
}

// rewrite restores the objects of a segment, or returns errNotLocal unless it would write the same batches.
func (s *Service) rewrite(ctx context.Context, p *broker.Partition, e chain.Entry) error {
	if e.Level > 0 {
		return errNotLocal
	}
	stored, err := s.readMeta(ctx, e)
	if err != nil && !isLost(err) {
		return err
	}
	if stored != nil { // the object may have more than the chain uses
		e.Start = stored.Start
		e.End = stored.End
	}
	x, err := openExcerpt(ctx, p, e.Start, e.End)
	if err != nil {
		return err
	}
	defer x.close()
	if !sameBatches(&x.meta, stored, e) {
		return errNotLocal
	}
	hasLog, err := s.hasRecords(ctx, p, e.Key+segment.LogSuffix, &x.meta)
	if err == nil && !hasLog {
		err = s.putLog(ctx, e.Key, x)
	}
	if err != nil || stored != nil {
		return err
	}
	return objstore.PutBytes(ctx, s.cfg.Store, e.Key+segment.MetaSuffix, x.meta.Encode())
}

// sameBatches reports whether local describes the .log object of an entry. stored is its Meta, or nil if that is lost.
func sameBatches(local, stored *segment.Meta, e chain.Entry) bool {
	if stored != nil {
		return slices.Equal(local.Blocks, stored.Blocks)
	}
	// The key and MaxTime describe the whole object, even in an entry that was clamped.
	name, _ := segment.ParseKey(e.Key)
	return local.Size > 0 && local.Size == e.Bytes && local.Start == name.Start && local.MaxTime == e.MaxTime
}

func (s *Service) putLog(ctx context.Context, key string, x *excerpt) error {
	if err := s.work.quota.take(ctx, x.meta.Size); err != nil {
		return err
	}
	if err := s.cfg.Store.Put(ctx, key+segment.LogSuffix, x.meta.Checked(x), x.meta.Size); err != nil {
		return err
	}
	s.counters.segments.Inc()
	s.counters.bytes.Add(float64(x.meta.Size))
	return nil
}

// replace uploads what the leader has of an entry under new keys, and commits them in its place. For the offsets
// below the local start, the entry stays. The sweep deletes what is no longer used.
func (s *Service) replace(ctx context.Context, t *term, e chain.Entry) error {
	base := *t.p.Chain()
	start := max(e.Start, t.p.Log().StartOffset())
	top, found := chain.Find(base.Entries, e.End-1)
	if !found || start >= e.End {
		return errOvertaken
	}
	with, err := s.uploadRange(ctx, t, start, e.End)
	if err == nil && len(with) > fanOut {
		with, err = s.putIndex(ctx, t, with)
	}
	if err != nil {
		return err
	}
	if start > e.Start {
		with = slices.Insert(with, 0, e.Clamp(e.Start, start))
	}
	if with, err = s.substitute(ctx, t, top, e, with); err != nil {
		return err
	}
	return s.commit(ctx, t.p, t.epoch, func(c chain.Chain) (chain.Chain, error) {
		if hasEntry(c, with[len(with)-1].Key) {
			return c, errUnchanged
		}
		at := slices.IndexFunc(c.Entries, func(other chain.Entry) bool { return other.Key == top.Key })
		if at < 0 {
			return c, errOvertaken
		}
		c.Entries = slices.Concat(c.Entries[:at], with, c.Entries[at+1:])
		c = c.Advance(c.Start, s.nowMs()) // the first of the new entries may be below the start
		return c, c.Check()
	})
}

// uploadRange uploads the offsets from start to end, with one entry for each local segment.
func (s *Service) uploadRange(ctx context.Context, t *term, start, end model.Offset) (entries []chain.Entry, _ error) {
	for _, local := range pendingSegments(t.p.Log().Segments(), start) {
		if local.Base >= end {
			break
		}
		e, err := s.uploadExcerpt(ctx, t, start, min(local.End, end))
		if err != nil {
			return nil, err
		}
		if e.Key != "" {
			entries = append(entries, e.Clamp(start, end))
			start = e.End
		}
	}
	if start < end {
		return nil, errNotLocal
	}
	return entries, nil
}

// uploadExcerpt returns no entry if an earlier compaction has removed all records of the range.
func (s *Service) uploadExcerpt(ctx context.Context, t *term, start, end model.Offset) (chain.Entry, error) {
	x, err := openExcerpt(ctx, t.p, start, end)
	if err != nil {
		return chain.Entry{}, err
	}
	defer x.close()
	if x.meta.Size == 0 {
		return chain.Entry{}, nil
	}
	key := s.newKey(t, *t.p.Chain(), x.meta.Start)
	if err := s.putLog(ctx, key, x); err != nil {
		return chain.Entry{}, err
	}
	err = objstore.PutBytes(ctx, s.cfg.Store, key+segment.MetaSuffix, x.meta.Encode())
	return entryOf(key, &x.meta, start, s.nowMs()), err
}

// substitute returns what replaces the entry top, if old is replaced in or below it. It copies the index objects
// on the path between them.
func (s *Service) substitute(
	ctx context.Context, t *term, top, old chain.Entry, with []chain.Entry,
) ([]chain.Entry, error) {
	if top.Key == old.Key && top.Start == old.Start && top.End == old.End {
		return with, nil
	}
	if top.Level <= old.Level {
		return nil, errOvertaken
	}
	listed, err := segment.Resolve(ctx, s.cfg.Store, top)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(listed, func(e chain.Entry) bool { return e.End >= old.End })
	if with, err = s.substitute(ctx, t, listed[at], old, with); err != nil {
		return nil, err
	}
	return s.putIndex(ctx, t, slices.Replace(listed, at, at+1, with...))
}
