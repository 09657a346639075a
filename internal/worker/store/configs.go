package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/fetch"
)

// The target states of a connector.
const (
	Started = "STARTED"
	Paused  = "PAUSED"
	Stopped = "STOPPED"
)

// The prefixes of the keys in the config topic, which are also the kinds of its records. They are
// followed by a connector's name, by NAME-I for a task, or by a logger's name.
const (
	keyConnector   = "connector-"
	keyTarget      = "target-state-"
	keyTask        = "task-"
	keyCommit      = "commit-"
	keyFencing     = "tasks-fencing-"
	keyRestart     = "restart-connector-"
	keyTaskRestart = "restart-task-"
	keyLogger      = "logger-cluster-"
)

// writeTransactionTimeout is how long the open transaction of a crashed writer can block the
// readers of the config topic.
const writeTransactionTimeout = 10 * time.Second

// Connector is what the config topic holds about a connector. Its maps and slices are immutable.
// A revision is the offset of the record that set a value, plus one.
type Connector struct {
	Name     string
	Config   map[string]string
	Revision int64

	Target         string
	TargetRevision int64

	Tasks         []map[string]string
	TasksRevision int64

	// FencedTasks is the number of tasks that may have a transactional producer.
	FencedTasks    int
	FencedRevision int64

	Restart      Restart
	TaskRestarts map[int]int64 // the revisions of the requests to restart single tasks

	staged map[int]map[string]string // task configs, valid once a commit record follows
}

// Restart is a request to restart a connector.
type Restart struct {
	IncludeTasks bool  `json:"include-tasks"`
	OnlyFailed   bool  `json:"only-failed"`
	Revision     int64 `json:"-"`
}

// TasksCurrent reports whether the task configs were derived from the current config, and not by
// a Java worker, whose task configs mean something else.
func (c Connector) TasksCurrent() bool {
	return c.TasksRevision > c.Revision && (len(c.Tasks) == 0 || c.Tasks[0]["task.class"] == "")
}

// Configs is the config topic.
type Configs struct {
	log
	opts          []kgo.Opt
	transactionID string
	logger        *slog.Logger
	onLevel       func(logger, level string)
	writer        chan struct{} // held during Update; a channel, so that the wait can end with a context
	unfenced      bool          // the principal may not use the transactional ID; guarded by writer

	// These are guarded by mu. An entry without a Config is a connector that does not exist, but has
	// a target state or a count of fenced tasks.
	connectors map[string]Connector
	java       map[string]JavaName
	revision   int64
	loaded     bool // the records from before the start have been read; their log levels do not apply
}

// OpenConfigs reads the config topic of a group. It calls onLevel for each later request to change
// a log level.
func OpenConfigs(
	ctx context.Context, opts []kgo.Opt, t Topic, group string, logger *slog.Logger, onLevel func(logger, level string),
) (*Configs, error) {
	c := &Configs{
		opts: opts, transactionID: "connect-cluster-" + group, logger: logger, onLevel: onLevel,
		writer: make(chan struct{}, 1), connectors: map[string]Connector{}, java: map[string]JavaName{},
	}
	t.Partitions = 1 // revisions are offsets, so all records need one order
	if err := c.open(ctx, opts, t, c.apply); err != nil {
		return nil, err
	}
	ends, err := c.follower.Ends(ctx, fetch.ReadUncommitted)
	if err == nil && len(ends) != 1 {
		err = fmt.Errorf("config.storage.topic %s has %d partitions, but must have exactly one", t.Name, len(ends))
	}
	if err == nil {
		err = c.Sync(ctx)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loaded = true
	return c, nil
}

// Get returns a connector.
func (c *Configs) Get(name string) (Connector, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	found := c.connectors[name]
	return found, found.Config != nil
}

// All returns the connectors in the order of their names, and the revision of the whole topic.
func (c *Configs) All() (all []Connector, revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(c.connectors)) {
		if found := c.connectors[name]; found.Config != nil {
			all = append(all, found)
		}
	}
	return all, c.revision
}

// configValue has the members of all kinds of records.
type configValue struct {
	Properties map[string]string `json:"properties"`
	State      string            `json:"state"`
	StateV2    string            `json:"state.v2"`
	Tasks      int               `json:"tasks"`
	TaskCount  int               `json:"task-count"`
	Level      string            `json:"level"`
	Restart
}

