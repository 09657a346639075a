package iceberg

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/verify"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/keyindex"
)

// `ottla connect verify` finds rows of an upsert table that are missing, extra or different, for example after a manual
// DELETE. It replays the topics into a history with the expected row of each key, and compares that with the table's
// rows.
//
// The connector keeps running meanwhile. A snapshot stores the offsets of its records, so the comparison is made at
// exactly these offsets, and later records count as pending instead of as differences. A "limit" in a result is a
// reason why the comparison is not conclusive.

// repairAdvice explains why --repair does nothing. Only the task may commit, because its key index and its offsets must
// see every change.
const repairAdvice = "--repair does not write to Iceberg tables. To write the rows again, run `ottla connect snapshot` " +
	"for the connector that captures them, or produce their records again; delete extra rows with a query engine"

// A verification is one run of the comparison. It has a sink of its own, so that records are routed and encoded exactly
// as in the task, but it never writes.
type verification struct {
	*sink
	run       *verify.Run
	verified  map[*table]*verifiedTable
	committed map[connect.TopicPartition]int64 // the offsets of the group; nil without a name format
	failed    map[string]error                 // by topic: why its table could not be compared

	precedesStart func(connect.Origin) bool // may be nil
}

// A verifiedTable is a table together with the rows that it should have according to its topics.
type verifiedTable struct {
	*upserter
	history  *verify.History
	comparer *verify.Comparer
	topics   []string // that have records for it
	pending  int64    // records after the table's offsets
	limit    string   // why the table cannot be compared, or ""
	hasRows  bool     // some record writes a row
}

func verifyTables(ctx context.Context, env connect.Env, worker *connect.Verification) ([]connect.Comparison, error) {
	catalog, err := openCatalog(ctx, env)
	if err != nil {
		return nil, err
	}
	defer closeCatalog(catalog)
	return verifyIn(ctx, env, worker, catalog)
}

func verifyIn(
	ctx context.Context, env connect.Env, worker *connect.Verification, catalog iceberg.Catalog,
) ([]connect.Comparison, error) {
	if !isUpsert(env.Config) {
		return nil, fmt.Errorf("the sink appends a row for each record, so its tables cannot be compared by key; "+
			"that needs %s=true", upsertProperty)
	}
	opened, err := newSink(ctx, env, nil, catalog)
	if err != nil {
		return nil, err
	}
	defer opened.Close()
	run, err := verify.Start(env, worker)
	if err != nil {
		return nil, err
	}
	defer run.Close()
	v := &verification{
		sink:     opened.(*sink),
		run:      run,
		verified: map[*table]*verifiedTable{},
		failed:   map[string]error{},

		precedesStart: worker.PrecedesStart,
	}
	return v.compareAll(ctx, worker)
}

