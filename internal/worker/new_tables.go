package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// A migration creates a table in a database that is captured as a whole. The table has no rows yet, so no record would
// create its topic or its copy in a target, and nothing would declare it in SQL. A tableWatch does for such a table
// what `ottla connect capture` does for the tables that exist when it runs.
//
// The watch belongs to the source's task, so one worker runs it, and only while the connector runs. It does not poll
// the database: the source reports when definitions have changed. Each step acts as the owner of the connector for
// which it is done, and can be repeated.

const (
	// tableQuietTime precedes each pass, so that one pass covers the statements of a migration.
	tableQuietTime = 500 * time.Millisecond
	// tableRestFactor is how many times as long as a pass the watch then rests, at most for maxTableRest.
	tableRestFactor = 4
	maxTableRest    = time.Minute
	// tableRefresh is the time between passes without a report. They find what a source does not report, such as an
	// empty collection of MongoDB.
	tableRefresh = 10 * time.Minute
	// tablePassTimeout leaves time for the first pass over thousands of tables.
	tablePassTimeout = 5 * time.Minute
)

// DeclareFunc brings the SQL tables of a capture up to date, with the clients that connect returns.
type DeclareFunc func(ctx context.Context, connect func(...kgo.Opt) (*kgo.Client, error), c restclient.Capture) error

// errTableWaits is the outcome of a pass that has left work for later, although nothing is wrong.
var errTableWaits = errors.New("a table is not ready")

type tableWatch struct {
	w      *Worker
	source *prepared
	runner *runner
	// created has the topics that the watch has created.
	created map[string]bool
	// copied has the tables that a sink has, by the sink's name and revision and the table's topic.
	copied map[copiedTable]bool
}

type copiedTable struct {
	sink     string
	revision int64
	topic    string
}

// watchTables runs until ctx ends. changed gets a signal when the source starts to stream, and after each change.
func (w *Worker) watchTables(ctx context.Context, r *runner, p *prepared, changed <-chan struct{}) {
	t := &tableWatch{w: w, source: p, runner: r, created: map[string]bool{}, copied: map[copiedTable]bool{}}
	defer r.setTableWarning("")
	backoff := retry.Backoff{First: time.Second, Max: maxTableRest}
	var due <-chan time.Time // the first pass waits for the stream, so that it does not slow down the first snapshot
	for failures := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-due:
		}
		if retry.Sleep(ctx, tableQuietTime) != nil {
			return
		}
		started := time.Now()
		problems := t.pass(ctx)
		wait := tableRefresh
		if len(problems) > 0 {
			wait = backoff.Next()
		} else {
			backoff.Reset()
		}
		due = time.After(wait)

		// A first failure may be only a race with a migration, or with a sink that creates the same table.
		onlyWaits := func(err error) bool { return errors.Is(err, errTableWaits) }
		failure := errors.Join(slices.DeleteFunc(problems, onlyWaits)...)
		failures++
		if failure == nil {
			failures = 0
			r.setTableWarning("")
		} else if failures > 1 && ctx.Err() == nil {
			r.setTableWarning(fmt.Sprintf("%.*s", maxDetail, "new tables may be missing: "+failure.Error()))
		}
		if retry.Sleep(ctx, min(tableRestFactor*time.Since(started), maxTableRest)) != nil {
			return
		}
	}
}

