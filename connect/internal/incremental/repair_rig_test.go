package incremental_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// rig is a worker with a connector "c" that captures the tables s.a and s.b of a database in memory.
type rig struct {
	*testing.T
	bootstrap string
	client    *kgo.Client
	props     map[string]string
	config    map[string]string
	worker    *workertest.Worker

	mu       sync.Mutex
	rows     map[string]map[int]string
	log      []logEntry
	dropped  string // the name of a table that the stream does not follow
	textKeys bool
	obstacle string
	chunks   int    // how many more may be read; negative for no limit
	decoding func() // runs once, when a sweep first decodes a value before the mark

	snapshotEnd chan struct{} // if set, the source starts with a snapshot, which ends when the channel is closed
}

// logEntry is a change. Without an operation, it is a rename or a fault.
type logEntry struct {
	table   string
	op      cdc.Op
	id      int
	value   string
	fault   cdc.Fault
	newName string
}

func newRig(t *testing.T, workerProps ...string) *rig {
	t.Parallel()
	cluster := ottlatest.NewCluster(t, ottlatest.Property("group.initial.rebalance.delay.ms", "0"),
		ottlatest.Property("offsets.topic.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.num.partitions", "1"))
	r := &rig{T: t, bootstrap: cluster.Bootstrap()[0], rows: map[string]map[int]string{"a": {}, "b": {}}, chunks: -1}
	r.props = with(testbed.WorkerProperties(r.bootstrap, "g"), append(workerProps, "offset.flush.interval.ms", "20")...)
	r.config = map[string]string{
		"connector.class": "test.Memory", "topic.prefix": "p",
		"value.converter": "test.Watched", "value.converter.schemas.enable": "true",
	}
	var err error
	r.client, err = kgo.NewClient(kgo.SeedBrokers(r.bootstrap))
	r.check(err)
	t.Cleanup(r.client.Close)
	return r
}

func with(base map[string]string, pairs ...string) map[string]string {
	all := maps.Clone(base)
	for pair := range slices.Chunk(pairs, 2) {
		all[pair[0]] = pair[1]
	}
	return all
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// start starts a worker, and gives the connector more properties.
func (r *rig) start(properties ...string) {
	watched := convert.JSON()
	plain := watched.New
	watched.Class = "test.Watched"
	watched.Aliases = nil
	watched.New = func(env connect.Env) (connect.Converter, error) {
		c, err := plain(env)
		return watchedConverter{c, r}, err
	}
	plugins := debezium.Plugins().With(connect.Plugins{
		Connectors: []connect.Connector{
			{Class: "test.Memory", Config: cdc.Properties(), Source: r.capture},
			{Class: "test.Idle", Source: func(ctx context.Context, _ connect.Env, _ connect.SourceTask) error {
				<-ctx.Done()
				return nil
			}},
		},
		Converters: []connect.Plugin[connect.Converter]{watched},
	})
	r.worker = workertest.Start(r.T, r.props, plugins)
	r.config = with(r.config, properties...)
	r.worker.Put("c", r.config)
}

type watchedConverter struct {
	connect.Converter
	rig *rig
}

func (c watchedConverter) Decode(ctx context.Context, t connect.Target, data []byte) (*connect.Schema, any, error) {
	var hook func()
	if strings.Contains(string(data), `"op":"c"`) {
		c.rig.locked(func() {
			hook = c.rig.decoding
			c.rig.decoding = nil
		})
	}
	if hook != nil {
		hook()
	}
	return c.Converter.Decode(ctx, t, data)
}

// insert adds rows with events.
func (r *rig) insert(table, value string, ids ...int) {
	r.locked(func() {
		for _, id := range ids {
			r.rows[table][id] = value
			r.log = append(r.log, logEntry{table: table, op: cdc.Create, id: id, value: value})
		}
	})
}

// replace replaces the rows of a table without events. The source notices the fault, unless it is empty.
func (r *rig) replace(table string, fault cdc.Fault, rows map[int]string) {
	r.locked(func() {
		r.rows[table] = rows
		if fault != "" {
			r.log = append(r.log, logEntry{table: table, fault: fault})
		}
	})
}

// records returns the committed records of a topic, such as "c 1 x", or "- 1" for a tombstone.
func (r *rig) records(name string) (list []string, raw []*kgo.Record) {
	ends, err := kadm.NewClient(r.client).ListCommittedOffsets(r.Context(), name)
	if err != nil || ends.Error() != nil {
		return nil, nil
	}
	topic := fetch.NewTopic(fetch.Via(r.client), name)
	for partition := range int32(len(ends[name])) {
		whole := fetch.Range{From: fetch.At(fetch.Earliest), To: ends[name][partition].Offset}
		if whole.To == 0 {
			continue
		}
		r.check(fetch.ReadRange(r.Context(), topic, partition, whole, fetch.Config{}, func(record *kgo.Record) error {
			list = append(list, describe(record))
			raw = append(raw, record)
			return nil
		}))
	}
	return list, raw
}

func describe(r *kgo.Record) string {
	type row struct{ V string }
	var key struct{ Payload struct{ ID json.RawMessage } }
	var value struct {
		Payload struct {
			row
			Op            string
			Deleted       string `json:"__deleted"`
			Before, After row
		}
	}
	_ = json.Unmarshal(r.Key, &key) // either may be null
	_ = json.Unmarshal(r.Value, &value)
	v := value.Payload
	if r.Value == nil {
		v.Op = "-"
	}
	text := fmt.Sprintln(v.Op, v.Deleted, string(key.Payload.ID), v.V+v.Before.V+v.After.V)
	return strings.Join(strings.Fields(text), " ")
}

// expect waits until a topic has exactly these records.
func (r *rig) expect(topic, want string) {
	r.Helper()
	wait.For(r, "the records of "+topic, func() error {
		if list, _ := r.records(topic); strings.Join(list, ", ") != want {
			return fmt.Errorf("got %q, want %q", strings.Join(list, ", "), want)
		}
		return nil
	})
}

func (r *rig) details() connectstatus.Details {
	if tasks := r.worker.Status("c").Tasks; len(tasks) > 0 {
		return tasks[0].Details
	}
	return connectstatus.Details{}
}

// expectStatus waits until the tables and warnings of the status contain all parts, or are empty if there are none.
func (r *rig) expectStatus(parts ...string) {
	r.Helper()
	wait.For(r, "the status", func() error {
		d := r.details()
		got := fmt.Sprint(d.Tables, d.Warnings)
		lacks := slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(got, part) })
		if lacks || len(parts) == 0 && (got != "[] []" || d.Activity == "") {
			return errors.New(got)
		}
		return nil
	})
}

