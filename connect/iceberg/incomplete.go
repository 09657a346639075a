package iceberg

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// The kinds of reasons for which a table may differ from its topics. The table stores the first of each kind,
// so that it outlasts the task. docs/formats/iceberg-offsets.md lists them.
const (
	lossDeleted     = "deleted"
	lossDropped     = "dropped"
	lossOffsets     = "offsets"
	lossSkipped     = "skipped"
	lossAhead       = "ahead"
	lossOrder       = "order"
	lossOldValues   = "old-values"
	lossUnfilled    = "unfilled"
	lossEmpty       = "empty"
	lossOverwritten = "overwritten"
	lossRekeyed     = "rekeyed"
	lossWidened     = "widened"
)

// writer returns the connector and its branch, as the names of table properties have them.
func (t *table) writer() string { return strings.TrimPrefix(t.offsetsProperty, offsetsPrefix) }

// lose is markIncomplete for a loss that fails the task unless the configuration accepts it.
func (t *table) failOrMark(kind, cause string) error {
	if t.env.Config.String(lostRecordsProperty) == failSetting {
		return fmt.Errorf("table %s %s: %s; to load it again, stop the connector, drop the table and reset the "+
			"offsets, or to accept that, set %s=continue",
			t.settings.name, iceberg.IncompletePhrase, cause, lostRecordsProperty)
	}
	t.markIncomplete(kind, cause)
	return nil
}

// markIncomplete notes a loss for storeLosses.
func (t *table) markIncomplete(kind, cause string) {
	property := iceberg.IncompleteProperty(kind, t.writer())
	if t.losses[property] != "" || t.meta != nil && t.meta.Metadata.Properties[property] != "" {
		return
	}
	t.losses[property] = cause
	t.env.Log.Warn("a table "+iceberg.IncompletePhrase, "table", t.settings.name.String(), "cause", cause)
}

func (t *table) markSkipped(record connect.Origin) {
	t.markIncomplete(lossSkipped, fmt.Sprintf(
		"`ottla connect skip` or errors.tolerance has skipped %s, and perhaps later records", record))
}

// storeLosses must succeed before the offsets of the table or of the group pass a loss, because nothing shows
// it afterwards. A table that does not exist keeps its losses until it does.
func (t *table) storeLosses(ctx context.Context) error {
	if len(t.losses) == 0 || t.meta == nil {
		return nil
	}
	defer t.report()
	return t.retry(ctx, func() error {
		if err := t.loadOnce(ctx); err != nil {
			return err
		}
		if err := t.setProperties(ctx, maps.Clone(t.losses)); err != nil {
			return err
		}
		clear(t.losses)
		return nil
	})
}

func (s *sink) storeLosses(ctx context.Context) error {
	if err := s.markUnopened(ctx); err != nil {
		return err
	}
	for name, t := range s.tables {
		if err := t.storeLosses(ctx); err != nil {
			return fmt.Errorf("cannot mark table %s as incomplete: %w", name, err)
		}
	}
	return nil
}