// pass returns the problems of its steps. A problem with one target keeps neither SQL nor the other targets waiting.
func (t *tableWatch) pass(ctx context.Context) (problems []error) {
	ctx, cancel := context.WithTimeout(ctx, tablePassTimeout)
	defer cancel()
	settings, err := t.w.client(t.source, "admin", store.NoTask)
	if err != nil {
		return []error{err}
	}
	client, err := settings.Open()
	if err != nil {
		return []error{err}
	}
	defer client.Close()
	ends, err := endOffsets(ctx, client, t.source.Common.Original()["topic.prefix"])
	if err != nil {
		return []error{fmt.Errorf("cannot list the topics: %w", err)}
	}
	tables, err := t.describe(ctx, ends)
	if err != nil {
		return []error{fmt.Errorf("cannot describe the tables: %w", err)}
	}

	needs := map[string]restclient.TableNeed{}
	var empty []connect.CapturedTable
	repairs := t.runner.meter.Details().Tables
	for _, table := range tables {
		switch {
		case table.Skipped != "" || table.Key == nil:
			continue
		case lacksRows(table, ends[table.Topic], repairs):
			// Its SQL table would give wrong results. Its first record creates its topic and its copies.
			problems = append(problems, errTableWaits)
			continue
		case ends[table.Topic] == 0:
			if err := t.createTopic(ctx, client, table.Topic, ends); err != nil {
				problems = append(problems, err)
				continue
			}
			empty = append(empty, table)
		}
		needs[table.Topic] = restclient.TableFollowed
		if t.created[table.Topic] {
			needs[table.Topic] = restclient.TableWithNewTopic
		}
	}
	if err := t.declare(ctx, settings, tables, needs); err != nil {
		problems = append(problems, fmt.Errorf("in SQL: %w; to do without SQL tables, set %s=%s",
			err, spec.NewTablesProperty, spec.NewTablesCopy))
	}
	connectors, _ := t.w.configs.All()
	for _, c := range connectors {
		if c.Config[spec.CopyOfProperty] != t.source.name {
			continue
		}
		if err := t.copyTo(ctx, c, empty); err != nil {
			problems = append(problems, fmt.Errorf("in the target of %s: %w", c.Name, err))
		}
	}
	return problems
}

// lacksRows reports whether a table has rows that the source has yet to write to its topic, which ends at an offset.
func lacksRows(table connect.CapturedTable, end int64, repairs []connectstatus.Table) bool {
	isBeingRead := slices.ContainsFunc(repairs, func(r connectstatus.Table) bool {
		return r.Table == table.Name && (r.State == connectstatus.TableWaiting || r.State == connectstatus.TableReading)
	})
	return !table.Empty && (end == 0 || isBeingRead)
}

// endOffsets returns the sum of the end offsets of each topic with a prefix.
func endOffsets(ctx context.Context, client *kgo.Client, prefix string) (map[string]int64, error) {
	topics, err := admin.ReadTopicRights(ctx, client)
	var names []string
	for _, topic := range topics {
		if strings.HasPrefix(topic.Name, prefix) {
			names = append(names, topic.Name)
		}
	}
	ends := map[string]int64{}
	if err != nil || len(names) == 0 { // a request without topics would list all
		return ends, err
	}
	listed, err := kadm.NewClient(client).ListEndOffsets(ctx, names...)
	listed.Each(func(o kadm.ListedOffset) { ends[o.Topic] += o.Offset })
	return ends, cmp.Or(err, listed.Error())
}

// watchingHost is the connect.Host of a description that no user waits for; see cdc.InBackground.
type watchingHost struct {
	describingHost
	ends map[string]int64
}

// HasRecords reports whether a topic has ever had a record.
func (h watchingHost) HasRecords(topic string) bool { return h.ends[topic] > 0 }

func (t *tableWatch) describe(ctx context.Context, ends map[string]int64) (tables []connect.CapturedTable, _ error) {
	env := t.w.env(t.source, store.NoTask, nil)
	env.Host = watchingHost{describingHost{Host: env.Host, worker: t.w, config: t.source}, ends}
	err := task.Protect(func() (err error) {
		tables, err = t.source.Connector.Describe(ctx, env)
		return err
	})
	return tables, err
}

// createTopic creates a missing topic as the task would at the first record.
func (t *tableWatch) createTopic(ctx context.Context, client *kgo.Client, name string, ends map[string]int64) error {
	if _, exists := ends[name]; exists {
		return nil
	}
	topic, hasSettings := t.source.NewTopic(name)
	if !hasSettings || !t.w.settings.Bool("topic.creation.enable") {
		return fmt.Errorf("topic %s is missing; create it, or let the connector do so with topic.creation.default.*",
			name)
	}
	if err := topic.Create(ctx, kadm.NewClient(client)); err != nil {
		return err
	}
	t.created[name] = true
	t.runner.log().Info("created the topic of a new table", "topic", name)
	return nil
}

