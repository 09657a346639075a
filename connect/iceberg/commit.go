package iceberg

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/iceberg"
)

// A commit is the state of the attempts to commit one buffer.
type commit struct {
	*table
	snapshotID int64 // of the last attempt, whose outcome may be unknown
	committed  bool
}

// An attemptError is the failure of a commit that can be tried again with the same buffer.
type attemptError struct{ error }

func (e attemptError) Unwrap() error { return e.error }

// commit writes the buffered records that the table lacks. After an error they are still buffered.
func (t *table) commit(ctx context.Context) error {
	if err := t.retype(ctx); err != nil {
		return err
	}
	if err := t.storeLosses(ctx); err != nil {
		return err
	}
	c := commit{table: t}
	t.liveChanged = true
	if err := t.retry(ctx, func() error { return c.attempt(ctx) }); err != nil && !c.committed {
		return attemptError{err}
	} else if err != nil {
		return err
	}
	if err := t.mode.finish(ctx, c.committed); err != nil {
		return err
	}
	t.resetSources()
	return t.convertLateFiles(ctx)
}

// attempt starts from the table as it is now, so it is safe whatever became of earlier attempts. One
// that is still under way asserts the same head or an older one, so at most one of them succeeds.
func (c *commit) attempt(ctx context.Context) error {
	if err := c.loadOnce(ctx); err != nil {
		return err
	}
	if c.meta == nil {
		return nil // tombstones do not create a table
	}
	if c.snapshotID != 0 && c.meta.Metadata.SnapshotByID(c.snapshotID) != nil {
		c.committed = true
		return nil
	}
	if !slices.ContainsFunc(c.sources, (*source).hasLiveRecords) {
		return nil
	}
	change, err := c.mode.prepare(ctx, c.live, !c.liveChanged)
	if err != nil {
		return err
	}
	c.liveChanged = false
	if len(change.Add) == 0 && len(change.Remove) == 0 && change.Operation == "" {
		return nil
	}
	stored, err := json.Marshal(c.nextOffsets())
	if err != nil {
		return err
	}
	c.snapshotID = iceberg.NewSnapshotID()
	change.SnapshotID = c.snapshotID
	change.Branch = c.settings.branch
	change.Properties = with(change.Properties, c.offsetsProperty, string(stored))
	change.Summary = with(change.Summary, c.offsetsProperty, string(stored))
	var next *iceberg.Table
	err = c.unlocked(func() (err error) {
		next, err = iceberg.Commit(ctx, c.catalog, c.meta, change)
		return err
	})
	if err != nil {
		return err
	}
	c.committed = true
	return c.adopt(next)
}

// with returns a copy of a map, which may be nil, with one more entry.
func with(m map[string]string, key, value string) map[string]string {
	extended := map[string]string{}
	maps.Copy(extended, m)
	extended[key] = value
	return extended
}

// nextOffsets returns the stored offsets, advanced past the live records.
func (t *table) nextOffsets() offsets {
	next := offsets{
		Sequence:   t.meta.Metadata.LastSequenceNumber + 1,
		TimeMs:     time.Now().UnixMilli(),
		Task:       t.env.Task,
		Partitions: map[string]partitionOffset{},
	}
	maps.Copy(next.Partitions, t.offsets.Partitions)
	for _, src := range t.sources {
		if !src.hasLiveRecords() {
			continue
		}
		advanced := src.seen
		advanced.From = src.first
		if before, found := next.Partitions[src.key]; found {
			advanced.From = before.From
		}
		next.Partitions[src.key] = advanced
	}
	return next
}
