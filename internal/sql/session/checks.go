package session

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/ptr"
)

// A JDBC batch has an INSERT for each row. Asking the cluster about topics, tables and formats for each would take
// milliseconds per row, so the statements of a transaction share the answers for a moment.

// checks are what the statements of one transaction have read from the cluster.
type checks struct {
	made        time.Time
	topics      []string
	tables      []sql.Table
	dropped     catalog.DroppedTables
	inserted    []string // see call.inserted
	catalogLoss string
	samples     map[string]topicSample
	targets     map[targetName]*target
	// plainTargets has the topics that have passed checkNotHidden.
	plainTargets map[string]bool
}

// targetName is what a statement writes. Two tables of one topic can differ in their format.
type targetName struct {
	topic                   string
	hasSchema, keys, values bool
}

// target is a topic that a statement may write.
type target struct {
	topicLayout
	schemas   recordSchemas
	compacted *bool // nil until a statement needs to know
}

type topicLayout struct {
	id         [16]byte
	partitions int
}

type topicSample struct {
	columns []pgcatalog.Column
	err     error
}

// sampledFormats are the formats of a topic that had values.
type sampledFormats struct {
	sql.RecordFormats
	id   [16]byte
	made time.Time
}

// useChecks makes a call plan with the checks of its transaction.
func (c *call) useChecks(ctx context.Context) (err error) {
	t := c.tx
	if !t.Pending() || t.checks == nil || time.Since(t.checks.made) >= planLifetime {
		if t.checks, err = c.newChecks(ctx); err != nil {
			return err
		}
	}
	shared := t.checks
	c.dropped = shared.dropped
	c.catalogLoss = shared.catalogLoss
	c.inserted = shared.inserted
	c.foundNoTables = len(shared.tables) == 0
	c.options.Source = checkedSource{c.options.Source, shared}
	c.options.Catalog = checkedCatalog{c.options.Catalog, shared}
	c.options.Tables = func(context.Context, []string) ([]sql.Table, error) { return shared.tables, nil }
	return nil
}

func (c *call) newChecks(ctx context.Context) (*checks, error) {
	topics, err := c.options.Source.Topics(ctx)
	if err != nil {
		return nil, err
	}
	tables, err := c.tables(ctx, topics)
	if err != nil {
		return nil, err
	}
	return &checks{
		made:         time.Now(),
		topics:       topics,
		tables:       tables,
		dropped:      c.dropped,
		inserted:     c.inserted,
		catalogLoss:  c.catalogLoss,
		samples:      map[string]topicSample{},
		targets:      map[targetName]*target{},
		plainTargets: map[string]bool{},
	}, nil
}

// recentTopics saves the commit of a short transaction from listing all topics again.
func (c *call) recentTopics(ctx context.Context) ([]string, error) {
	if shared := c.tx.checks; shared != nil && time.Since(shared.made) < planLifetime {
		return shared.topics, nil
	}
	return c.options.Source.Topics(ctx)
}

// targetOf checks that a statement may write its topic, and finds the topic's partitions and format.
func (c *call) targetOf(ctx context.Context, s syntax.Statement, q *sql.Query) (to *target, err error) {
	name := targetName{q.Target, q.TargetHasSchema, writesKeys(q), q.WritesValues()}
	if to = c.tx.checks.targets[name]; to != nil {
		return to, nil
	}
	if err := c.checkInsert(s, q); err != nil {
		return nil, err
	}
	to = new(target)
	if to.topicLayout, err = c.layoutOf(ctx, q.Target); err != nil {
		return nil, err
	}
	formats := c.tx.formats[name]
	if formats.id != to.id || !formats.HasValues || time.Since(formats.made) >= planLifetime {
		formats = sampledFormats{id: to.id, made: time.Now()}
		if formats.RecordFormats, err = c.formatsOf(ctx, q); err != nil {
			return nil, err
		}
		c.tx.formats[name] = formats
	}
	if to.schemas, err = c.targetSchemas(ctx, q, formats.RecordFormats); err != nil {
		return nil, err
	}
	c.tx.checks.targets[name] = to
	return to, nil
}

func (c *call) isCompacted(ctx context.Context, topic string, to *target) (bool, error) {
	if to.compacted != nil {
		return *to.compacted, nil
	}
	err := c.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		described, err := admin.ConfigsOf(ctx, c.client, admin.ConfigQuery{}, admin.TopicResource(topic))
		for _, config := range described.Entries {
			if config.Name == "cleanup.policy" {
				to.compacted = new(strings.Contains(ptr.Deref(config.Value), "compact"))
			}
		}
		return err
	})
	switch {
	case errclass.Denied(err):
		return false, sqlstate.Errorf(sqlstate.InsufficientPrivilege, "permission denied: removing a row whose record "+
			"has another key needs DescribeConfigs on the topic %s, which must not be compacted", topic)
	case err != nil:
		return false, fmt.Errorf("cannot find out whether topic %s is compacted: %w", topic, err)
	}
	return ptr.Deref(to.compacted), nil
}

func (c *call) layoutOf(ctx context.Context, topic string) (layout topicLayout, _ error) {
	err := c.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		topics, err := admin.Topics(ctx, c.client, topic)
		layout = topicLayout{topics[topic].ID, len(topics[topic].Partitions)}
		if err == nil && layout.partitions == 0 {
			err = cmp.Or(topics[topic].Err, admin.ErrNoResult)
		}
		return err
	})
	return layout, err
}

type checkedSource struct {
	sql.Source
	*checks
}

func (s checkedSource) Topics(context.Context) ([]string, error) { return s.topics, nil }

// checkedCatalog also keeps the sample of an empty or unreadable topic, which the session would take again for each row.
type checkedCatalog struct {
	sql.Catalog
	*checks
}

func (c checkedCatalog) Sample(ctx context.Context, topic string) ([]pgcatalog.Column, error) {
	s, found := c.samples[topic]
	if !found {
		s.columns, s.err = c.Catalog.Sample(ctx, topic)
		c.samples[topic] = s
	}
	return s.columns, s.err
}
