package connectcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/worker"
)

func (c *copyClient) session() *session.Session {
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
		c.h.Warn("no SQL tables were created: %s", rest.EscapeLines(err.Error()))
		return nil
	}
	for _, e := range entries {
		taken = append(taken, e.Name)
	}
	nameOf := map[string]string{} // by topic
	for _, e := range slices.Backward(entries) {
		if e.Kind == catalog.Table && e.Table.Format == sql.FormatDebezium {
			nameOf[e.Table.Topic] = e.Name
		}
	}
	var missing []newSQLTable
	for _, t := range c.tables {
		if nameOf[t.Topic] == "" {
			name := sqlTableName(c.name, t.Name, taken)
			taken = append(taken, name)
			missing = append(missing, newSQLTable{name: name, source: t})
		}
	}
	for _, t := range c.declare(ctx, s, missing) {
		nameOf[t.source.Topic] = t.name
	}
	for _, t := range c.tables {
		if name := nameOf[t.Topic]; name != "" {
			names = append(names, name)
		}
	}
	return names
}

// A newSQLTable is a SQL table that the command is about to create.
type newSQLTable struct {
	name   string
	source worker.CapturedTable
}

// declare returns the tables that it has created. It takes them in batches, so that it can show its progress.
func (c *captureCommand) declare(ctx context.Context, s *session.Session, tables []newSQLTable) (done []newSQLTable) {
	const batchSize = 50
	created := c.newCreationLog("SQL table", len(tables))
	defer created.close()
	for batch := range slices.Chunk(tables, batchSize) {
		results, err := c.execute(ctx, s, batch)
		if err != nil {
			c.h.Warn("cannot create SQL tables: %s", rest.EscapeLines(err.Error()))
			break
		}
		for i, t := range batch {
			if results[i] != nil {
				c.h.Warn("cannot run %s: %s", createTableStatement(t.name, t.source),
					rest.EscapeLines(results[i].Error()))
				continue
			}
			created.add(t.name)
			done = append(done, t)
		}
	}
	return done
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

func (c *captureCommand) execute(ctx context.Context, s *session.Session, tables []newSQLTable) ([]error, error) {
	var statements []syntax.Statement
	schemas := map[string]json.RawMessage{}
	for _, t := range tables {
		parsed, err := syntax.Parse(createTableStatement(t.name, t.source))
		if err != nil {
			return nil, err
		}
		statements = append(statements, parsed[0])
		schemas[t.source.Topic+"-key"] = t.source.Key
		schemas[t.source.Topic+"-value"] = t.source.Row
	}
	return s.CreateTables(ctx, statements, sql.Options{
		Registry: withLatestSchemas(schemas, rest.LazyRegistry(ctx, c.connection.Endpoint("", local.RegistryURLEnv))),
		Warn:     func(text string) { c.h.Warn("%s", text) },
	})
}

// withLatestSchemas returns a registry with these latest schemas by subject, because a topic may have no record yet.
func withLatestSchemas(schemas map[string]json.RawMessage, others decode.Registry) decode.Registry {
	return func(lookup decode.Lookup) (*decode.Codec, error) {
		schema := schemas[lookup.Subject]
		if !lookup.Latest {
			return others(lookup)
		}
		if schema == nil {
			return nil, errors.New("documents have no schema")
		}
		example := &kgo.Record{Value: fmt.Appendf(nil, `{"schema":%s,"payload":{}}`, schema)}
		p, err := decode.New(nil, lookup.Subject).Value(example)
		return &decode.Codec{Format: p.Format, Schema: p.Schema}, err
	}
}
