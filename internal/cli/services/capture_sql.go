package services

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/worker"
)

func (c *captureCommand) session() *session.Session {
	return &session.Session{Connect: c.connection.Client, Timeout: c.connection.Timeout()}
}

// createSQLTables returns the names of the SQL tables. A failure is only a warning, because the topics are useful
// without them, and the user need not be an administrator of SQL.
func (c *captureCommand) createSQLTables(ctx context.Context) (names []string) {
	s := c.session()
	s.KeepClient = true
	defer s.Close()
	entries, err := s.Entries(ctx)
	var taken []string
	if err == nil {
		taken, err = s.Names(ctx)
	}
	if err != nil {
		c.h.Warn("no SQL tables were created: %s", escapeLines(err.Error()))
		return nil
	}
	for _, e := range entries {
		taken = append(taken, e.Name)
	}
	created := c.newCreationLog("SQL table", len(c.tables))
	defer created.close()
	for _, t := range c.tables {
		readsTopic := func(e catalog.Entry) bool {
			return e.Kind == catalog.Table && e.Table.Topic == t.Topic && e.Table.Format == sql.FormatDebezium
		}
		if i := slices.IndexFunc(entries, readsTopic); i >= 0 {
			names = append(names, entries[i].Name)
			continue
		}
		name := sqlTableName(c.name, t.Name, taken)
		statement := createTableStatement(name, t)
		if err := c.execute(ctx, s, statement, t); err != nil {
			c.h.Warn("cannot run %s: %s", statement, escapeLines(err.Error()))
			continue
		}
		created.add(name)
		taken = append(taken, name)
		names = append(names, name)
	}
	return names
}

// sqlTableName returns the shortest name for a qualified table that is not taken. If all are, it returns the longest.
func sqlTableName(connector, table string, taken []string) (name string) {
	_, own, _ := strings.Cut(table, ".")
	for _, candidate := range []string{own, connector + "_" + own, connector + "_" + table} {
		name = replaceOthers(candidate, "")
		if !slices.ContainsFunc(taken, func(other string) bool { return strings.EqualFold(other, name) }) {
			break
		}
	}
	return name
}

// createTableStatement declares no columns of rows, so that the table follows the migrations of its source.
func createTableStatement(name string, t worker.CapturedTable) string {
	columns := ""
	if t.Row == nil {
		columns = " (id text PRIMARY KEY, " + sql.DocumentColumn + " jsonb)"
	}
	return fmt.Sprintf("CREATE TABLE %s%s WITH (topic = '%s', format = 'debezium')",
		syntax.Quote(name), columns, t.Topic)
}

func (c *captureCommand) execute(ctx context.Context, s *session.Session, text string, t worker.CapturedTable) error {
	statements, err := syntax.Parse(text)
	if err != nil {
		return err
	}
	options := sql.Options{
		Registry: schemasOf(t, lazyRegistry(ctx, c.connection.Endpoint("", registryURLEnv))),
		Warn:     func(text string) { c.h.Warn("%s", text) },
	}
	_, err = s.Execute(ctx, statements[0], options, nil)
	return err
}

// schemasOf returns a registry whose latest schemas are those of a table, because its topic may have no record yet.
func schemasOf(t worker.CapturedTable, others decode.Registry) decode.Registry {
	return func(lookup decode.Lookup) (*decode.Codec, error) {
		schema := map[string]json.RawMessage{t.Topic + "-key": t.Key, t.Topic + "-value": t.Row}[lookup.Subject]
		if !lookup.Latest {
			return others(lookup)
		}
		if schema == nil {
			return nil, errors.New("documents have no schema")
		}
		example := &kgo.Record{Value: fmt.Appendf(nil, `{"schema":%s,"payload":{}}`, schema)}
		p, err := decode.New(nil, t.Topic).Value(example)
		return &decode.Codec{Format: p.Format, Schema: p.Schema}, err
	}
}
