package iceberg

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// If retention deletes records before the sink has read them, the table lacks rows for good. A log line or a warning in
// memory would be gone after the next restart, and the table would look healthy. So the sink records such a loss in the
// table itself, as the property ottla.incomplete.KIND.CONNECTOR, and every later task shows the property as a warning.

// The kinds of losses, which are the reasons for which a table may differ from its topics. A table stores only the
// first loss of each kind.
const (
	lossDeleted     = "deleted"     // retention or compaction has removed unread records
	lossDropped     = "dropped"     // the table replaces a table that had earlier records
	lossRecreated   = "recreated"   // the table has the rows of a deleted topic, whose name a new topic has
	lossOffsets     = "offsets"     // reading started after records that the table lacks
	lossSkipped     = "skipped"     // errors.tolerance or the user has skipped a record
	lossAhead       = "ahead"       // the topic has lost records that the table has
	lossOrder       = "order"       // a late change could not be compared with deleted records
	lossOldValues   = "old-values"  // the old rows' value in an added column is unknown
	lossUnfilled    = "unfilled"    // rows still have null in an added NOT NULL column
	lossEmpty       = "empty"       // a schemaless [] or {} had no column
	lossOverwritten = "overwritten" // one source table has replaced the row of another
	lossRekeyed     = "rekeyed"     // all rows were deleted for a new primary key
	lossWidened     = "widened"     // values were lost when a double replaced a long column
)

// writerName returns the suffix of the connector's table properties: CONNECTOR, or CONNECTOR/BRANCH outside the main
// branch.
// Several connectors can write to one table, and each needs properties of its own.
func (t *table) writerName() string { return strings.TrimPrefix(t.offsetsProperty, offsetsPrefix) }

// failOrMark handles a loss that needs the user's decision. It returns an error that fails the task, unless the
// configuration accepts lost records; then it marks the table as incomplete.
func (t *table) failOrMark(kind, cause string) error {
	if t.env.Config.String(lostRecordsProperty) == failSetting {
		return fmt.Errorf("table %s %s: %s; to load it again, stop the connector, drop the table and reset the "+
			"offsets, or to accept that, set %s=continue",
			t.settings.name, iceberg.IncompletePhrase, cause, lostRecordsProperty)
	}
	t.markIncomplete(kind, cause)
	return nil
}

// markIncomplete notes a loss in memory, unless the table has a loss of that kind. storeLosses writes it to the table.
func (t *table) markIncomplete(kind, cause string) {
	property := iceberg.IncompleteProperty(kind, t.writerName())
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

// storeLosses sets the table properties for the noted losses. It must succeed before the offsets of the table or of the
// group pass the lost records, because no task could detect the loss afterwards. If the table does not exist yet, the
// losses stay in memory until it is created.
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
	// First note the losses for records that were skipped while their tables were not open.
	if err := s.markPendingSkips(ctx); err != nil {
		return err
	}
	for name, t := range s.tables {
		if err := t.storeLosses(ctx); err != nil {
			return fmt.Errorf("cannot mark table %s as incomplete: %w", name, err)
		}
	}
	return nil
}
