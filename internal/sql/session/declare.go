package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

func (c *call) createTable(ctx context.Context, s syntax.Statement) (string, error) {
	topics, err := c.options.Source.Topics(ctx)
	if err != nil {
		return "", err
	}
	isNew := sql.NeedsTopic(s, topics)
	if isNew {
		topics = append(topics, s.Name.Text)
	}
	t, err := sql.DeclareTable(s, topics)
	if err = cmp.Or(err, checkName(s, t.Name)); err != nil {
		return "", err
	}
	current, err := c.catalogToChange(ctx)
	if err != nil {
		return "", err
	}
	entries := current.Entries()
	if e, found := find(entries, t.Name); found {
		return exists(s, e)
	}
	if err := checkTopicOfTable(s, t, topics, entries); err != nil {
		return "", err
	}
	if isNew {
		return c.createTableAndTopic(ctx, s, t)
	}
	switch wasDropped, err := c.wasDropped(ctx, current, t.Topic); {
	case err != nil:
		return "", err
	case wasDropped && !namesTopic(s, t):
		return c.createEmptyTable(ctx, s, t)
	}
	if t, err = c.inspectTable(ctx, s, t); err != nil {
		return "", err
	}
	if _, err := c.prepareCatalog(ctx); err != nil {
		return "", err
	}
	e := c.newEntry(catalog.Table, s, t)
	e.KeepsName = t.Format == sql.FormatDebezium
	if err := c.register(ctx, e); err != nil {
		return "", err
	}
	if t.Format == sql.FormatDebezium && !t.Partial {
		// Other errors are left to the queries, because an administrator need not be allowed to read the topic.
		if err := c.checkWhole(ctx, t.Topic); errors.As(err, new(*change.IncompleteError)) {
			c.options.Warn(err.Error())
		}
	}
	return fmt.Sprintf("Created table %s.", t.Name), nil
}

func (c *call) createTableAndTopic(ctx context.Context, s syntax.Statement, t sql.Table) (string, error) {
	const brokersDefault = -1
	if _, err := c.prepareCatalog(ctx); err != nil {
		return "", err
	}
	id, err := c.createTopic(ctx, t.Topic, brokersDefault, brokersDefault, tableTopicConfigs())
	if err != nil {
		return "", fmt.Errorf("%w; an administrator can create it with `ottla topic create %s`", err, t.Topic)
	}
	var inspected sql.Table
	err = c.retry(ctx, func() (err error) { // until the brokers know the topic, which the next statement needs too
		inspected, err = c.inspectTable(ctx, s, t)
		return err
	})
	if err == nil {
		e := c.newEntry(catalog.Table, s, inspected)
		e.TopicID = id[:]
		err = c.register(ctx, e)
	}
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("Created table %s and its topic.", t.Name), nil
}

// inspectTable lets an administrator who may not read a topic still declare its columns.
func (c *call) inspectTable(ctx context.Context, s syntax.Statement, t sql.Table) (sql.Table, error) {
	inspected, err := sql.InspectTable(ctx, s, t, c.options)
	complete := !t.InferredColumns && (t.Format == "" || len(t.PrimaryKey) > 0)
	if complete && (errors.Is(err, kerr.TopicAuthorizationFailed) || decode.IsTemporary(err)) {
		c.options.Warn(fmt.Sprintf("the columns were not compared with the records: %v", err))
		return t, nil
	}
	return inspected, err
}

// checkTopicOfTable rejects a table over a view, and a table with the name of another topic.
func checkTopicOfTable(s syntax.Statement, t sql.Table, topics []string, entries []catalog.Entry) error {
	if e, found := find(entries, t.Topic); found && e.Kind == catalog.View {
		return syntax.CodedErrorf(sqlstate.WrongObjectType, s.Source, s.Name.Span,
			"topic %q is a materialized view, which already is a table",
			t.Topic)
	}
	if t.Topic != t.Name && slices.Contains(topics, t.Name) {
		return syntax.CodedErrorf(sqlstate.DuplicateTable, s.Source, s.Name.Span,
			"the table would hide the topic %q; choose another name",
			t.Name)
	}
	return nil
}
