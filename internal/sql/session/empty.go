package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/ptr"
)

// This file empties tables without deleting records, for TRUNCATE and for a table that is dropped and created again. The
// table gets a sql.Start at the end of its topic.

// tableTopicConfigs keep all records of a topic that CREATE TABLE creates. Compaction would lose rows whose records have
// other keys than the table, or none.
func tableTopicConfigs() map[string]string {
	return map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
}

func (c *call) truncate(ctx context.Context, s syntax.Statement) (string, error) {
	entries, err := c.administer(ctx)
	if err != nil {
		return "", err
	}
	e, found := resolve(entries, s.Name)
	switch {
	case !found:
		return missing(s, catalog.Table)
	case e.Kind != catalog.Table:
		return "", syntax.CodedErrorf(sqlstate.WrongObjectType, s.Source, s.Name.Span,
			"cannot truncate %q: it is a %s, and not a table", e.Name, noun(e.Kind))
	case e.Table.Format == sql.FormatDebezium:
		return "", syntax.Unsupportedf(s.Source, s.Name.Span,
			"TRUNCATE is not supported for %q, a table of change events; truncate the table in its database", e.Name)
	case e.Table.Unsupported != "": // writing the entry again would lose the unknown part
		return "", fmt.Errorf("cannot truncate %s: %s; upgrade this client", e.Name, e.Table.Unsupported)
	}
	if e.Table.Start, err = c.endOfTopic(ctx, e.Table.Topic); err != nil {
		return "", err
	}
	e.Revision++
	if err := c.revise(ctx, e); err != nil {
		return "", err
	}
	c.tx.forgetTable(e.Table)
	return fmt.Sprintf("Emptied table %s; its topic keeps the records.", e.Name), nil
}

// endOfTopic returns the start of an empty table. That removes rows for all readers, so it needs Write on the topic.
func (c *call) endOfTopic(ctx context.Context, topic string) (*sql.Start, error) {
	allowed, err := c.access(ctx, topic)
	if err != nil {
		return nil, err
	}
	if !allowed.write {
		return nil, sqlstate.Errorf(sqlstate.InsufficientPrivilege,
			"permission denied: emptying a table needs Write on its topic %s", topic)
	}
	var ends kadm.ListedOffsets
	err = c.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		ends, err = kadm.NewClient(c.client).ListEndOffsets(ctx, topic)
		return cmp.Or(err, ends.Error())
	})
	if err != nil {
		return nil, fmt.Errorf("cannot find the end of topic %s: %w", topic, err)
	}
	start := &sql.Start{TopicID: allowed.id[:], Offsets: map[int32]int64{}}
	for partition, end := range ends[topic] {
		start.Offsets[partition] = end.Offset
	}
	return start, nil
}

// createEmptyTable creates a table over the topic that a dropped table has left.
func (c *call) createEmptyTable(ctx context.Context, s syntax.Statement, t sql.Table) (_ string, err error) {
	if t.Start, err = c.endOfTopic(ctx, t.Topic); err != nil {
		return "", err
	}
	e := c.newEntry(catalog.Table, s, t)
	e.TopicID = t.Start.TopicID
	if err := c.register(ctx, e); err != nil {
		return "", err
	}
	c.warnOfOutdatedReaders(ctx, e)
	return fmt.Sprintf("Created table %s, which is empty; a table WITH (topic = '%s') has the earlier rows too.",
		t.Name, t.Topic), nil
}

// wasDropped reports whether a table with the name of a topic has been dropped.
func (c *call) wasDropped(ctx context.Context, found *catalog.Catalog, topic string) (bool, error) {
	current, err := c.access(ctx, topic)
	_, isDropped := found.Dropped().Of(topic, current.id)
	return current.exists && isDropped, err
}

