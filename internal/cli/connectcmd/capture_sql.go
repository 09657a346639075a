package connectcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/spec"
)

func (c *copyClient) session() *session.Session {
	return &session.Session{Connect: c.connection.Client, Timeout: c.connection.Timeout()}
}

// configureSQL sets the properties by which the worker treats later tables as the command treats the present ones.
func (c *captureCommand) configureSQL(config map[string]string) {
	switch {
	case c.noSQL && config[spec.NewTablesProperty] != spec.NewTablesWait:
		config[spec.NewTablesProperty] = spec.NewTablesCopy
	case c.existing == nil:
		config[spec.NewTablesProperty] = spec.NewTablesSQL
	}
	schema := c.url.schema
	if c.url.class != postgresClass && c.url.database != c.name {
		schema = c.url.database
	}
	if c.existing == nil && schema != "" {
		config[spec.DefaultSchemaProperty] = schema
	}
}

// createSQLTables returns the names of the SQL tables. A failure is only a warning, because the topics are useful
// without them, and the user need not be an administrator of SQL. withNewTopics are the tables whose topics the command
// has created.
func (c *captureCommand) createSQLTables(ctx context.Context, withNewTopics []worker.CapturedTable) (names []string) {
	s := c.session()
	s.KeepClient = true
	defer s.Close()
	capture := restclient.Capture{
		Connector:     c.name,
		DefaultSchema: c.config[spec.DefaultSchemaProperty],
		Tables:        c.found,
		Needs:         map[string]restclient.TableNeed{},
		Adopted:       c.config[spec.NewTablesProperty] == "",
	}
	for _, t := range c.tables {
		capture.Needs[t.Topic] = restclient.TableRequested
	}
	line := output.NewProgress(c.h.Err)
	declared, err := s.DeclareCaptured(ctx, capture, sql.Options{
		Registry: rest.LazyRegistry(ctx, c.connection.Endpoint("", serviceaddr.RegistryURLEnv)),
		Warn:     func(text string) { command.Warning(line, "%s", text) },
	}, func(done, total int) { line.Show("creating SQL tables: %d of %d", done, total) })
	line.Clear()
	if err != nil {
		c.h.Warn("cannot create SQL tables: %s", rest.EscapeLines(err.Error()))
	}

	slices.SortFunc(declared, func(a, b session.DeclaredTable) int {
		return c.positionOf(a.Source) - c.positionOf(b.Source)
	})
	var created []session.DeclaredTable
	for _, t := range declared {
		// The worker may have been faster than the command.
		isNew := slices.ContainsFunc(withNewTopics, func(n worker.CapturedTable) bool {
			return n.Topic == t.Source.Topic
		})
		switch {
		case t.Err != nil:
			c.h.Warn("%s", rest.EscapeLines("cannot create a SQL table for "+t.Source.Name+": "+t.Err.Error()))
			continue
		case t.FormerName != "":
			fmt.Fprintf(c.h.Out, "renamed SQL table %s, which is %s, to %s\n",
				t.FormerName, output.Escape(t.Source.Name), t.Name)
		case t.Created || isNew:
			created = append(created, t)
		}
		if capture.Needs[t.Source.Topic] == restclient.TableRequested {
			names = append(names, t.Name)
		}
	}
	c.printSQLTables(created)
	return names
}

func (c *captureCommand) positionOf(t worker.CapturedTable) int {
	return slices.IndexFunc(c.tables, func(other worker.CapturedTable) bool { return other.Topic == t.Topic })
}

// printSQLTables says which table a name stands for, unless the name means the same in the database.
func (c *captureCommand) printSQLTables(tables []session.DeclaredTable) {
	log := c.newCreationLog("SQL table", len(tables))
	for _, t := range tables {
		schema := strings.TrimSuffix(t.Source.Name, "."+t.Source.Table)
		isDefault := slices.Contains([]string{t.Source.Unqualified, c.url.schema, c.url.database}, schema)
		if t.Name == t.Source.Table && isDefault {
			log.add(t.Name)
		} else {
			log.add(t.Name + " for " + output.Escape(t.Source.Name))
		}
	}
	log.close()
}