// apply runs with c.mu held.
func (c *Configs) apply(r *kgo.Record) {
	c.revision = r.Offset + 1
	if name, ok := strings.CutPrefix(string(r.Key), keyJava); ok {
		c.applyJava(name, r)
		return
	}
	kind, name, task := parseConfigKey(string(r.Key))
	if kind == "" {
		return
	}
	var v configValue
	if r.Value != nil && json.Unmarshal(r.Value, &v) != nil {
		c.logger.Warn("skipping a malformed record in the config topic", "key", string(r.Key), "offset", r.Offset)
		return
	}
	if kind == keyLogger {
		if c.loaded {
			c.onLevel(name, v.Level)
		}
		return
	}

	next := c.connectors[name].with(kind, task, v, r.Value == nil, c.revision)
	next.Name = name
	next.Target = cmp.Or(next.Target, Started)
	c.connectors[name] = next
	if r.Value == nil && next.Config == nil && next.FencedTasks == 0 && next.Target == Started {
		delete(c.connectors, name)
	}
}

// with returns the connector after a record.
func (c Connector) with(kind string, task int, v configValue, deleted bool, revision int64) Connector {
	switch {
	case kind == keyConnector && deleted:
		// A new connector with this name has the same transactional IDs, and must fence the old tasks.
		return Connector{FencedTasks: c.FencedTasks}
	case kind == keyTarget:
		c.Target = cmp.Or(v.StateV2, v.State)
		c.TargetRevision = revision
	case deleted:
	case kind == keyConnector:
		c.Config = v.Properties
		c.Revision = revision
	case kind == keyTask:
		c.staged = withEntry(c.staged, task, v.Properties)
	case kind == keyCommit:
		// Task configs take effect together, so that no worker runs a mix of old and new ones.
		c.Tasks = nil
		c.TasksRevision = revision
		for i := range v.Tasks {
			if c.staged[i] == nil { // compaction removed it; the connector's owner writes a new set
				c.Tasks = nil
				c.TasksRevision = 0
				break
			}
			c.Tasks = append(c.Tasks, c.staged[i])
		}
	case kind == keyFencing:
		c.FencedTasks = v.TaskCount
		c.FencedRevision = revision
	case kind == keyRestart:
		c.Restart = Restart{v.IncludeTasks, v.OnlyFailed, revision}
	case kind == keyTaskRestart:
		c.TaskRestarts = withEntry(c.TaskRestarts, task, revision)
	}
	return c
}

// withEntry returns a copy of m with one more entry, because callers of Get share the old map.
func withEntry[V any](m map[int]V, key int, value V) map[int]V {
	next := map[int]V{}
	maps.Copy(next, m)
	next[key] = value
	return next
}

// parseConfigKey returns the kind "" for a key that it does not know.
func parseConfigKey(key string) (kind, name string, task int) {
	for _, kind := range []string{
		keyConnector, keyTarget, keyCommit, keyFencing, keyRestart, keyLogger,
	} {
		if name, ok := strings.CutPrefix(key, kind); ok {
			return kind, name, 0
		}
	}
	for _, kind := range []string{keyTask, keyTaskRestart} {
		if rest, ok := strings.CutPrefix(key, kind); ok {
			if name, task, ok := cutTask(rest); ok {
				return kind, name, task
			}
		}
	}
	return "", "", 0
}

func taskKey(kind, name string, task int) string { return fmt.Sprintf("%s%s-%d", kind, name, task) }

// cutTask splits "NAME-I" at the last hyphen, because a name may contain others.
func cutTask(text string) (name string, task int, ok bool) {
	i := strings.LastIndexByte(text, '-')
	task, err := strconv.Atoi(text[i+1:])
	return text[:max(i, 0)], task, i >= 0 && err == nil
}

// Batch collects the records of one update.
type Batch struct{ records []*kgo.Record }

func (b *Batch) add(key string, value any) {
	r := &kgo.Record{Key: []byte(key)}
	if value != nil {
		r.Value = mustMarshal(value)
	}
	b.records = append(b.records, r)
}

// PutConfig sets a connector's config.
func (b *Batch) PutConfig(name string, config map[string]string) {
	b.add(keyConnector+name, map[string]any{"properties": config})
}

// PutTarget sets a connector's target state.
func (b *Batch) PutTarget(name, target string) {
	old := target // workers before Kafka 3.5 do not know STOPPED
	if target == Stopped {
		old = Paused
	}
	b.add(keyTarget+name, map[string]string{"state": old, "state.v2": target})
}

// PutTasks replaces a connector's task configs.
func (b *Batch) PutTasks(name string, tasks []map[string]string) {
	for i, config := range tasks {
		b.add(taskKey(keyTask, name, i), map[string]any{"properties": config})
	}
	b.add(keyCommit+name, map[string]int{"tasks": len(tasks)})
}

// PutFenced records that the producers of earlier tasks are fenced, and how many tasks follow.
func (b *Batch) PutFenced(name string, tasks int) {
	b.add(keyFencing+name, map[string]int{"task-count": tasks})
}

// PutRestart requests the restart of a connector.
func (b *Batch) PutRestart(name string, r Restart) { b.add(keyRestart+name, r) }

