package iceberg

import (
	"context"
	"errors"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/maintain"
)

const (
	// A table without commits is loaded and maintained once per commit interval, within these bounds.
	minIdleInterval = 5 * time.Second
	maxIdleInterval = time.Minute
)

// newMaintainer returns nil if maintenance is off.
func newMaintainer(env connect.Env, catalog iceberg.Catalog, branch string) *maintain.Maintainer {
	if !env.Config.Bool(maintenanceProperty) {
		return nil
	}
	return maintain.New(maintain.Options{
		Catalog:         catalog,
		Branch:          branch,
		WriteProperties: env.Config.WithPrefix(writePropsPrefix),
		Log:             env.Log,
	})
}

// tick notices what other writers have done to a table without commits, and maintains it.
func (t *table) tick(ctx context.Context, commitInterval time.Duration) error {
	if t.meta == nil || time.Since(t.maintainedAt) < min(max(commitInterval, minIdleInterval), maxIdleInterval) {
		return nil
	}
	t.maintainedAt = time.Now()
	err := t.loadOnce(ctx)
	if errors.Is(err, iceberg.ErrUnavailable) {
		t.warn(warnRetry, iceberg.WarnUnreachable+err.Error())
		return nil
	} else if err != nil {
		return err
	}
	delete(t.warnings, warnRetry)
	// Only the task that committed last continues, so that tasks do not rewrite the same files.
	if t.offsets.Sequence > 0 && t.offsets.Task == t.env.Task {
		t.maintain(ctx)
	} else {
		t.runMaintenance(ctx, t.maintainer.CleanUp)
	}
	return nil
}

// maintain runs the maintenance that is due. Its failure does not stop the delivery of records.
func (t *table) maintain(ctx context.Context) { t.runMaintenance(ctx, t.maintainer.Step) }

func (t *table) runMaintenance(
	ctx context.Context, step func(context.Context, *iceberg.Table) (*iceberg.Table, error),
) {
	if t.meta == nil || t.maintainer == nil {
		return
	}
	next, _ := step(ctx, t.meta)
	err := t.maintainer.Err() // includes earlier failures that wait for another attempt
	t.maintainedAt = time.Now()
	if next != t.meta {
		err = errors.Join(err, t.adopt(next))
	}
	if err != nil {
		t.warn(warnMaintenance, iceberg.WarnMaintenance+err.Error())
		return
	}
	delete(t.warnings, warnMaintenance)
}