func (t *tableWatch) declare(
	ctx context.Context, settings task.Client, tables []connect.CapturedTable, needs map[string]restclient.TableNeed,
) error {
	mode := t.source.Common.String(spec.NewTablesProperty)
	if t.w.cfg.DeclareTables == nil || mode == spec.NewTablesCopy {
		return nil
	}
	capture := restclient.Capture{
		Connector:     t.source.name,
		DefaultSchema: t.source.Common.String(spec.DefaultSchemaProperty),
		Needs:         needs,
		Adopted:       mode == "",
	}
	for _, table := range tables {
		described, err := newCapturedTable(table)
		if err != nil {
			return err
		}
		capture.Tables = append(capture.Tables, described)
	}
	return t.w.cfg.DeclareTables(ctx, func(more ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(slices.Concat(settings.Options, more)...)
	}, capture)
}

// copyTo has a sink create the copies of empty tables. Their topics have never had a record, so a missing copy has lost
// no rows.
func (t *tableWatch) copyTo(ctx context.Context, c store.Connector, empty []connect.CapturedTable) error {
	key := func(table connect.CapturedTable) copiedTable { return copiedTable{c.Name, c.Revision, table.Topic} }
	sink, err := t.w.prepareConnector(c)
	if err != nil || connect.Errors(sink.Problems) != nil || sink.Connector.CreateTables == nil {
		return nil // the sink's own status shows what is wrong with its config
	}
	tables := slices.DeleteFunc(slices.Clone(empty), func(table connect.CapturedTable) bool {
		return t.copied[key(table)] || !sink.Selects(table.Topic)
	})
	switch {
	case len(tables) == 0 || c.Config["transforms"] != "":
		return nil
	case c.Target != store.Started: // a paused sink must not change its target
		return errTableWaits
	}
	if sink.owner, err = t.w.configOwner(c); err != nil {
		return err
	}
	if tables, err = t.readableBy(ctx, sink, tables); err != nil || len(tables) == 0 {
		return err
	}

	var outcomes []error
	err = task.Protect(func() (err error) {
		outcomes, err = sink.Connector.CreateTables(ctx, t.w.env(sink, store.NoTask, nil), tables)
		return err
	})
	for i, outcome := range outcomes {
		if problem, _ := errors.AsType[connect.Problem](outcome); outcome == nil || problem.Warning {
			t.copied[key(tables[i])] = true
		} else if err == nil {
			err = fmt.Errorf("%s: %w", tables[i].Name, outcome)
		}
	}
	if err != nil {
		return errors.New(sink.redact(err.Error()))
	}
	return nil
}

// readableBy returns the tables whose topics a sink may read. Any user can name a source in the config of a sink, and
// must not learn its columns that way.
func (t *tableWatch) readableBy(
	ctx context.Context, sink *prepared, tables []connect.CapturedTable,
) ([]connect.CapturedTable, error) {
	settings, err := t.w.client(sink, "consumer", store.NoTask)
	if err != nil {
		return nil, err
	}
	client, err := kgo.NewClient(settings.Options...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var topics []string
	for _, table := range tables {
		topics = append(topics, table.Topic)
	}
	rights, err := admin.ReadTopicRights(ctx, client, topics...)
	readable := map[string]bool{}
	for _, topic := range rights {
		if topic.Err != nil && !errclass.Denied(topic.Err) { // a broker may not know a new topic yet
			err = errTableWaits
		}
		readable[topic.Name] = topic.Err == nil && topic.Allows(kmsg.ACLOperationRead)
	}
	return slices.DeleteFunc(tables, func(table connect.CapturedTable) bool { return !readable[table.Topic] }), err
}
