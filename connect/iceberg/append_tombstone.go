package iceberg

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
)

// Appends never delete a row. If a sink appends the rows of a captured table and ignores its tombstones, the Iceberg
// table keeps deleted rows, and nothing shows it. But the table may also be meant as a history, so the sink rejects a
// tombstone until the user has chosen between upserts and ignoring it.

const (
	tombstonesProperty = "behavior.on.null.values"
	ignoreSetting      = "ignore"
)

func tombstoneProperty() connect.Property {
	return connect.Property{
		Name:    tombstonesProperty,
		Default: failSetting,
		Values:  []string{failSetting, ignoreSetting},
		Doc:     "Without upserts, whether to reject or ignore a tombstone whose delete no row shows.",
	}
}

func earlierTombstones() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: tombstonesProperty,
		Value:    ignoreSetting,
		Applies:  func(cfg connect.Config) bool { return !isUpsert(cfg) },
		Risk:     "its tables keep the rows that tombstones delete",
	}
}

// checkTombstone returns an error if appending would hide the delete of a tombstone.
func (s *sink) checkTombstone(ctx context.Context, r *connect.SinkRecord) error {
	if r.Value != nil || r.Key == nil || s.env.Config.String(tombstonesProperty) == ignoreSetting {
		return nil
	}
	tables, err := s.destinationsOf(ctx, r.Origin.Topic)
	if err != nil {
		return fmt.Errorf("cannot check a tombstone, which %s=%s would ignore: %w",
			tombstonesProperty, ignoreSetting, err)
	}
	for _, t := range tables {
		isNew := r.Origin.Offset >= s.storedOffset(t, r.Origin.TopicPartition)
		if isNew && t.meta != nil && !showsDeletes(t.layout.schema) {
			return rejection{tables: []*table{t}, error: badRecord(fmt.Errorf(
				"the record is a tombstone, but table %s only gets appends, and would keep the deleted row; set "+
					"%s=true to apply deletes, or %s=%s to keep every row",
				t.settings.name, upsertProperty, tombstonesProperty, ignoreSetting))}
		}
	}
	return nil
}

// showsDeletes reports whether a table has a column for the operation of each change event. Such a table has a row for
// the delete event that precedes a tombstone.
func showsDeletes(schema *iceberg.Schema) bool {
	has := func(name string) bool {
		return slices.ContainsFunc(schema.Fields, func(f iceberg.Field) bool { return f.Name == name })
	}
	return has("op") && (has("before") || has("after")) || has(rowchange.DeletedField) || has("_cdc")
}
