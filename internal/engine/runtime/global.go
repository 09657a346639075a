package runtime

import (
	"context"
	"errors"
	"time"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// A global store, like a GlobalKTable, holds all partitions of a topic on every instance, so that any task can look up
// any key. One goroutine fills these stores, outside the consumer group and its transactions. The workers start only
// after the first load: otherwise an order would be joined with a half-loaded table of products, and miss its product.

// runGlobals keeps the global stores up to date until ctx ends. It closes loaded once the stores have reached the last
// stable offsets that their topics had at the start.
func (s *session) runGlobals(ctx context.Context, loaded chan<- struct{}) error {
	c, err := s.dial(ctx)
	if err != nil {
		return err
	}
	l := newLoop(c)
	defer l.close()
	// This goroutine fetches too, so it takes a worker's share of the memory.
	s.storage.workers.Add(1)
	defer s.storage.workers.Add(-1)
	f := newFetcher(l, s.storage, nil)
	defer func() {
		for _, fd := range f.feeds {
			fd.release()
		}
	}()
	restorers, err := s.restoreGlobals(ctx, f)
	for logged := time.Now(); err == nil && ctx.Err() == nil; {
		f.poll()
		wait := time.Second
		done := int64(0)
		left := int64(0)
		for _, rs := range restorers {
			progress, err := rs.step(s.codecs)
			// Retention has deleted unread records, or the topic was truncated. The store may have to be rebuilt, but
			// tasks are reading it, so restart the whole session.
			if errors.As(err, new(abortError)) {
				s.report(err)
				return errReplan
			} else if err = errors.Join(err, rs.store.touch(time.Now())); err != nil {
				return err
			}
			if progress {
				wait = 0
			}
			d, n := rs.progress()
			done = done + d
			left = left + n
		}
		if loaded != nil && left == 0 {
			s.publishGlobals(restorers)
			close(loaded)
			loaded = nil
		} else if loaded != nil && time.Since(logged) > progressInterval {
			s.log.Info("loading global stores", "offsets_read", done, "offsets_left", left)
			logged = time.Now()
		}
		err = l.collect(wait, ctx.Done())
	}
	return err
}

// restoreGlobals opens the global stores, and returns a restorer for each, which continues from the store's checkpoint.
func (s *session) restoreGlobals(ctx context.Context, f *fetcher) (restorers []*restorer, err error) {
	for i, topic := range s.plan.Globals {
		global := &s.plan.Topology.Globals[i]
		id := storeID{s.cfg.ID, global.Store, globalPartition}
		ranges, err := s.locateStore(ctx, f.loop.conn, id, topic)
		if err != nil {
			return nil, err
		}
		store, err := s.openStore(id, topic, ranges)
		if err != nil {
			return nil, err
		}
		loader, err := task.NewGlobalLoader(global, &store.entries)
		store.release()
		if err != nil {
			return nil, err
		}
		rs := s.newRestorer(f, store, topic, ranges)
		rs.flush = loader.Flush
		var logged time.Time
		rs.apply = func(r *topology.Record) error {
			kept, err := loader.Load(store, rs.partition, r)
			if !kept && err == nil {
				s.dropGlobal(global.Topic, r.Offset, &logged)
			}
			return err
		}
		restorers = append(restorers, rs)
	}
	return restorers, nil
}

// publishGlobals makes the loaded stores available to tasks and to App.Read.
func (s *session) publishGlobals(restorers []*restorer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, rs := range restorers {
		s.globals = append(s.globals, rs.store.number)
	}
}
