package runner

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// catalogWait is how long a fetch waits for a change of the catalog.
const catalogWait = 3 * time.Second

// A revision is the catalog up to an offset.
type revision struct {
	entries []catalog.Entry
	removed map[string]bool // as in catalog.Catalog.Removed
	next    int64
	// incomplete means that the topic has lost records, and that no operator has accepted that.
	incomplete bool
}

func revisionOf(c *catalog.Catalog, incomplete bool) revision {
	return revision{entries: c.Entries(), removed: c.Removed(), next: c.Next, incomplete: incomplete}
}

// A catalogWatch passes each revision of the catalog to its runner. The queries keep running while it cannot.
type catalogWatch struct {
	runner  *Runner
	running *sync.WaitGroup // has the queries

	last   revision
	lost   *statetopic.LostError // set from a loss until the topic has been read again
	outage statetopic.Outage
	logged string
}

func (w *catalogWatch) run(ctx context.Context) {
	for round := range retry.Every(pollInterval).Loop(ctx) {
		err := w.follow(ctx)
		if lost, isLost := errors.AsType[*statetopic.LostError](err); isLost {
			w.lost = lost
			w.runner.witness.set(nil) // so that it does not outlive the deletion of both topics
		}
		if errors.Is(err, statetopic.ErrMissing) {
			err = nil // no statement has needed a catalog yet
			if w.lost != nil {
				err = w.lost
			}
		}
		w.report(ctx, err)
		if err != nil {
			round.SetPause(pollInterval + minBackoff)
		}
	}
}

// report sets why the catalog cannot be read, or nil.
func (w *catalogWatch) report(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	r := w.runner
	w.outage.Note(err)
	if w.outage.Err() != nil && err.Error() != w.logged {
		w.logged = err.Error()
		r.cfg.Log.Error("cannot read the catalog of SQL queries; retrying", "topic", catalog.Topic, "error", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.readErr = err
}

// check returns statetopic.ErrMissing until there is a catalog. Its retention is no reason to stop the queries.
func (w *catalogWatch) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := statetopic.Check(ctx, w.runner.client, catalog.Spec(nil))
	if errors.As(err, new(*statetopic.InvalidError)) {
		w.runner.cfg.Log.Error("the catalog of SQL queries can lose entries", "error", err)
		return nil
	}
	return err
}

// follow reads the catalog from its start, until it loses records or ctx ends.
func (w *catalogWatch) follow(ctx context.Context) error {
	if err := w.check(ctx); err != nil {
		return err
	}
	c, err := followCatalog(w.runner.cfg)
	if err != nil {
		return err
	}
	defer c.follower.Close()
	stopWitness := func() {}
	defer func() { stopWitness() }()
	for loaded := false; ; {
		err := c.follower.Stalled()
		if !loaded {
			err = w.load(ctx, c)
			loaded = err == nil
			w.last.next = -1
			if loaded {
				stopWitness = c.follower.KeepWitness(&w.runner.witness)
			}
		}
		if stopped := c.follower.Err(); stopped != nil {
			return stopped
		}
		if now := c.current(); loaded && (now.next != w.last.next || now.incomplete != w.last.incomplete) {
			w.last = now
			w.runner.apply(ctx, now, w.running)
		}
		w.report(ctx, err)
		select {
		case <-c.changed:
		case <-c.follower.Done():
		case <-time.After(catalogWait):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// load waits until the catalog has been read. After a loss, it makes sure that all other readers learn of that too.
func (w *catalogWatch) load(ctx context.Context, c *followedCatalog) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := c.follower.Verify(ctx); err != nil || w.lost == nil {
		return err
	}
	found := c.current()
	isMissing := func(known catalog.Entry) bool {
		hasKey := func(e catalog.Entry) bool { return e.Key() == known.Key() }
		return !found.removed[known.Key()] && !slices.ContainsFunc(found.entries, hasKey)
	}
	if slices.ContainsFunc(w.last.entries, isMissing) { // none is if the topic has been undeleted
		if err := statetopic.MarkLoss(ctx, w.runner.connect, w.lost); err != nil {
			return err
		}
	}
	w.lost = nil
	return c.follower.Verify(ctx)
}

// A followedCatalog is a catalog that a follower keeps up to date.
type followedCatalog struct {
	follower *statetopic.Follower
	changed  wakeup.Signal

	mu      sync.Mutex
	catalog catalog.Catalog
}

func followCatalog(cfg Config) (_ *followedCatalog, err error) {
	c := &followedCatalog{changed: wakeup.New()}
	apply := func(records []*kgo.Record) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, r := range records {
			if err := c.catalog.Apply(r); err != nil {
				cfg.Log.Warn("skipping a record of the catalog", "error", err)
			}
		}
		c.changed.Raise()
	}
	c.follower, err = statetopic.Follow(statetopic.Config{
		Topic:   catalog.Topic,
		Options: slices.Concat(cfg.Client, []kgo.Opt{kgo.MetadataMinAge(pollInterval)}),
		Apply:   apply,
		MaxWait: catalogWait,
		Log:     cfg.Log,
	})
	return c, err
}

func (c *followedCatalog) current() revision {
	c.mu.Lock()
	defer c.mu.Unlock()
	return revisionOf(&c.catalog, c.follower.Gap() != nil)
}
