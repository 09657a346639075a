package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/data/change"
)

// This file checks that the topics of a change-capture connector equal their tables. The running task reads each table
// and produces records as for a snapshot, but passes them here instead of writing them. Both sides have thus been
// through the same masks and transforms. The topic is then replayed to the latest row of each key, and compared.
//
// The application keeps writing meanwhile. Records after the end offsets from before the table's read are "recent": the
// table's row may be from before or after such a change, and both count as equal.

// Capture implements connect.Connector.Verify for change-capture connectors.
func Capture(ctx context.Context, env connect.Env, worker *connect.Verification) ([]connect.Comparison, error) {
	run, err := Start(env, worker)
	if err != nil {
		return nil, err
	}
	defer run.Close()
	c := &capture{run: run, properties: env.Config.Original(), byName: map[string]*capturedTopic{}}
	c.added = addedFields(c.properties)
	c.isMySQL = strings.Contains(strings.ToLower(c.properties["connector.class"]), "mysql")

	// Tables can share a topic, so all are read before any is compared.
	results := c.readTables(ctx, worker.Tables)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	for _, t := range c.topics {
		// The keys of the table that could not be read would all be reported as extra.
		if t.unread {
			results = append(results, t.skipped()...)
			continue
		}
		result, err := c.compare(ctx, t)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}

type capture struct {
	run        *Run
	properties map[string]string
	added      []string // the fields that transforms add to a row, and that describe its event
	isMySQL    bool
	topics     []*capturedTopic
	byName     map[string]*capturedTopic
	digest     Digest
	buffer     []byte
}

// A capturedTopic is a topic with the tables whose rows it has.
type capturedTopic struct {
	name   string
	tables []string // that have been read
	unread bool     // reading one of the topic's tables has failed
	// ends has the end offsets from before the read, at which the recent records start.
	ends     map[connect.TopicPartition]int64
	history  *History
	comparer *Comparer
}

func (t *capturedTopic) skipped() (results []connect.Comparison) {
	for _, table := range t.tables {
		limit := fmt.Sprintf("its topic %s also has the rows of a table that could not be read", t.name)
		results = append(results, connect.Comparison{Table: table, Topics: []string{t.name}, Limits: []string{limit}})
	}
	return results
}

// addedFields returns the names of the fields that the connector's transforms add to rows, such as __op. They describe
// the event, and must not be compared. The names come from the configuration, because real data can start with two
// underscores too, as Mongoose's __v does.
func addedFields(properties map[string]string) []string {
	const defaultPrefix = "__"
	names := []string{change.DeletedField, "_cdc"}
	for property, value := range properties {
		_, setting, _ := strings.Cut(strings.TrimPrefix(property, "transforms."), ".")
		switch {
		case !strings.HasPrefix(property, "transforms."):
		case setting == "timestamp.field", setting == "partition.field", setting == "offset.field": // of InsertField
			names = append(names, strings.TrimRight(strings.TrimSpace(value), "!?"))
		case setting == "add.fields", setting == "add.source.fields":
			prefix, hasPrefix := properties[property+".prefix"]
			if !hasPrefix {
				prefix = defaultPrefix
			}
			for item := range strings.SplitSeq(value, ",") {
				field, name, renamed := strings.Cut(strings.TrimSpace(item), ":")
				if !renamed {
					name = strings.ReplaceAll(field, ".", "_")
				}
				names = append(names, prefix+name)
			}
		}
	}
	return names
}

// topic returns the state of a topic. The first call records the topic's end offsets.
func (c *capture) topic(ctx context.Context, name string) (*capturedTopic, error) {
	if t := c.byName[name]; t != nil {
		return t, nil
	}
	partitions, err := c.run.worker.Partitions(ctx, name)
	if err != nil {
		return nil, err
	}
	placeholder, isSet := c.properties["unavailable.value.placeholder"]
	if !isSet {
		placeholder = change.DefaultPlaceholder
	}
	t := &capturedTopic{
		name:     name,
		ends:     map[connect.TopicPartition]int64{},
		history:  c.run.NewHistory(placeholder),
		comparer: c.run.NewComparer(),
	}
	t.comparer.TableIsSource = true
	for _, p := range partitions {
		t.ends[p.TopicPartition] = p.End
	}
	c.topics = append(c.topics, t)
	c.byName[name] = t
	return t, nil
}

// parse interprets a record of the topic, or of the read of a table.
func (c *capture) parse(r *connect.SinkRecord) (Change, error) {
	if err := exactvalue.Attach(&r.Record); err != nil {
		return Change{}, err
	}
	parsed, err := c.run.Parse(r)
	switch {
	case err != nil, parsed.Op == change.None, parsed.Op == change.Truncate:
		return parsed, err
	case r.Key == nil:
		return parsed, errors.New("its records have no key")
	}
	parsed.ID = RowOf(r.KeySchema, r.Key)
	parsed.Key = appendCanonical(nil, r.KeySchema, r.Key)
	if parsed.envelope {
		return parsed, nil
	}
	if text, isText := r.Value.(string); isText && strings.HasPrefix(text, "Struct{") {
		return parsed, errors.New("its value.converter writes text that cannot be read back as a row")
	}
	// An unwrapped row without a schema does not show whether it is a MongoDB document, so use the configuration.
	parsed.Relational = c.properties["mongodb.connection.string"] == ""
	parsed.Row = slices.DeleteFunc(parsed.Row, func(f Field) bool { return slices.Contains(c.added, f.Name) })
	return parsed, nil
}

func (c *capture) digestOf(row Row) *Digest {
	c.digest.Reset()
	for _, f := range row {
		if c.isMySQL {
			f.Value = mySQLJSON(f)
		}
		if f.Unknown { // the topic has lost the value, which counts as a difference
			c.digest.AddWrong(f.Name)
		} else if f.Value != nil {
			c.buffer = appendCanonical(c.buffer[:0], f.Schema, f.Value)
			c.digest.Add(f.Name, c.buffer)
		}
	}
	return &c.digest
}

// readTables adds the rows of tables to the comparers of their topics. It returns a result for each table that could
// not be read.
func (c *capture) readTables(ctx context.Context, tables []string) (unread []connect.Comparison) {
	reads := make([]connect.TableRead, len(tables))
	topics := make([][]*capturedTopic, len(tables))
	for i, table := range tables {
		reads[i] = c.read(ctx, table, &topics[i])
	}
	c.run.Begin("waiting for the task", 0)
	for i, err := range c.run.worker.ReadTables(ctx, reads) {
		if err != nil {
			unread = append(unread, connect.Comparison{Table: tables[i], Limits: []string{err.Error()}})
		}
		for _, t := range topics[i] {
			if err != nil {
				t.unread = true
			} else {
				t.tables = append(t.tables, tables[i])
			}
		}
	}
	return unread
}

// read returns the request to read a table without writing records. The request appends the topics of the table's rows
// to topics.
func (c *capture) read(ctx context.Context, table string, topics *[]*capturedTopic) connect.TableRead {
	use := func(name string) (*capturedTopic, error) {
		t, err := c.topic(ctx, name)
		if err == nil && !slices.Contains(*topics, t) {
			*topics = append(*topics, t)
		}
		return t, err
	}
	return connect.TableRead{
		Table: table,
		Start: func(topic string, rows int64) error {
			c.run.Begin("reading "+table, rows)
			_, err := use(topic)
			return err
		},
		Each: func(r *connect.SinkRecord) (bool, error) {
			t, err := use(r.Origin.Topic)
			if err != nil {
				return false, err
			}
			return false, c.addRow(ctx, t, r)
		},
	}
}

func (c *capture) addRow(ctx context.Context, t *capturedTopic, r *connect.SinkRecord) error {
	row, err := c.parse(r)
	if err != nil || row.Op != change.Upsert {
		return err
	}
	if t.history.SetColumns(&row) {
		return errors.New("its rows do not all have the same columns; if it was altered, run the comparison again")
	}
	if err := t.comparer.AddRow(row.Key, row.ID, c.digestOf(row.Row)); err != nil {
		return err
	}
	return c.run.Step(ctx)
}

// compare replays a topic and compares it with the rows that were read. If the user asked for a repair, it also repairs
// the differences.
func (c *capture) compare(ctx context.Context, t *capturedTopic) (result connect.Comparison, err error) {
	tables := strings.Join(t.tables, ", ")
	topics := []string{t.name}
	err = c.run.Finish(ctx, topics, func(r *connect.SinkRecord) error {
		parsed, err := c.parse(r)
		switch {
		case err != nil && r.Value != nil:
			c.run.Reject(r)
			return nil
		case err != nil: // a tombstone without a key deletes nothing
			return nil
		case parsed.source.Server != "" && parsed.source.Server != strings.TrimSpace(c.properties["topic.prefix"]):
			return nil // another connector, as for another shard, wrote the record
		}
		parsed.Recent = r.Origin.Offset >= t.ends[r.Origin.TopicPartition]
		return t.history.Add(&parsed)
	})
	if err != nil {
		return result, err
	}
	err = t.history.Versions(ctx, "summing up topic "+t.name, func(v *Version) error {
		return t.comparer.AddVersion(v, c.digestOf(v.Row))
	})
	if err != nil {
		return result, err
	}
	if result, err = t.comparer.Compare(ctx, tables, topics); err != nil {
		return result, err
	}
	if result.Missing > 0 && c.run.IsExpired(t.name) {
		result.Advice = append(result.Advice, fmt.Sprintf("the first records of topic %s have been deleted; "+
			"it keeps all keys with cleanup.policy=compact", t.name))
	}
	if c.run.worker.Repair && t.comparer.HasDifferences() {
		c.repair(ctx, t, &result)
	}
	return result, ctx.Err()
}

// repair has the task read the tables again and write the rows that differ. Writing the rows from here could overwrite
// a newer change that the task has streamed since.
func (c *capture) repair(ctx context.Context, t *capturedTopic, result *connect.Comparison) {
	for _, table := range t.tables {
		read := connect.TableRead{
			Table:      table,
			RemoveGone: result.Extra > 0,
			Start: func(_ string, rows int64) error {
				c.run.Begin("repairing "+table, rows)
				return nil
			},
			Each: func(r *connect.SinkRecord) (bool, error) {
				if err := c.run.Step(ctx); err != nil {
					return false, err
				}
				return t.comparer.Differs(appendCanonical(nil, r.KeySchema, r.Key))
			},
		}
		err := c.run.worker.ReadTable(ctx, read)
		if err != nil {
			result.Advice = append(result.Advice, fmt.Sprintf("the repair of %s has failed: %v", table, err))
		}
		result.Repaired = result.Repaired || err == nil
	}
}
