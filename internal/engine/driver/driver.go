// Package driver runs a topology in memory, for tests: no broker, no disk, and a wall clock that moves
// only on request. It uses the same task code as the runtime, so merging, watermarks, stores and
// changelogs behave as on a cluster.
//
// A test calls Write to append to a topic, Commit to process and commit everything, and Read to get the committed
// output. As in a transaction, the records that tasks write stay invisible until a commit. So Process followed by
// Restart simulates a crash, and shows whether an operator keeps state outside its stores.
//
// A Driver is not safe for concurrent use. After an error it returns that error until Restart.
package driver

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// Config configures a Driver. The zero value is usable. Times are in milliseconds.
type Config struct {
	ID string // "app" by default
	// Partitions has the partition counts of user topics; the others have DefaultPartitions, or 1.
	Partitions        map[string]int32
	DefaultPartitions int32
	Batch             int   // the maximum size of a batch; topology.MaxBatch by default
	CacheBytes        int64 // the cache memory of each task; 16 MiB by default
	Now               int64 // the initial wall time
	// Idle, MaxTaskIdle, From and Until are as in the runtime's Config. 0 means none.
	Idle, MaxTaskIdle, From, Until int64
	// TrustFuture lets times ahead of the wall clock advance the watermark. It is implied if Now is 0.
	TrustFuture bool
	// Wake and Report are as in topology.Context, and Await waits for a call of Wake. A topology needs them only if it
	// has a topology.Background.
	Wake   func()
	Report func(error)
	Await  func() error
}

// An Output is a record of a topic. Time and Timestamp are both its timestamp.
type Output struct {
	topology.Record
	Partition int32
}

// A Driver runs all tasks of a topology.
type Driver struct {
	cfg     Config
	layout  *topology.Layout
	topics  []topic        // the layout's topics, followed by the topics that records have named
	named   map[string]int // the indexes of the latter
	tasks   []*running
	globals []*memory
	loaders []*task.GlobalLoader // of globals
	pending []pending            // written by tasks since the last commit
	now     int64
	ending  bool  // End has been called, so user topics get no more records
	offline bool  // see SetReachable
	online  int64 // the wall time since which the topics have been reachable
	counts  task.Counts
	moved   bool // the last commit had work of some task
	err     error
}

type topic struct {
	partitions [][]topology.Record // the committed log; a record's index is its offset
	unread     []Output            // the records that the next Read returns
}

// pending is a record that a task has written and not yet committed.
type pending struct {
	topic int
	Output
}

// running is a task, with the committed positions that outlive it at a Restart.
type running struct {
	*task.Task // nil while the task is closed
	sub        int
	partition  int32
	positions  []task.Position // committed
	pushed     []int           // for each input, the next offset to push
	stores     []*memory
	upstream   *task.Upstream
	search     task.Search
}

// maxRounds bounds the commits of one call, in case a topology feeds itself without end.
const maxRounds = 100_000

// defaultCacheBytes is the default of Config.CacheBytes.
const defaultCacheBytes = 16 << 20