func (r *rig) snapshot(tables ...string) error {
	return r.worker.Try("POST", "/connectors/c/snapshot", map[string]any{"tables": tables}, nil)
}

type memoryOffset struct {
	Next     int    `json:"next"`
	Warnings string `json:"warnings"`
	Repairs  string `json:"repairs"`
	Requests string `json:"requests"`
}

// memorySource is a run of the connector.
type memorySource struct {
	rig      *rig
	settings *cdc.Settings
	task     connect.SourceTask
	emitter  *cdc.Emitter
	next     int
	requests *incremental.Requests
}

func (r *rig) capture(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	settings, _ := cdc.NewSettings(env.Config)
	s := &memorySource{rig: r, settings: settings, task: task, emitter: cdc.NewEmitter(settings, "memory", env, task)}
	var stored memoryOffset
	found, err := task.Offset(ctx, "{}", &stored)
	if err != nil {
		return err
	}
	s.next = stored.Next
	s.requests, err = incremental.ParseRequests(stored.Requests)
	_, invalid := s.emitter.Warnings.Restore(stored.Warnings)
	err = errors.Join(err, invalid, s.emitter.Repairs.Restore(stored.Repairs, found))
	if err == nil && r.snapshotEnd != nil {
		err = s.snapshot(ctx)
	}
	for err == nil {
		if err = s.step(ctx); err == nil {
			env.Host.Report(connect.Progress{Activity: "streaming", Warnings: s.emitter.Warnings.Messages()})
			err = retry.Sleep(ctx, 2*time.Millisecond)
		}
	}
	return err
}

// snapshot writes 200 rows of s.a.
func (s *memorySource) snapshot(ctx context.Context) (err error) {
	s.emitter.Repairs.BeginSnapshot(ctx, s.Followed(), nil)
	for id := 0; id < 200 && err == nil; id++ {
		s.rig.locked(func() { err = s.emit(ctx, logEntry{table: "a", op: cdc.Read, id: id}) })
	}
	select {
	case <-s.rig.snapshotEnd:
	case <-ctx.Done():
	}
	return errors.Join(err, s.emitter.Repairs.EndSnapshot(ctx))
}