// PutTaskRestart requests the restart of one task.
func (b *Batch) PutTaskRestart(name string, task int) {
	b.add(taskKey(keyTaskRestart, name, task), struct{}{})
}

// PutLevel requests a log level on all workers.
func (b *Batch) PutLevel(logger, level string) {
	b.add(keyLogger+logger, map[string]string{"level": level})
}

// Delete removes a connector, and its task configs, which repeat its secrets.
func (b *Batch) Delete(c Connector) {
	b.add(keyConnector+c.Name, nil)
	b.add(keyTarget+c.Name, nil)
	b.add(keyCommit+c.Name, nil)
	for task := range c.staged {
		b.add(taskKey(keyTask, c.Name, task), nil)
	}
	for task := range c.TaskRestarts {
		b.add(taskKey(keyTaskRestart, c.Name, task), nil)
	}
}

// Update is an atomic read-modify-write that any worker may call. All workers write with one
// transactional ID. Update takes it over, which fences the previous writer, reads the topic to its
// end, and commits what decide adds to the batch. If another worker has taken over in between, the
// commit fails and Update starts again, so decide may run several times. The result is visible to
// Get when Update returns.
func (c *Configs) Update(ctx context.Context, decide func(*Batch) error) error {
	select {
	case c.writer <- struct{}{}:
		defer func() { <-c.writer }()
	case <-ctx.Done():
		return fmt.Errorf("timeout waiting for an earlier write to topic %s: %w", c.topic, ctx.Err())
	}
	for wait := 20 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		err := c.tryUpdate(ctx, decide)
		if err == nil {
			return c.Sync(ctx)
		}

		// Two writers that retried in step would fence each other forever.
		jitter := time.Duration(time.Now().UnixNano()) % wait
		if !IsFenced(err) || !Sleep(ctx, wait+jitter) {
			return err
		}
	}
}

// tryUpdate uses a new producer each time, because only initializing one fences the other writers.
// That must precede Sync: the commit then succeeds only if nothing was written after what decide
// saw.
func (c *Configs) tryUpdate(ctx context.Context, decide func(*Batch) error) error {
	producer, err := kgo.NewClient(slices.Concat(c.opts, []kgo.Opt{
		kgo.TransactionalID(c.transactionID),
		kgo.TransactionTimeout(writeTransactionTimeout),
		kgo.WithContext(ctx),
		kgo.DefaultProduceTopic(c.topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	})...)
	if err != nil {
		return err
	}
	defer producer.Close()

	if !c.unfenced {
		if err := InitProducer(ctx, producer); errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
			c.unfenced = true
			c.logger.Warn(
				"not authorized to use the transactional ID, so of two concurrent changes to a connector on "+
					"different workers the last one wins; grant WRITE on it",
				"transactional_id",
				c.transactionID,
			)
		} else if err != nil {
			return fmt.Errorf("cannot start a transaction on topic %s: %w",
				c.topic, Use{TransactionalID: c.transactionID}.Explain(err))
		}
	}

	if err := c.Sync(ctx); err != nil {
		return err
	}
	var batch Batch
	if err := decide(&batch); err != nil || len(batch.records) == 0 {
		return err
	}

	if c.unfenced {
		return c.write(ctx, batch.records...)
	}
	if err = producer.BeginTransaction(); err == nil {
		err = producer.ProduceSync(ctx, batch.records...).FirstErr()
		if err == nil {
			err = client.Commit(ctx, producer)
		} else {
			_ = producer.EndTransaction(ctx, kgo.TryAbort) // the write's error is the cause
		}
	}
	if err != nil {
		return fmt.Errorf("cannot write to topic %s: %w", c.topic, Use{Operation: "Write", Topic: c.topic}.Explain(err))
	}
	return nil
}

// InitProducer obtains the producer ID of a transactional client, which fences earlier producers
// with the same transactional ID and ends their transaction.
func InitProducer(ctx context.Context, producer *kgo.Client) error {
	for {
		_, _, err := producer.ProducerID(ctx)
		if err == nil || !kerr.IsRetriable(err) && !errors.Is(err, kerr.ConcurrentTransactions) ||
			!Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// IsFenced reports whether an error means that another producer took over the transactional ID.
func IsFenced(err error) bool {
	return errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerEpoch) ||
		errors.Is(err, kerr.InvalidTxnState) ||
		errors.Is(err, kerr.TransactionAbortable) || errors.Is(err, kerr.ConcurrentTransactions)
}

// marshal encodes JSON without escaping HTML, as Java does.
func marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// mustMarshal is for values whose types always encode.
func mustMarshal(v any) []byte {
	text, err := marshal(v)
	if err != nil {
		panic(err)
	}
	return text
}