func (v *verification) compareAll(
	ctx context.Context, worker *connect.Verification,
) (results []connect.Comparison, _ error) {
	// The copy of a database is usually verified right after it has started, when no table has a commit. Wait for a
	// commit, so that there is something to compare.
	if v.database != nil {
		var err error
		if v.committed, _, err = worker.AwaitCommit(ctx); err != nil {
			return nil, err
		}
	}
	// Open all tables of dynamic routing before reading the topics, so that no snapshot has records beyond the offsets
	// that are read.
	if _, err := v.tablesOf(ctx, ""); err != nil {
		return nil, err
	}
	err := v.run.Finish(ctx, worker.Topics, func(r *connect.SinkRecord) error {
		if v.failed[r.Origin.Topic] != nil {
			return nil
		}
		err := v.add(ctx, r)
		// The task would reject this record too, so it is counted and does not end the verification.
		if err != nil && isBadRecord(err) {
			v.run.Reject(r)
			return nil
		}
		if err != nil && v.concernsOneTable(err) {
			v.failed[r.Origin.Topic] = err
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	// An error in one table becomes a limit of its result, and the other tables are still compared.
	for _, name := range slices.Sorted(maps.Keys(v.tables)) {
		c := v.verifiedTableOf(v.tables[name])
		topics := v.topicsOf(c, worker.Topics)
		if v.database != nil && len(topics) == 0 {
			continue // the user has removed the table from the copy
		}
		result, err := v.compare(ctx, c, worker.Topics)
		result.Table = name
		result.Topics = topics
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			result.Limits = []string{err.Error()}
		}
		if result.Missing+result.Extra+result.Different > 0 {
			result.Advice = append(result.Advice, repairAdvice)
		}
		results = append(results, result)
	}
	return v.accountForTopics(ctx, results, worker.Topics), nil
}

func (v *verification) verifiedTableOf(t *table) *verifiedTable {
	if c := v.verified[t]; c != nil {
		return c
	}
	c := &verifiedTable{
		upserter: t.mode.(*upserter),
		history:  v.run.NewHistory(v.env.Config.String(placeholderProperty)),
		comparer: v.run.NewComparer(),
	}
	if t.meta == nil || len(t.offsets.Partitions) == 0 || len(c.idColumns()) == 0 {
		c.limit = "the sink has not committed to it yet"
	}
	v.verified[t] = c
	return c
}

func (v *verification) add(ctx context.Context, r *connect.SinkRecord) error {
	if err := restoreValues(r); err != nil {
		return err
	}
	destinations, err := v.route(ctx, r)
	if err != nil {
		return err
	}
	isLeftOut := v.precedesStart != nil && v.precedesStart(r.Origin) &&
		r.Origin.Offset < v.committed[r.Origin.TopicPartition]
	for _, t := range destinations {
		c := v.verifiedTableOf(t)
		// If all rows were deleted before the sink's start, no commit ever follows, and the empty table is complete.
		if isLeftOut && t.meta != nil && len(c.idColumns()) > 0 {
			c.limit = ""
		}
		pending := c.pending
		if err := c.add(ctx, r, v.upserts.change.op, isLeftOut); err != nil {
			return err
		}
		// The delete of a key without a row needs no commit, so only the group's offset shows that it is done.
		if v.upserts.change.op == opDelete && r.Origin.Offset < v.committed[r.Origin.TopicPartition] {
			c.pending = pending
		}
	}
	if !v.upserts.mayMove() {
		return nil
	}
	// A row whose route has changed is deleted from the topic's other tables.
	tables, err := v.upserts.tablesWith(ctx, r.Origin.Topic, nil)
	for i := 0; i < len(tables) && err == nil; i++ {
		if c := v.verifiedTableOf(tables[i]); !slices.Contains(destinations, tables[i]) && !c.isOfOtherSource() {
			pending := c.pending
			err = c.add(ctx, r, opDelete, isLeftOut)
			c.pending = pending // the table's offsets only follow the records that change it
		}
	}
	return err
}

// add adds the task's current change to the table's history, with op as its operation. isLeftOut is set if the sink has
// passed the record without writing it, so that the table's offsets do not show it.
func (c *verifiedTable) add(ctx context.Context, r *connect.SinkRecord, op rowchange.Op, isLeftOut bool) (err error) {
	current := &c.task.change
	parsed, _ := verify.Parse(r) // for its time and its source; the sink has read the rest
	parsed.Op = op
	// A record beyond the table's stored offsets is "recent": the table is not expected to have it yet.
	parsed.Recent = !isLeftOut && !c.hasPassed()
	parsed.Row = nil
	if parsed.Recent {
		c.pending++
	}
	c.hasRows = c.hasRows || op == opUpsert || op == opPartial
	if !slices.Contains(c.topics, r.Origin.Topic) {
		c.topics = append(c.topics, r.Origin.Topic)
	}
	// Records with a former primary key can be ignored, because the source writes all rows again after it changes the
	// key.
	if c.limit != "" || c.hasFormerKey(current) {
		return nil
	}
	if op == opTruncate {
		return c.history.Add(&parsed)
	}
	// A MongoDB update without its document has no row, so only its record key can identify it.
	if op == opPartial {
		parsed.Key, err = c.keyOf(current.key)
	} else {
		parsed.Key, err = c.changedKey(ctx, current)
	}
	switch {
	case err != nil:
		return err
	// A row without a key for this table is a bad record, unless the task has yet to adapt the table to it, or the
	// source's primary key has changed.
	case parsed.Key == nil && op == opUpsert && !parsed.Recent && !c.hasOtherKey(current):
		return badRecord(errKeyLacksIDs)
	case parsed.Key == nil: // no row of the table can have this key
		return nil
	}
	// ID is the readable form of the key, for the report.
	parsed.ID = verify.RowOf(current.key.schema, current.key.value)
	if op == opUpsert {
		row, _ := c.rowWithIDs(current) // changedKey has made the same call
		parsed.Row = verify.RowOf(row.schema, row.value)
		parsed.ID = nil
		for _, name := range c.keys.names {
			id, _ := c.idField(row.value, name)
			parsed.ID = append(parsed.ID, verify.Field{Name: name, Value: id.value})
		}
	}
	return c.history.Add(&parsed)
}

// coverageOf returns the subscribed topics of a table, and the reason why the table may rightly have rows that are not in
// these topics, or "".
func (v *verification) coverageOf(t *table, subscribed []string) (topics []string, reason string) {
	for key := range t.offsets.Partitions {
		topic := partitionOfKey(key).Topic
		if !slices.Contains(subscribed, topic) {
			reason = fmt.Sprintf("it also has rows of topic %s, which the sink no longer reads", topic)
		} else if !slices.Contains(topics, topic) {
			topics = append(topics, topic)
		}
	}
	for property := range t.meta.Metadata.Properties {
		other, isWriter := strings.CutPrefix(property, offsetsPrefix)
		_, branch, _ := strings.Cut(other, "/")
		_, ownBranch, _ := strings.Cut(t.offsetsProperty, "/")
		if isWriter && property != t.offsetsProperty && branch == ownBranch {
			reason = fmt.Sprintf("connector %s also writes to it", other)
		}
	}
	if expired := v.run.ExpiredTopics(topics); expired != "" {
		reason = expired
	}
	return topics, reason
}

func (v *verification) compare(ctx context.Context, c *verifiedTable, subscribed []string) (connect.Comparison, error) {
	name := c.table.settings.name.String()
	limited := connect.Comparison{Table: name, Topics: c.history.Topics, Pending: c.pending, Limits: []string{c.limit}}
	// A table without a commit is correct if its topics have no rows either.
	if topics := v.topicsOf(c, subscribed); c.limit != "" && len(topics) > 0 && !c.hasRows && c.table.hasNoRows() {
		return connect.Comparison{Limits: v.limitsOfEmpty(topics)}, nil
	}
	if c.limit != "" {
		return limited, nil
	}
	if err := c.bindKeys(); err != nil {
		return limited, err
	}
	d := newDigester(c)
	if err := d.addTable(ctx, v.run); errors.Is(err, keyindex.ErrEqualityDeletes) {
		limited.Limits[0] = err.Error()
		return limited, nil
	} else if err != nil {
		return limited, err
	}
	var topics []string
	topics, c.comparer.Partial = v.coverageOf(c.table, subscribed)
	if err := c.history.Versions(ctx, "summing up the records of "+name, d.addVersion); err != nil {
		return limited, err
	}
	result, err := c.comparer.Compare(ctx, name, topics)
	result.Pending = c.pending
	// The table was emptied for a new primary key, and the source has not sent its rows again yet.
	if cause := c.table.meta.Metadata.Properties[c.table.rekeyedProperty()]; cause != "" {
		result.Limits = append(result.Limits, cause)
	}
	// The history has one row for each key, as the table has, so it cannot show the rows that were lost.
	if cause := c.overwritten(); cause != "" {
		result.Limits = append(result.Limits, cause)
	}
	return result, err
}