// step streams the log to its end, and then reads a chunk of two rows.
func (s *memorySource) step(ctx context.Context) error {
	if err := s.emitter.Repairs.Poll(ctx, s); err != nil {
		return err
	}
	s.requests, _ = s.requests.Follow(s.emitter.Repairs)
	s.rig.mu.Lock()
	defer s.rig.mu.Unlock()
	for _, e := range s.rig.log[s.next:] {
		s.next++
		if e.newName != "" {
			s.emitter.Repairs.NoteRename(tableID(e.table), tableID(e.newName), 0)
			s.rig.dropped = e.table
		} else if e.op == 0 {
			message := e.table + " has changed"
			s.emitter.Warnings.Add(cdc.Warning{Fault: e.fault, Table: tableID(e.table), Message: message})
			s.task.Advance(s.Position())
		} else if err := s.emit(ctx, e); err != nil {
			return err
		}
	}
	if !s.requests.Active() || s.rig.chunks == 0 {
		return nil
	}
	s.rig.chunks--
	request := s.requests.Tables[0]
	ids := slices.Sorted(maps.Keys(s.rig.rows[request.Table]))[s.requests.Rows:]
	s.emitter.Repairs.BeginChunk(request.Repair, len(ids) <= 2)
	for _, id := range ids[:min(2, len(ids))] {
		after := *s.requests
		after.Rows++
		s.requests = &after
		row := logEntry{table: request.Table, op: cdc.Read, id: id, value: s.rig.rows[request.Table][id]}
		if err := s.emit(ctx, row); err != nil {
			return err
		}
	}
	s.emitter.Repairs.EndChunk()
	if len(ids) <= 2 {
		s.requests = s.requests.Next()
	}
	s.task.Advance(s.Position())
	return nil
}

func tableID(name string) cdc.TableID { return cdc.TableID{Namespace: "s", Name: name} }

// emit needs the rig's lock.
func (s *memorySource) emit(ctx context.Context, e logEntry) error {
	text := &connect.Schema{Type: connect.TypeString}
	columns := []cdc.Column{{Name: "id", Schema: &connect.Schema{Type: connect.TypeInt64}}, {Name: "v", Schema: text}}
	row := []any{int64(e.id), e.value}
	if s.rig.textKeys {
		columns[0].Schema = text
		row[0] = strconv.Itoa(e.id)
	}
	source := cdc.Struct("Source", cdc.Required("name", connect.TypeString), cdc.Required("db", connect.TypeString),
		cdc.Required("table", connect.TypeString))
	table, err := s.settings.NewTable(tableID(e.table), columns, []string{"id"}, source)
	if err != nil {
		return err
	}
	if e.op == cdc.Truncate {
		row = nil
	}
	return s.emitter.Change(ctx, &cdc.Change{
		Table:    table,
		Op:       e.op,
		After:    row,
		Source:   &connect.Struct{Schema: source, Values: []any{"p", "s", e.table}},
		Position: func(cdc.Step) connect.Position { return s.Position() },
	})
}

func (s *memorySource) Tables(context.Context) ([]cdc.TableID, error) { return s.Followed(), nil }

func (s *memorySource) Followed() (ids []cdc.TableID) {
	ids = []cdc.TableID{tableID("a"), tableID("b")}
	s.rig.locked(func() { ids = slices.DeleteFunc(ids, func(id cdc.TableID) bool { return id.Name == s.rig.dropped }) })
	return ids
}

func (*memorySource) Ending(cdc.TableID) string { return stale.Dropped }

func (s *memorySource) Inspect(_ context.Context, id cdc.TableID) (facts cdc.TableFacts, _ error) {
	s.rig.locked(func() { facts = cdc.TableFacts{Obstacle: s.rig.obstacle, Rows: int64(len(s.rig.rows[id.Name]))} })
	return facts, nil
}

func (s *memorySource) Truncate(ctx context.Context, id cdc.TableID) (err error) {
	s.rig.locked(func() { err = s.emit(ctx, logEntry{table: id.Name, op: cdc.Truncate}) })
	return err
}

func (s *memorySource) Position() connect.Position {
	requests, _ := s.requests.Encode()
	return connect.Position{Partition: "{}", Offset: memoryOffset{
		Next:     s.next,
		Warnings: s.emitter.Warnings.Stored(),
		Repairs:  s.emitter.Repairs.Stored(),
		Requests: requests,
	}}
}