// New opens the tasks of a topology.
func New(t *topology.Topology, cfg Config) (*Driver, error) {
	layout, err := topology.NewLayout(cmp.Or(cfg.ID, "app"), t)
	if err != nil {
		return nil, err
	}
	// User topics exist with the configured counts. Internal topics do not exist yet, so Resolve chooses
	// theirs.
	named := layout
	layout, err = named.Resolve(func(name string) int32 {
		if named.Topics[named.Index(name)].Role != topology.UserRole {
			return 0
		}
		return cmp.Or(cfg.Partitions[name], cfg.DefaultPartitions, 1)
	})
	if err != nil {
		return nil, err
	}

	d := &Driver{cfg: cfg, layout: layout, now: cfg.Now, named: map[string]int{}}
	for _, t := range layout.Topics {
		d.topics = append(d.topics, topic{partitions: make([][]topology.Record, t.Partitions)})
	}
	for i := range t.Globals {
		d.globals = append(d.globals, &memory{})
		loader, err := task.NewGlobalLoader(&t.Globals[i], d.globals[i])
		if err != nil {
			return nil, err
		}
		d.loaders = append(d.loaders, loader)
	}
	for i, sub := range layout.Subs {
		for p := range sub.Tasks {
			d.tasks = append(d.tasks, &running{sub: i, partition: p, positions: make([]task.Position, len(sub.Inputs))})
		}
	}
	if err := d.Restart(); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// Layout returns the names and partition counts of the topics.
func (d *Driver) Layout() *topology.Layout { return d.layout }

// Now returns the wall time.
func (d *Driver) Now() int64 { return d.now }

// Close closes the tasks, without a commit.
func (d *Driver) Close() {
	for _, t := range d.tasks {
		if t.Task != nil {
			t.Close()
			t.Task = nil
		}
	}
	d.pending = nil
	d.err = errors.New("the driver is closed")
}

// Restart simulates a crash and a start on another instance: uncommitted work is lost, stores are
// rebuilt from their changelogs, and inputs are read again from the committed offsets.
func (d *Driver) Restart() error {
	d.Close()
	d.err = nil
	for _, t := range d.tasks {
		if d.err = d.open(t); d.err != nil {
			break
		}
	}
	return d.err
}

// open starts a task at its committed positions.
func (d *Driver) open(t *running) (err error) {
	cfg := task.Config{
		Options: task.Options{
			Batch:       min(cmp.Or(d.cfg.Batch, topology.MaxBatch), topology.MaxBatch),
			Bounded:     true, // so that End works; until then the inputs have no end offsets
			From:        d.cfg.From,
			Until:       d.cfg.Until,
			Idle:        d.cfg.Idle,
			MaxTaskIdle: d.cfg.MaxTaskIdle,
			TrustFuture: d.cfg.TrustFuture || d.cfg.Now == 0,
			CacheBytes:  func() int64 { return cmp.Or(d.cfg.CacheBytes, defaultCacheBytes) },
		},
		Layout:    d.layout,
		Sub:       t.sub,
		Partition: t.partition,
		Positions: t.positions,
		Sink:      (*sink)(d),
		Wake:      d.cfg.Wake,
		Report:    d.cfg.Report,
		Search:    &t.search,
	}

	// Start from empty stores, as a new instance would, so that only logged state survives.
	t.stores = nil
	t.pushed = nil
	for i, changelog := range d.layout.Subs[t.sub].Changelogs {
		m := &memory{}
		t.stores = append(t.stores, m)
		cfg.Bases = append(cfg.Bases, m)
		if changelog >= 0 {
			spec := &d.layout.Topology.Subtopologies[t.sub].Stores[i]
			if err := restore(spec, m, d.topics[changelog].partitions[t.partition]); err != nil {
				return err
			}
		}
	}
	for _, g := range d.globals {
		cfg.Globals = append(cfg.Globals, g)
	}
	for _, p := range t.positions {
		t.pushed = append(t.pushed, int(p.Offset))
	}
	t.upstream = task.NewUpstream(d.layout, t.sub)
	t.Task, err = task.Open(cfg, d.now)
	return err
}

// restore rebuilds a store from its changelog. Expiry is not logged, so it then removes the entries that have
// expired.
func restore(spec *topology.StoreSpec, m *memory, log []topology.Record) error {
	var buf []byte
	highest := int64(0)
	for i := range log {
		if err := task.Restore(spec, m, &log[i], &buf); err != nil {
			return err
		}
		highest = max(highest, log[i].Timestamp)
	}
	if spec.Expired != nil {
		if to := spec.Expired(nil, highest); len(to) > 0 {
			return m.DeleteRange(nil, to)
		}
	}
	return nil
}

// Write appends a record to a topic, in the partition of its key, with Time as its timestamp. Tasks see it
// at the next Process or Commit; a global store has it at once.
func (d *Driver) Write(topic string, r topology.Record) error {
	partition := int32(0)
	if i := d.layout.Index(topic); i >= 0 && r.Key != nil {
		partition = topology.PartitionOf(r.Key, d.layout.Topics[i].Partitions)
	}
	return d.WriteTo(topic, partition, r)
}

// WriteTo is like Write, with a given partition.
func (d *Driver) WriteTo(topic string, partition int32, r topology.Record) error {
	i := d.layout.Index(topic)
	switch {
	case i < 0:
		return fmt.Errorf("the topology does not use topic %q", topic)
	case partition < 0 || partition >= d.layout.Topics[i].Partitions:
		return fmt.Errorf("topic %q has no partition %d", topic, partition)
	case d.ending:
		return errors.New("the input has ended")
	}
	_, err := d.append(i, partition, clone(&r))
	return err
}

func clone(r *topology.Record) topology.Record {
	c := topology.Record{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Time: r.Time, Timestamp: r.Time}
	for _, h := range r.Headers {
		c.Headers = append(c.Headers, topology.Header{Key: h.Key, Value: bytes.Clone(h.Value)})
	}
	return c
}

// append adds a record to a log and to the global stores of its topic, and returns it with its offset.
func (d *Driver) append(topic int, partition int32, r topology.Record) (topology.Record, error) {
	log := &d.topics[topic].partitions[partition]
	r.Offset = int64(len(*log))
	*log = append(*log, r)
	for i, source := range d.layout.Globals {
		if source == topic {
			kept, err := d.loaders[i].Load(d.globals[i], partition, &r)
			if err := errors.Join(err, d.loaders[i].Flush(d.globals[i])); err != nil {
				return r, err
			}
			if !kept {
				d.counts.Bad++
			}
		}
	}
	return r, nil
}

// sink is the Driver as a task.Sink. It is a separate type because Driver.Write has another meaning.
type sink Driver

func (s *sink) Write(topic int, partition int32, r *topology.Record) error {
	s.pending = append(s.pending, pending{topic, Output{clone(r), partition}})
	return nil
}

// WriteFor implements task.Sink. The driver rejects no record.
func (s *sink) WriteFor(topic int, partition int32, r *topology.Record, _ task.Origin) error {
	return s.Write(topic, partition, r)
}

// Lookup implements task.Sink. Every topic exists.
func (s *sink) Lookup(name string) (index int, partitions int32, _ error) {
	partitions = cmp.Or(s.cfg.Partitions[name], s.cfg.DefaultPartitions, 1)
	index, known := s.named[name]
	if !known {
		index = len(s.topics)
		s.named[name] = index
		s.topics = append(s.topics, topic{partitions: make([][]topology.Record, partitions)})
	}
	return index, partitions, nil
}

// Process lets the tasks process all committed records of their inputs, and does not commit. The records that they
// write, also to repartition topics, stay invisible until the next commit.
func (d *Driver) Process() error {
	for _, t := range d.tasks {
		if d.err == nil {
			d.err = d.process(t)
		}
	}
	return d.err
}

// process gives a task the new records of its inputs, and runs it until it has nothing left to do.
func (d *Driver) process(t *running) error {
	for i, topic := range d.layout.Subs[t.sub].Inputs {
		// An input may have fewer partitions than the sub-topology has tasks.
		if t.partition >= d.layout.Topics[topic].Partitions {
			continue
		}
		log := d.topics[topic].partitions[t.partition]
		for ; t.pushed[i] < len(log); t.pushed[i]++ {
			t.Push(i, &log[t.pushed[i]])
		}
		t.Fetched(i, int64(len(log)), true)
		t.SetLogEnd(i, int64(len(log)))
		// Only user topics end at an offset. A repartition topic ends when all its writers have sent the watermark End.
		if d.ending && d.layout.Topics[topic].Role == topology.UserRole && t.End(i) < 0 {
			t.SetEnd(i, int64(len(log)))
		}
	}
	return d.run(t)
}

// Commit processes and commits until no task has anything left to do, so records pass through all
// repartition topics.
func (d *Driver) Commit() error {
	for range maxRounds {
		_, err := d.CommitOnce()
		if errors.Is(err, errSearch) {
			err = d.Restart()
			d.moved = true
		}
		// A commit without records can still let a task go on that waits for the committed offsets.
		if !d.moved || err != nil {
			return err
		}
	}
	d.err = fmt.Errorf("the topology still writes records after %d commits; it feeds itself without end", maxRounds)
	return d.err
}

// CommitOnce processes and commits once, and reports whether records were written.
func (d *Driver) CommitOnce() (wrote bool, err error) {
	if err := d.Process(); err != nil {
		return false, err
	}
	wrote, d.err = d.commit()
	return wrote, d.err
}

// commit is one transaction for all tasks: every task prepares before anything takes effect, so a failure
// commits nothing.
func (d *Driver) commit() (wrote bool, err error) {
	positions := make([][]task.Position, len(d.tasks))
	d.moved = false
	for i, t := range d.tasks {
		if positions[i], err = t.Prepare(d.now); err != nil {
			return false, d.narrow(t, err)
		}
	}
	for i, t := range d.tasks {
		if positions[i] == nil { // the task has nothing to commit
			continue
		}
		t.positions = positions[i]
		d.moved = true
		for j, m := range t.stores {
			if err := t.Store(j).Apply(m); err != nil {
				return false, err
			}
		}
		c := t.Committed()
		d.counts = task.Counts{
			Processed: d.counts.Processed + c.Processed,
			Late:      d.counts.Late + c.Late,
			Bad:       d.counts.Bad + c.Bad,
			Ignored:   d.counts.Ignored + c.Ignored,
		}
	}

	// Make the transaction's records visible to the tasks and to Read.
	written := d.pending
	d.pending = nil
	for _, p := range written {
		r, loadErr := d.append(p.topic, p.Partition, p.Record)
		err = cmp.Or(err, loadErr)
		repartition := p.topic < len(d.layout.Topology.Repartitions)
		if !repartition || !task.IsMark(&r) {
			d.topics[p.topic].unread = append(d.topics[p.topic].unread, Output{r, p.Partition})
		}
	}
	return len(written) > 0, err
}

// AdvanceWallClock processes what has been written, moves the wall clock, ticks all tasks once, and commits.
func (d *Driver) AdvanceWallClock(millis int64) error {
	if err := d.Commit(); err != nil {
		return err
	}
	d.now += millis
	// Report for how long the inputs have been reachable, because only silence during that time makes them idle.
	quiet := task.Quiet{Since: d.online, Until: d.now}
	if d.offline {
		quiet = task.Quiet{}
	}
	for _, t := range d.tasks {
		for i := range t.positions {
			t.SetQuiet(i, quiet)
		}
		if d.err = t.Tick(d.now); d.err != nil {
			return d.err
		}
	}
	return d.Commit()
}

// SetReachable starts or ends a simulated outage, during which silence does not make an input idle.
func (d *Driver) SetReachable(reachable bool) {
	d.offline = !reachable
	d.online = d.now
}

// End ends the inputs as in a bounded run, so that all watermarks reach End, and commits.
func (d *Driver) End() error {
	if err := d.Commit(); err != nil {
		return err
	}
	d.ending = true
	if err := d.Commit(); err != nil {
		return err
	}
	if i := slices.IndexFunc(d.tasks, func(t *running) bool { return !t.Ended() }); i >= 0 {
		return fmt.Errorf("sub-topology %d does not end: a task in a cycle must pass End on with Context.Advance",
			d.tasks[i].sub)
	}
	return nil
}

// Read returns the records that tasks have committed to a topic since the last Read of it, in the order
// in which they were written. Internal topics have their full names; watermark records are left out.
func (d *Driver) Read(topic string) []Output {
	i, named := d.named[topic]
	if !named {
		i = d.layout.Index(topic)
	}
	if i < 0 {
		return nil
	}
	unread := d.topics[i].unread
	d.topics[i].unread = nil
	return unread
}

// Store returns a partition of a store. It includes uncommitted writes, but not the changes that are still in the
// operators' caches. It is valid until Restart, and nil if there is no such store or partition.
func (d *Driver) Store(name string, partition int32) topology.Store {
	for i, g := range d.layout.Topology.Globals {
		if g.Store == name {
			return task.NewReader(name, d.globals[i])
		}
	}
	sub, store, ok := d.layout.FindStore(name)
	for _, t := range d.tasks {
		if ok && t.sub == sub && t.partition == partition && t.Task != nil {
			return t.Store(store)
		}
	}
	return nil
}

// Counts returns the committed numbers of processed, late and bad records.
func (d *Driver) Counts() task.Counts { return d.counts }

// Status returns the status of a task, or the zero value if it is not open.
func (d *Driver) Status(sub int, partition int32) task.Status {
	for _, t := range d.tasks {
		if t.sub == sub && t.partition == partition && t.Task != nil {
			return t.Status()
		}
	}
	return task.Status{}
}