// checkDropped rejects a query that names a dropped table, and would get the records of its topic instead. The topic of
// an application can be read again if its table had no key.
func (c *call) checkDropped(ctx context.Context, s syntax.Statement, q *sql.Query) error {
	topics := q.TopicInputs()
	if q.Target != "" && q.TargetID() == "" && s.Kind != syntax.CreateView { // createView rejects an existing topic
		topics = append(topics, q.Target)
	}
	for _, topic := range topics {
		if _, mayBe := c.dropped[topic]; !mayBe {
			continue
		}
		current, err := c.access(ctx, topic)
		switch table, found := c.dropped.Of(topic, current.id); {
		case err != nil:
			return err
		// Read as a plain topic, the records of a table with a key would give its old versions and deletions as rows.
		case found && (!table.Declared || table.Keyed && topic != q.Target):
			return sqlstate.Errorf(sqlstate.UndefinedTable, "table %[1]q does not exist: it was dropped\n"+
				"Its topic still has the records. A table WITH (topic = '%[1]s') reads them, and "+
				"`ottla topic delete %[1]s` deletes them.", topic)
		}
	}
	return nil
}

// topicIsTaken returns the error for a materialized view with the name of a topic, which a dropped table may have left.
func (c *call) topicIsTaken(ctx context.Context, s syntax.Statement, topic string) error {
	current, err := c.access(ctx, topic)
	if table, found := c.dropped.Of(topic, current.id); err == nil && found && !table.Declared {
		return syntax.CodedErrorf(sqlstate.DuplicateTable, s.Source, s.Name.Span,
			"topic %[1]q still has the records of the dropped table, and a materialized view creates its own topic; "+
				"choose another name, or delete them with `ottla topic delete %[1]s`", topic)
	}
	return syntax.Errorf(s.Source, s.Name.Span,
		"topic %q already exists; a materialized view creates its own topic, and INSERT INTO writes to an existing one",
		topic)
}

// markDropped precedes the tombstone of a table.
func (c *call) markDropped(ctx context.Context, table catalog.Entry) error {
	if table.Name != table.Table.Topic {
		return nil
	}
	topic, err := c.access(ctx, table.Name)
	if err != nil || !topic.exists {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	// The topic of an emptied table has rows that a user has removed, even if an application created the topic.
	ownsTopic := table.Table.Start.In(topic.id) != nil || table.TopicID != nil && table.Owns(topic.id)
	if !ownsTopic && table.TopicID == nil {
		if ownsTopic, err = c.seemsToOwnTopic(ctx, table); err != nil {
			return err
		}
	}
	if !ownsTopic && c.Redeclares {
		return nil
	}
	return catalog.MarkDropped(ctx, c.Connect, table.Name,
		catalog.DroppedTable{TopicID: topic.id[:], Declared: !ownsTopic, Keyed: len(table.Table.PrimaryKey) > 0})
}

// namesTopic reports whether a CREATE TABLE asks for the records of an existing topic: by the option topic, or because
// it takes its columns or its rows from them.
func namesTopic(s syntax.Statement, t sql.Table) bool {
	return t.InferredColumns || t.Format == sql.FormatDebezium ||
		slices.ContainsFunc(s.Options, func(o syntax.Option) bool { return strings.EqualFold(o.Name.Text, "topic") })
}

// seemsToOwnTopic is for the stored tables that do not record whether they have created their topic. Such a table has
// no options, and its topic sets each of tableTopicConfigs, although two of the values are Kafka's defaults.
func (c *call) seemsToOwnTopic(ctx context.Context, table catalog.Entry) (bool, error) {
	if s, err := syntax.ParseAt(table.Text, 0); err != nil || !sql.NeedsTopic(s, nil) {
		return false, nil
	}
	described, err := admin.ConfigsOf(ctx, c.client, admin.ConfigQuery{}, admin.TopicResource(table.Name))
	// Dropping a table needs neither the right DescribeConfigs nor the topic.
	if errclass.Denied(err) || errors.Is(err, kerr.UnknownTopicOrPartition) {
		return false, nil
	}
	unset := tableTopicConfigs()
	for _, config := range described.Entries {
		if config.Source == kmsg.ConfigSourceDynamicTopicConfig && ptr.Deref(config.Value) == unset[config.Name] {
			delete(unset, config.Name)
		}
	}
	return len(unset) == 0, err
}
