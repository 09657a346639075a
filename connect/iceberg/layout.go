package iceberg

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/iceberg/maintain"
)

// table.encode turns a record's value into a row, and changes the table if the record needs that. The first record
// {"id":1} creates the table, and a later {"id":2,"note":"x"} adds a column, if the configuration allows these changes.
// The record is always encoded with the planned schema before the catalog is changed, so that an invalid record leaves
// no table or column behind. Package rows has the rules for types and values.

// A layout encodes and partitions rows for one schema and partition spec of a table.
type layout struct {
	schema      *iceberg.Schema
	specID      int
	nameMapping string
	rules       rows.Rules
	root        *rows.Column
	partitioner *iceberg.Partitioner
	accessors   map[int]*datafile.Accessor // of the partitions' source columns, by field ID
	checks      []partitionCheck
	// settled caches the record schemas for which the table needs no evolution.
	settled     cache.Cache[*connect.Schema, bool]
	lastSettled *connect.Schema
	// failedWidenings caches why long columns could not be replaced by doubles. The key lists their field IDs.
	failedWidenings map[string]error
}

func newLayout(
	schema iceberg.Schema, spec iceberg.PartitionSpec, nameMapping string, rules rows.Rules,
) (*layout, error) {
	var err error
	if rules.Aliases, err = rows.ParseAliases(nameMapping); err != nil {
		return nil, err
	}
	l := &layout{
		schema:          &schema,
		specID:          spec.ID,
		nameMapping:     nameMapping,
		rules:           rules,
		root:            rows.NewRoot(&schema, rules),
		accessors:       map[int]*datafile.Accessor{},
		failedWidenings: map[string]error{},
	}
	if l.partitioner, err = spec.Bind(schema); err != nil {
		return nil, err
	}
	for _, f := range spec.Fields {
		// A void transform may name a column that has been dropped.
		source, exists := schema.FieldByID(f.SourceID)
		if !exists {
			continue
		}
		if l.accessors[f.SourceID], err = datafile.NewAccessor(l.schema, f.SourceID); err != nil {
			return nil, err
		}
		if fits := partitionRange(f.Transform, source.Type); fits != nil {
			check := partitionCheck{field: f, source: source, accessor: l.accessors[f.SourceID], fits: fits}
			l.checks = append(l.checks, check)
		}
	}
	return l, nil
}

func (l *layout) isFor(m *iceberg.Metadata) bool {
	return l.schema.ID == m.CurrentSchemaID && l.specID == m.DefaultSpecID &&
		l.nameMapping == m.Properties[iceberg.PropertyNameMapping]
}

func (l *layout) partitionOf(row datafile.Row) iceberg.Partition {
	return l.partitioner.Partition(func(fieldID int) any {
		if accessor := l.accessors[fieldID]; accessor != nil {
			return accessor.Value(row)
		}
		return nil
	})
}

// isSettled reports whether a record schema is known to need no change of the table.
func (l *layout) isSettled(schema *connect.Schema) bool {
	if schema != l.lastSettled && !l.settled.Entries[schema] {
		return false
	}
	l.lastSettled = schema
	return true
}

// encode returns a record's value as a row of t.layout, which is valid until the next call. It first
// creates the table or evolves its schema, if that is necessary and allowed.
func (t *table) encode(ctx context.Context, schema *connect.Schema, value any) (datafile.Row, error) {
	if t.meta == nil {
		if err := t.create(ctx, schema, value); err != nil {
			return nil, err
		}
	}
	// A new record schema is compared with the table even if this value would fit, so that a field gets its column
	// while it is still null. A schemaless record changes the table only after it has failed to encode.
	if t.rules.Evolve && schema != nil && !t.layout.isSettled(schema) {
		if err := t.evolve(ctx, schema, value); err != nil {
			return nil, err
		}
	}
	row, err := t.encodeWith(t.layout.root, schema, value)
	if err == nil {
		return row, t.layout.checkPartition(row)
	}
	// The record does not fit the cached schema, but another task or the user may have altered the table for it.
	if err := t.refresh(ctx); err != nil {
		return nil, err
	}
	if t.rules.Evolve {
		if err := t.evolve(ctx, schema, value); err != nil {
			return nil, err
		}
	}
	if row, err = t.encodeWith(t.layout.root, schema, value); err != nil {
		return nil, err
	}
	return row, t.layout.checkPartition(row)
}

// encodeAs encodes only the fields of a value that are in a projection of the table's schema, such as its ID columns.
// The row is valid until the next call of encodeAs or encode.
func (t *table) encodeAs(projection *iceberg.Schema, schema *connect.Schema, value any) (datafile.Row, error) {
	if t.projection != projection {
		rules := t.rules
		rules.IgnoreUnknown = true
		t.projection = projection
		t.projected = rows.NewRoot(projection, rules)
	}
	return t.encodeWith(t.projected, schema, value)
}

func (t *table) encodeWith(root *rows.Column, schema *connect.Schema, value any) (datafile.Row, error) {
	row, err := root.AppendRow(t.row[:0], schema, value)
	if err != nil {
		return nil, badRecord(err)
	}
	t.row = row
	return row, nil
}

// create creates the table for a record, unless another task has.
func (t *table) create(ctx context.Context, schema *connect.Schema, value any) error {
	if err := t.refresh(ctx); err != nil || t.meta != nil {
		return err
	}
	if !t.autoCreate {
		return badRecord(missingTable(t.settings.name))
	}
	req, err := t.createRequest(schema, value)
	if err != nil {
		return fmt.Errorf("cannot create the table from this record: %w", err)
	}
	return t.createAs(ctx, req)
}

