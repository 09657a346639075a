package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
)

var _ command.ApplyServices = services{}

// minWorkerTimeout leaves a worker time to validate a config against another system.
const minWorkerTimeout = 100 * time.Second

// AddServices implements command.ApplyServices.
func (services) AddServices(cluster *apply.Cluster, e command.ApplyEndpoints) {
	worker := rest.WorkerPeer("--connect").Client(e.Connect)
	worker.Timeout = max(worker.Timeout, minWorkerTimeout)
	cluster.Connect = worker.Do
	cluster.Registry = rest.RegistryClient(e.Registry).Do
	cluster.SQL = views{
		session: &session.Session{
			Connect: e.Client, Timeout: cluster.Timeout, Owner: cluster.Login.User, Redeclares: true,
		},
		endpoints: e,
	}
}

// ParseView implements command.ApplyServices.
func (services) ParseView(text string) (manifest.View, error) {
	s, err := parseOne(text)
	if err != nil {
		return manifest.View{}, err
	}
	if s.Explain || s.Kind != syntax.CreateView && s.Kind != syntax.CreateTable && s.Kind != syntax.CreatePlainView {
		return manifest.View{}, errors.New("expected CREATE MATERIALIZED VIEW or CREATE TABLE, or CREATE VIEW")
	}
	view := manifest.View{
		Name:      s.Name.Text,
		Table:     s.Kind == syntax.CreateTable,
		Plain:     s.Kind == syntax.CreatePlainView,
		SQL:       s.Source[s.Start:s.End],
		Canonical: s.Definition(),
		Reads:     s.Tables(),
	}
	if view.Table {
		view.Reads = []string{view.Name}
		for _, option := range s.Options {
			if strings.EqualFold(option.Name.Text, "topic") {
				view.Reads = []string{option.Value.Text}
			}
		}
	}
	return view, nil
}

func parseOne(text string) (syntax.Statement, error) {
	statements, err := syntax.Parse(text)
	if err != nil {
		return syntax.Statement{}, err
	}
	if len(statements) != 1 {
		return syntax.Statement{}, fmt.Errorf("expected one statement, but found %d", len(statements))
	}
	return statements[0], nil
}

// views implements apply.SQL.
type views struct {
	session   *session.Session
	endpoints command.ApplyEndpoints
}

func (v views) List(ctx context.Context) (all []manifest.View, inserts map[string][]string, _ error) {
	entries, err := v.session.Entries(ctx)
	if err != nil {
		return nil, nil, err
	}
	inserts = map[string][]string{}
	for _, entry := range entries {
		if entry.Kind == catalog.Insert {
			inserts[entry.Name] = append([]string{entry.Table.Topic}, entry.Inputs...)
			continue
		}
		view, err := existingView(entry)
		if err != nil {
			return nil, nil, fmt.Errorf("the statement of %s: %w", entry.Name, err)
		}
		all = append(all, view)
	}
	return all, inserts, nil
}

// existingView returns a view or table with a statement that creates an equal one.
func existingView(entry catalog.Entry) (manifest.View, error) {
	written, err := parseOne(entry.Text)
	if err != nil {
		return manifest.View{}, err
	}
	view, err := services{}.ParseView(sql.ExplicitStatement(written, entry.Plan))
	view.Name = entry.Name
	view.AsWritten = written.Definition()
	view.Dropping = entry.Dropping
	return view, err
}

func (v views) Conditions(ctx context.Context) (map[string]apply.Condition, error) {
	queries, err := v.session.Queries(ctx)
	conditions := map[string]apply.Condition{}
	for _, query := range queries {
		switch query.State {
		case catalog.Failed:
			conditions[query.Name] = apply.Condition{Failure: cmp.Or(query.LastError, "its runner reports no cause")}
		case catalog.Starting:
			conditions[query.Name] = apply.Condition{Starting: true}
		case session.StateNoRunner:
			v.endpoints.Warn(session.NoRunner)
		}
	}
	return conditions, err
}

func (v views) Check(ctx context.Context, view manifest.View) error {
	return v.run(ctx, "EXPLAIN "+view.SQL)
}

func (v views) Create(ctx context.Context, view manifest.View) error { return v.run(ctx, view.SQL) }

func (v views) Drop(ctx context.Context, view manifest.View) error {
	if view.Table {
		return v.run(ctx, `DROP TABLE IF EXISTS "`+view.Name+`"`)
	}
	if view.Plain {
		return v.run(ctx, `DROP VIEW IF EXISTS "`+view.Name+`"`)
	}
	return v.run(ctx, `DROP MATERIALIZED VIEW IF EXISTS "`+view.Name+`"`)
}

func (v views) run(ctx context.Context, text string) error {
	statement, err := parseOne(text)
	if err != nil {
		return err
	}
	options := sql.Options{Registry: rest.LazyRegistry(ctx, v.endpoints.Registry)}
	// The warnings of EXPLAIN come again when the view is created. DROP TABLE suggests deleting the table's topic, which
	// is wrong for a table that is dropped only to be declared again.
	if !statement.Explain && statement.Kind != syntax.DropTable {
		options.Warn = v.endpoints.Warn
	}
	discard := func([]sql.Column, bool) (sql.Output, error) { return noOutput{}, nil }
	_, err = v.session.Execute(ctx, statement, options, discard)
	return err
}

// noOutput discards the rows of EXPLAIN.
type noOutput struct{}

func (noOutput) Write([]sql.Change) error { return nil }
func (noOutput) Flush() error             { return nil }
