// Package session runs SQL statements of every kind against a cluster, with the caller's own
// permissions. It is what `ottla sql` and other front ends call.
//
// Execute runs a statement, and passes its rows to an Output. Queries lists the persistent queries.
// A persistent query is only planned and stored here; package runner runs it. A Session holds no
// connection between calls, and is safe for concurrent use.
package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/kafka"
	"ottla.dev/ottla/internal/sql/sqlstate"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sql/value"
)

// A Session is a way to reach a cluster.
type Session struct {
	// Connect returns a client with additional options.
	Connect func(...kgo.Opt) (*kgo.Client, error)
	// Timeout limits a request, and how long failures are retried.
	Timeout time.Duration
	// Owner is stored with what the session creates, for information.
	Owner string

	samples sampleCache
}

// New returns a session whose clients have the given options.
func New(client []kgo.Opt, timeout time.Duration) *Session {
	connect := func(more ...kgo.Opt) (*kgo.Client, error) { return kgo.NewClient(slices.Concat(client, more)...) }
	return &Session{Connect: connect, Timeout: timeout}
}

// An Opener returns the output for the rows of a statement, given their columns and whether rows may be retracted.
type Opener func(columns []sql.Column, retracts bool) (sql.Output, error)

// call is the state of one call of a Session.
type call struct {
	*Session
	client  *kgo.Client
	options sql.Options
}

const defaultMemory = 64 << 20

func (s *Session) begin(o sql.Options) (*call, error) {
	client, err := s.Connect()
	if err != nil {
		return nil, err
	}
	c := &call{s, client, o}
	c.options.Source = c.source()
	c.options.Tables = c.tables
	c.options.Catalog = clusterCatalog{c}
	if o.Now.IsZero() {
		c.options.Now = time.Now()
	}
	if o.Warn == nil {
		c.options.Warn = func(string) {}
	}
	c.options.Memory = cmp.Or(o.Memory, defaultMemory)
	if o.TempFile == nil {
		c.options.TempFile = func() (engine.File, error) {
			return nil, sqlstate.Errorf(sqlstate.OutOfMemory,
				"the state of the query exceeds its memory limit of %d bytes", c.options.Memory)
		}
	}
	return c, nil
}

// source returns a new view of the cluster, whose history ends now.
func (c *call) source() *kafka.Source {
	return &kafka.Source{
		Client:  c.client,
		Connect: func() (*kgo.Client, error) { return c.Connect() },
		Timeout: c.Timeout,
	}
}

// Execute runs a statement, or plans it if it has EXPLAIN. It sets Source and Tables in o, and no
// other option is required; without TempFile, a query fails if its state exceeds Memory. A statement
// with rows calls open once; any other returns a sentence on what it did. A fault in the statement is
// a *syntax.Error.
func (s *Session) Execute(
	ctx context.Context, statement syntax.Statement, o sql.Options, open Opener,
) (done string, err error) {
	c, err := s.begin(o)
	if err != nil {
		return "", err
	}
	defer c.client.Close()
	switch statement.Kind {
	case syntax.ShowQueries:
		return "", c.show(ctx, open)
	case syntax.ShowTables:
		return "", c.showTables(ctx, open)
	case syntax.Describe:
		return "", c.describe(ctx, statement, open)
	case syntax.CreateTable:
		return c.createTable(ctx, statement)
	case syntax.DropView, syntax.DropTable, syntax.DropQuery:
		return c.drop(ctx, statement)
	}
	q, err := sql.Prepare(ctx, statement, c.options)
	if err != nil {
		return "", err
	}
	defer q.Close()
	switch {
	case statement.Explain:
		var rows []value.Row
		for _, line := range q.Explain() {
			rows = append(rows, value.Row{value.String(line)})
		}
		return "", writeRows(open, []string{"plan"}, rows)
	case q.Persistent:
		return c.createQuery(ctx, statement, q)
	case statement.Kind == syntax.Insert:
		return c.insert(ctx, statement, q)
	}
	out, err := open(q.Columns, q.Retracts)
	if err != nil {
		return "", err
	}
	return "", q.Run(ctx, out)
}

func writeRows(open Opener, names []string, rows []value.Row) error {
	columns := make([]sql.Column, len(names))
	changes := make([]sql.Change, len(rows))
	for i, name := range names {
		columns[i].Name = name
	}
	for i, row := range rows {
		changes[i].Value = row
	}
	out, err := open(columns, false)
	if err != nil {
		return err
	}
	return cmp.Or(out.Write(changes), out.Flush())
}

// Names returns the names of the topics and declared tables that a query can read, in order.
func (s *Session) Names(ctx context.Context) ([]string, error) {
	c, err := s.begin(sql.Options{})
	if err != nil {
		return nil, err
	}
	defer c.client.Close()
	names, err := c.options.Source.Topics(ctx)
	if err != nil {
		return nil, err
	}
	tables, err := c.tables(ctx, names)
	for _, t := range tables {
		if slices.Contains(names, t.Topic) {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

func (c *call) tables(ctx context.Context, topics []string) ([]sql.Table, error) {
	found, err := c.visibleCatalog(ctx, topics)
	if err != nil {
		return nil, err
	}
	return found.Tables(), nil
}

// visibleCatalog returns an empty catalog to a user who may not read it. A query then warns if it reads a view.
func (c *call) visibleCatalog(ctx context.Context, topics []string) (*catalog.Catalog, error) {
	if !slices.Contains(topics, catalog.Topic) {
		return new(catalog.Catalog), nil
	}
	found, err := c.readCatalog(ctx)
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return new(catalog.Catalog), nil
	}
	return found, err
}

// readCatalog returns the current catalog, which must exist.
func (c *call) readCatalog(ctx context.Context) (found *catalog.Catalog, err error) {
	err = c.retry(ctx, func() error {
		found, err = catalog.Read(ctx, c.source())
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the catalog of SQL views: %w", err)
	}
	return found, nil
}

const pollInterval = 200 * time.Millisecond

// retry calls f until the timeout while it returns a retriable error of Kafka, as for a new topic.
func (c *call) retry(ctx context.Context, f func() error) error {
	for start := time.Now(); ; {
		if err := f(); !kerr.IsRetriable(err) || time.Since(start) >= c.Timeout {
			return err
		}
		if err := pause(ctx); err != nil {
			return err
		}
	}
}

func pause(ctx context.Context) error {
	select {
	case <-time.After(pollInterval):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