// createAs creates the table and its namespace, or loads the table if it exists by now.
func (t *table) createAs(ctx context.Context, req iceberg.CreateRequest) error {
	namespace := t.settings.name.Namespace
	return t.retry(ctx, func() error {
		created, err := t.catalog.CreateTable(ctx, namespace, req)
		// The namespace is created only on demand, because the connector may be allowed to create tables in an existing
		// namespace, but not to create namespaces.
		if errors.Is(err, iceberg.ErrNoSuchNamespace) {
			if err := t.catalog.CreateNamespace(ctx, namespace); err != nil {
				return fmt.Errorf("cannot create the table's namespace: %w", err)
			}
			created, err = t.catalog.CreateTable(ctx, namespace, req)
		}
		if errors.Is(err, iceberg.ErrNoLocation) {
			return fmt.Errorf("cannot create the table: %w; set %s", err, locationProperty)
		}
		if errors.Is(err, iceberg.ErrAlreadyExists) {
			created, err = t.catalog.LoadTable(ctx, t.settings.name)
		} else if err == nil {
			t.env.Log.Info("created a table", "table", t.settings.name.String())
		}
		if err != nil {
			return t.classifyNameError(fmt.Errorf("cannot create the table: %w", err))
		}
		return t.adopt(created)
	})
}

func (t *table) createRequest(schema *connect.Schema, value any) (iceberg.CreateRequest, error) {
	var identifiers []string
	if t.settings.upsert {
		identifiers = t.settings.idColumns
	}
	tableSchema, err := t.rules.NewSchema(schema, value, identifiers)
	if err != nil {
		return iceberg.CreateRequest{}, badRecord(err)
	}
	// This trial keeps a record with an invalid value from creating the table.
	if _, err := t.encodeWith(rows.NewRoot(&tableSchema, t.rules), schema, value); err != nil {
		return iceberg.CreateRequest{}, err
	}
	req, err := t.requestFor(tableSchema)
	// The record does not fit the configured partitioning. Without a schema, the next record may have the missing
	// column, so only this record is rejected. With a schema, the task fails.
	if err != nil && schema == nil {
		err = badRecord(err)
	}
	return req, err
}

// requestFor returns the request that creates the table. It fails only if the configured partitioning does not fit the
// schema.
func (t *table) requestFor(tableSchema iceberg.Schema) (iceberg.CreateRequest, error) {
	spec, err := iceberg.ParsePartitionBy(tableSchema, t.settings.partitionBy)
	if err != nil {
		return iceberg.CreateRequest{}, fmt.Errorf("%s: %w", partitionBySetting, err)
	}
	properties := maintain.TableDefaults()
	properties["format-version"] = "2"
	maps.Copy(properties, t.env.Config.WithPrefix(createPropsPrefix))
	return iceberg.CreateRequest{
		Name:       t.settings.name.Name,
		Location:   t.newLocation(),
		Schema:     tableSchema,
		Spec:       &spec,
		Properties: properties,
	}, nil
}

// newLocation returns the location for a new table, or "" if the catalog chooses it.
func (t *table) newLocation() string {
	dir := t.env.Config.String(locationProperty)
	if dir == "" {
		return ""
	}
	name := t.settings.name
	return iceberg.LocationIn(iceberg.LocationIn(dir, name.Namespace...), name.Name)
}

// evolve changes the table's schema for a record. A record that would still not fit changes nothing.
func (t *table) evolve(ctx context.Context, schema *connect.Schema, value any) error {
	stale := false
	widening := widening{table: t}
	return t.retry(ctx, func() error {
		// The first attempt uses the cached table. A retry loads it, because another task may have made the same
		// change.
		if stale {
			if err := t.loadOnce(ctx); err != nil {
				return err
			}
		}
		stale = true
		current := t.layout
		next, err := current.rules.Evolved(*current.schema, t.meta.Metadata.LastColumnID, schema, value)
		if err != nil {
			return badRecord(err)
		}
		// A schemaless number with a fraction may need a double in place of a column that was inferred as a long.
		if schema == nil {
			if next, err = widening.plan(next, value); err != nil {
				return badRecord(err)
			}
		}
		if next.SameAs(*current.schema) {
			if schema != nil {
				current.settled.Put(schema, true, rows.FieldBytes*next.HighestFieldID())
			}
			return nil
		}
		// A new column must not take the name of a partition field, such as ts_day.
		if err := t.meta.Metadata.Spec().CheckNames(next); err != nil {
			return badRecord(fmt.Errorf("cannot add a column: %w; rename one of them", err))
		}
		if _, err := t.encodeWith(rows.NewRoot(&next, current.rules), schema, value); err != nil {
			return err
		}
		// Iceberg cannot promote a long to a double, so this change of the schema also rewrites the table's rows.
		if len(widening.replaced) > 0 {
			return widening.commit(ctx, next)
		}
		updated, err := iceberg.UpdateSchema(ctx, t.catalog, t.meta, next)
		if err != nil {
			return fmt.Errorf("cannot update the schema: %w", err)
		}
		t.env.Log.Info("updated the schema of a table", "table", t.settings.name.String())
		return t.adopt(updated)
	})
}
