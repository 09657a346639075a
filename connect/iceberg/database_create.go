package iceberg

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/connect"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
)

// The sink normally creates a table from its first record. A source table without rows produces no record, so a query
// of its copy would fail with "no such table". When the copy of a database is set up, createTables therefore creates
// the empty tables from the source's definitions. It also checks the other tables, and reports problems such as a
// missing primary key before any record is written.

// originProperty is the table property with the topic and the source table of a table that was created before its first
// row. Until a commit stores offsets, nothing else connects the table with its topic.
const originProperty = "ottla.origin"

// createTables implements connect.Connector.CreateTables.
func createTables(ctx context.Context, env connect.Env, captured []connect.CapturedTable) ([]error, error) {
	catalog, err := openCatalog(ctx, env)
	if err != nil {
		return nil, err
	}
	defer closeCatalog(catalog)
	return createTablesIn(ctx, env, catalog, captured)
}

// createTablesIn returns an error or nil for each captured table. Its second result is an error that ends the whole
// call.
func createTablesIn(
	ctx context.Context, env connect.Env, catalog iceberg.Catalog, captured []connect.CapturedTable,
) ([]error, error) {
	format := nameFormatOf(env.Config)
	if format == nil {
		return nil, fmt.Errorf("the sink has no table for each captured table; set %s", nameFormatProperty)
	}
	failures := make([]error, len(captured))
	owners := map[string]string{} // the captured table of each name
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelTables)
	for i, c := range captured {
		name, err := format.expand(originOf(c))
		switch owner, taken := owners[name]; {
		// The source connector leaves this table out, so it needs no copy.
		case c.Skipped != "":
		case err != nil:
			failures[i] = err
		case taken:
			failures[i] = errSharedName(name, owner)
		default:
			owners[name] = c.Name
			group.Go(func() error {
				failures[i] = createTable(ctx, env, catalog, name, c)
				// Only an unavailable catalog cancels the work on the other tables.
				if errors.Is(failures[i], iceberg.ErrUnavailable) {
					return failures[i]
				}
				return ctx.Err()
			})
		}
	}
	err := group.Wait()
	return failures, err
}

func errSharedName(name, owner string) error {
	return fmt.Errorf("it would share table %s with %s; add ${%s} to %s, or leave one of them out",
		name, owner, schemaVariable, nameFormatProperty)
}

// checkOrigin returns an error if a table was created for another source. A table of another database may be a shard
// with keys of its own, so that is only a warning.
func checkOrigin(loaded *iceberg.Table, o origin) error {
	stored, found := storedOrigin(loaded)
	switch {
	case !found || stored.TableID == o.TableID:
		return nil
	case stored.Database == o.Database:
		return errSharedName(loaded.Identifier.String(), stored.String())
	}
	return warning(nameFormatProperty, "table %s also has the rows of topic %s, so their keys must be distinct",
		loaded.Identifier, stored.Topic)
}

func storedOrigin(loaded *iceberg.Table) (o origin, found bool) {
	err := json.Unmarshal([]byte(loaded.Metadata.Properties[originProperty]), &o)
	return o, err == nil
}

func originOf(c connect.CapturedTable) origin {
	return origin{Topic: c.Topic, TableID: rowchange.TableID{Database: c.Database, Schema: c.Schema, Table: c.Table}}
}

// createTable checks that the sink can copy a captured table, and creates its Iceberg table if the source table is
// empty.
func createTable(
	ctx context.Context, env connect.Env, catalog iceberg.Catalog, name string, c connect.CapturedTable,
) error {
	settings, err := settingsOf(env.Config, name)
	if err != nil {
		return err
	}
	t, err := openTable(ctx, env, catalog, settings)
	if err != nil {
		return err
	}
	hasIDs := len(settings.idColumns) > 0 || (t.meta != nil && len(t.layout.schema.IdentifierFieldIDs) > 0)
	switch {
	case c.Key == nil && !hasIDs:
		return fmt.Errorf("it has no key to identify its rows; give it a primary key, or set %s in the sink",
			tablePrefix+name+"."+idColumnsSetting)
	case t.meta != nil:
		if err := checkOrigin(t.meta, originOf(c)); err != nil || t.isEmpty() {
			return err
		}
		return warning("rows", "table %s already has rows", name)
	case !t.autoCreate:
		return missingTable(settings.name)
	}

	row, identifiers := capturedColumns(c)
	if len(settings.idColumns) > 0 {
		identifiers = settings.idColumns
	}
	schema, err := t.rules.NewSchema(row, nil, identifiers)
	if err != nil {
		return fmt.Errorf("cannot create table %s: %w", name, err)
	}
	req, err := t.requestFor(schema)
	// A table with rows is left to its first record, because its topic may start with older columns.
	if err != nil || !c.Empty {
		return err
	}
	text, err := json.Marshal(originOf(c))
	if err != nil {
		return err
	}
	req.Properties[originProperty] = string(text)
	return t.createAs(ctx, req)
}

// capturedColumns returns the schema of the rows that the sink makes from the events of a table, and the fields of
// its key if Iceberg allows them as identifiers.
func capturedColumns(c connect.CapturedTable) (row *connect.Schema, identifiers []string) {
	// A MongoDB collection has no row schema. Its documents are stored as text.
	if c.Row == nil {
		text := &connect.Schema{Type: connect.TypeString, Optional: true}
		fields := []connect.Field{{Name: documentIDColumn, Schema: text}, {Name: documentColumn, Schema: text}}
		return &connect.Schema{Type: connect.TypeStruct, Fields: fields}, []string{documentIDColumn}
	}
	if c.Key == nil {
		return c.Row, nil
	}
	row = c.Row.Clone()
	allowed := true
	// Each field is inserted at the front, so going backward preserves the order of the key.
	for _, f := range slices.Backward(c.Key.Fields) {
		// A key field that the row lacks becomes a leading column, as upserter.rowWithIDs does for records.
		if row.Index(f.Name) < 0 {
			row.Fields = slices.Insert(row.Fields, 0, f)
		}
		column := row.Fields[row.Index(f.Name)].Schema
		allowed = allowed && !column.Optional && canIdentify(column.Type)
		identifiers = slices.Insert(identifiers, 0, f.Name)
	}
	// An optional or floating-point key still identifies rows. The sink then takes its columns from the first record
	// key, instead of from the table's schema.
	if !allowed {
		return row, nil
	}
	return row, identifiers
}

// originTopic returns the topic for which createTables has made a table with this sink's format, or "".
func (s *sink) originTopic(loaded *iceberg.Table) string {
	if s.database == nil || loaded == nil {
		return ""
	}
	o, found := storedOrigin(loaded)
	// Another sink may copy the same topic to another namespace, so the name must match this sink's format too.
	if name, _ := s.database.format.expand(o); !found || name != loaded.Identifier.String() {
		return ""
	}
	return o.Topic
}
