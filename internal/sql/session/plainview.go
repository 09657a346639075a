package session

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file creates, replaces and renames plain views, which are only statements in the catalog. dbt builds a model with
// CREATE VIEW m__dbt_tmp, renames m to m__dbt_backup and m__dbt_tmp to m, and then drops the backup with its readers.

func (c *call) createPlainView(ctx context.Context, s syntax.Statement) (string, error) {
	entries, err := c.administer(ctx)
	if err = cmp.Or(err, checkName(s, s.Name.Text)); err != nil {
		return "", err
	}
	d, err := sql.Describe(ctx, s, c.options)
	if err != nil {
		return "", err
	}
	e := c.newEntry(catalog.PlainView, s, sql.Table{Name: s.Name.Text, Columns: sql.StoredColumns(d.Columns)})
	// The inputs of an inner view change when that view is replaced, so only the direct inputs are stored.
	e.Reads = slices.DeleteFunc(slices.Clone(d.Reads), func(r sql.Reference) bool { return r.Indirect })

	switch old, found := resolve(entries, s.Name); {
	case found && s.Replace && old.Kind == catalog.PlainView:
		if slices.ContainsFunc(d.Reads, func(r sql.Reference) bool { return r.ID == old.ID }) {
			return "", syntax.CodedErrorf(sqlstate.InvalidTableDefinition, s.Source, s.Name.Span,
				"view %q would read itself", old.Name)
		}
		return c.replacePlainView(ctx, s, old, e)
	case found:
		return exists(s, old)
	}
	if err := c.checkHidesNoTopic(ctx, s); err != nil {
		return "", err
	}
	if _, err := c.prepareCatalog(ctx); err != nil {
		return "", err
	}
	return fmt.Sprintf("Created view %s.", e.Name), c.register(ctx, e)
}

func (c *call) checkHidesNoTopic(ctx context.Context, s syntax.Statement) error {
	topics, err := c.options.Source.Topics(ctx)
	if slices.Contains(topics, s.Name.Text) {
		return syntax.CodedErrorf(sqlstate.DuplicateTable, s.Source, s.Name.Span,
			"the view would hide the topic %q; choose another name, or first run `ottla topic delete %[1]s`",
			s.Name.Text)
	}
	return err
}

// replacePlainView stores e under the key of old, so that the readers of the view keep it.
func (c *call) replacePlainView(ctx context.Context, s syntax.Statement, old, e catalog.Entry) (string, error) {
	// As in PostgreSQL, the view may only gain columns at its end, because its readers use the existing columns.
	for i, column := range old.Table.Columns {
		if i >= len(e.Table.Columns) || e.Table.Columns[i] != column {
			return "", syntax.CodedErrorf(sqlstate.InvalidTableDefinition, s.Source, s.Name.Span,
				"cannot remove the column %q of view %q, or change its name, position or type; drop the view first",
				cmp.Or(column.Name, "*"), old.Name)
		}
	}
	e.Name = old.Name
	e.ID = old.ID
	e.Revision = old.Revision
	// A script that runs again with the same definition must not outdate the materialized views that read the view.
	sameInput := func(a, b sql.Reference) bool { return a.ID == b.ID }
	before, err := syntax.ParseAt(old.Text, 0)
	if err != nil || before.Definition() != s.Definition() || !slices.EqualFunc(old.Reads, e.Reads, sameInput) {
		e.Revision++
	}
	return fmt.Sprintf("Replaced view %s.", e.Name), c.revise(ctx, e)
}

func (c *call) renameView(ctx context.Context, s syntax.Statement) (string, error) {
	entries, err := c.administer(ctx)
	if err != nil {
		return "", err
	}
	old, found := resolve(entries, s.Name)
	switch {
	case !found:
		return missing(s, catalog.PlainView)
	case old.Kind != catalog.PlainView:
		return "", syntax.Unsupportedf(s.Source, s.Name.Span,
			"renaming the %s %q is not supported, because a topic cannot be renamed; to reuse the name, first run %s",
			noun(old.Kind), old.Name, dropStatement(old))
	}

	s.Name = s.NewName
	s.Conditional = false
	// An entry with the new name and the same ID remains from an interrupted rename, which this statement finishes.
	if other, found := find(entries, s.Name.Text); found && (other.ID != old.ID || other.Name == old.Name) {
		return exists(s, other)
	}
	written, err := syntax.ParseAt(old.Text, 0)
	if err = cmp.Or(err, checkName(s, s.Name.Text), c.checkHidesNoTopic(ctx, s)); err != nil {
		return "", err
	}
	e := old
	e.Name = s.Name.Text
	e.Text = old.Text[:written.Name.Start] + syntax.Quote(e.Name) + old.Text[written.Name.End:]
	// The name is part of the key, so a rename takes two records. In this order, a crash between them loses no view.
	if err := c.register(ctx, e); err != nil {
		return "", err
	}
	_, err = c.write(ctx, old, true)
	return fmt.Sprintf("Renamed view %s to %s.", old.Name, e.Name), err
}

// currentTable returns the table of an entry with the columns that a query would find now. It is safe for concurrent use.
func (c *call) currentTable(ctx context.Context, e catalog.Entry) (sql.Table, error) {
	o := sql.Options{Source: c.source(), Registry: c.options.Registry}
	if e.Kind != catalog.PlainView {
		return e.Table.Current(ctx, o)
	}
	// The * of a plain view follows its inputs, which may have gained columns.
	s, err := syntax.ParseAt("SELECT * FROM "+syntax.Quote(e.Name), 0)
	if err != nil {
		return e.Table, err
	}
	o.Session.Typed = true
	d, err := c.Describe(ctx, s, o)
	e.Table.Columns = sql.StoredColumns(d.Columns)
	return e.Table, err
}
