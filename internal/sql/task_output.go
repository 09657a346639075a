package sql

import (
	"errors"
	"slices"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file has the records that the tasks of a persistent query write: to a repartition topic for the next stage, and
// to the query's own topic. A repartition record packs many binary rows, and a result record is one row as JSON.
//
// When a count goes from 4 to 5, the operators emit a retraction of 4 and then the row with 5. If a commit separated
// the two, readers would see the row deleted. So the writers and the reader keep such a pair together, and the result
// topic gets it as a single upsert.

// MaxRecordBytes limits the key, value and headers of a record that a query writes. See omit for a larger row.
const MaxRecordBytes = 990_000

// A record of a repartition topic is a sequence of rows, each after one of these bytes.
const (
	rowAdded     = 1
	rowRetracted = 2
	roundNotice  = 3 // in place of a row; see round.go
)

// exchangeWriter packs rows into the records of a repartition topic.
type exchangeWriter struct {
	task    *task
	output  int
	key     func([]byte, value.Row) []byte // nil without keys
	pending [][]byte                       // for each partition
	limit   int                            // of the bytes in each
	buf     []byte
	rounds  *roundWriter // nil if the exchange has none
	targets []int        // the partition of each row of the batch
}

func newExchangeWriter(t *task, output int, x *exchange) sink {
	const (
		recordBytes  = 32 << 10
		pendingBytes = 1 << 20
	)
	w := &exchangeWriter{
		task:    t,
		output:  output,
		pending: make([][]byte, x.partitions),
		limit:   min(recordBytes, pendingBytes/int(x.partitions)),
	}
	if len(x.keys) > 0 {
		// Hash the same bytes by which an aggregate groups, so that a group's rows reach one partition.
		w.key = (&aggregator{
			keys:     t.run.quietCompiler(x.layout).all(x.keys),
			stars:    x.stars,
			problems: t.run.problems,
			key:      make(value.Row, len(x.keys)),
		}).appendKey
	}
	if x.rounds {
		w.rounds = &roundWriter{writer: w, topic: x.topic, index: map[string]int{}}
		// Pass on the notices of earlier stages. One callback is enough, because a stage that reads repartition topics
		// has only one output.
		if len(t.stage.inputs) > 0 {
			t.onRoundNotice = w.rounds.relay
		}
	}
	// Before each commit, send the ends of the rounds and all buffered rows.
	t.run.env.OnFlush(func() (err error) {
		if w.rounds != nil {
			err = w.rounds.end()
		}
		for p := 0; p < len(w.pending) && err == nil; p++ {
			err = w.send(p)
		}
		if !t.keepsBuffers() {
			clear(w.pending)
		}
		return err
	})
	return w
}

// route finds the partition of each row. If a retraction travels without its replacement, it opens a round, which makes
// the view's last step wait for that replacement; see round.go.
func (w *exchangeWriter) route(batch []Change) error {
	w.targets = w.targets[:0]
	for _, c := range batch {
		// Without keys, all rows of this task go to one partition, so a retraction follows its row.
		p := int(w.task.ctx.Partition()) % len(w.pending)
		if w.key != nil {
			w.buf = w.key(w.buf[:0], c.Value)
			p = int(xxh3.Hash(w.buf) % uint64(len(w.pending)))
		}
		w.targets = append(w.targets, p)
	}
	for i := 0; w.rounds != nil && i < len(batch); i++ {
		if batch[i].Retract && !w.isReplaced(batch, i) {
			return w.rounds.open()
		}
	}
	return nil
}

// isReplaced reports whether batch[i] is a retraction, and the next row is an addition for the same partition.
func (w *exchangeWriter) isReplaced(batch []Change, i int) bool {
	return batch[i].Retract && i+1 < len(batch) && !batch[i+1].Retract && w.targets[i+1] == w.targets[i]
}

func (w *exchangeWriter) Push(batch []Change) error {
	if err := w.route(batch); err != nil {
		return err
	}
	// A task with little memory writes smaller records, because the reader cannot commit within a record.
	limit := w.limit * w.task.batchRows() / topology.MaxBatch
	for i, c := range batch {
		p := w.targets[i]
		kind := byte(rowAdded)
		before := len(w.pending[p])
		if c.Retract {
			kind = rowRetracted
		}
		w.pending[p] = value.RowCodec{}.Append(append(w.pending[p], kind), c.Value)
		if size := len(w.pending[p]) - before; size > MaxRecordBytes {
			// Take the row back. The copy frees the buffer that it has enlarged.
			w.pending[p] = slices.Clone(w.pending[p][:before])
			w.task.omit(c, size)
			continue
		}
		if len(w.pending[p]) > MaxRecordBytes { // a large row needs a record of its own
			row := slices.Clone(w.pending[p][before:])
			w.pending[p] = w.pending[p][:before]
			if err := w.send(p); err != nil {
				return err
			}
			w.pending[p] = row
		}
		// A reader may commit after any record, so a record does not end between a retraction and its replacement.
		if len(w.pending[p]) >= limit && !w.isReplaced(batch, i) {
			if err := w.send(p); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *exchangeWriter) send(partition int) error {
	r := topology.Record{Value: w.pending[partition], Time: w.task.ctx.Now()}
	w.pending[partition] = r.Value[:0]
	if len(r.Value) == 0 {
		return nil
	}
	return w.task.ctx.EmitTo(w.output, &r, int32(partition))
}

func (w *exchangeWriter) Advance(watermark int64) error {
	w.task.ctx.Advance(w.output, watermark)
	return nil
}

// exchangeReader unpacks the records of a repartition topic.
type exchangeReader struct {
	task   *task
	out    sink
	width  int
	timed  bool // a scan upstream has a time, so the watermarks mean something
	values []value.Value
	batch  []Change
}

func (r *exchangeReader) read(records []topology.Record) error {
	r.values = r.values[:0]
	r.batch = r.batch[:0]
	limit := r.task.batchRows()
	for i := range records {
		for data := asString(records[i].Value); data != ""; {
			kind := data[0]
			data = data[1:]
			if kind == roundNotice {
				var err error
				if data, err = r.readNotice(data); err != nil {
					return err
				}
				continue
			}
			if kind != rowAdded && kind != rowRetracted {
				return errors.New("corrupt record in a repartition topic")
			}
			for range r.width {
				v, rest, err := value.Decode(data)
				r.values = append(r.values, v)
				data = rest
				if err != nil {
					return err
				}
			}
			n := len(r.values)
			r.batch = append(r.batch, Change{Value: r.values[n-r.width : n : n], Retract: kind == rowRetracted})
			if len(r.batch) >= limit && kind == rowAdded { // a retraction stays with its replacement
				if err := r.push(); err != nil {
					return err
				}
			}
		}
	}
	return r.push()
}

func (r *exchangeReader) push() (err error) {
	if len(r.batch) > 0 {
		err = r.out.Push(r.batch)
	}
	clear(r.values)
	r.values = r.values[:0]
	r.batch = r.batch[:0]
	return err
}

// resultWriter writes the rows of a persistent query to its topic. If they change, it writes only the
// last version of each key in a commit, so a retraction and its replacement become one record.
type resultWriter struct {
	task    *task
	output  int
	jsonb   jsonbColumns
	values  *Encoder
	table   *assignment    // nil unless an INSERT writes a declared table
	keys    *Encoder       // nil if rows do not change
	index   map[string]int // into pending, by key
	pending []upsert
	bytes   int // the estimated memory of pending
	record  topology.Record
}

type upsert struct{ key, value, kinds string } // the value is "" for a deletion

// upsertOverhead estimates the bytes of an upsert and of its entry in the index.
const upsertOverhead = 96

func newResultWriter(t *task, output int, p *Plan) sink {
	columns := each(p.output.Columns, func(c TableColumn) Column { return Column{Name: c.Name, Star: c.Star} })
	// Only a plan with this flag writes json with its exact text. A plan without it keeps the format of its records.
	if last, ok := p.root.(*project); ok && last.spelled {
		for i, c := range p.output.Columns {
			columns[i].Type = spelledType(c.Result)
		}
	}
	w := &resultWriter{task: t, output: output, values: NewEncoder(columns)}
	w.jsonb = jsonbColumnsOf(each(p.output.Columns, func(c TableColumn) value.Type {
		t, _ := value.ParseType(c.Result) // the type stays unknown if there is none
		return t
	}))
	if p.output.Keyed {
		// The view's key is the record key, so a column named _key is an ordinary field here.
		w.values = newEncoder(columns)
		w.index = map[string]int{}
		w.keys = newEncoder(each(p.keyNames, func(name string) Column { return Column{Name: name} }))
		t.run.env.OnFlush(w.flush)
	}
	w.planInsert(p, columns)
	w.values.nested = p.keepsNestedKinds()
	return w
}

// planInsert applies the fields of a plan that only an INSERT has.
func (w *resultWriter) planInsert(p *Plan, columns []Column) {
	if last, ok := p.root.(*project); ok && last.into != nil {
		given := slices.Clone(columns)
		for i, c := range p.output.Columns {
			given[i].Type, _ = value.ParseType(c.Result) // the type stays unknown if there is none
		}
		w.table = newAssignment(last.into, given, value.SessionZone{})
		w.table.lenient = !p.raises
	}
	copies := slices.ContainsFunc(nodesOf[*scan](p.root), func(s *scan) bool { return s.copies })
	if copies || w.table != nil {
		w.values = insertEncoder(columns, w.table, copies)
	}
}

// keepsNestedKinds returns scan.nestedKinds, which is the same for all scans of a plan.
func (p *Plan) keepsNestedKinds() (keeps bool) {
	for _, s := range nodesOf[*scan](p.root) {
		keeps = s.nestedKinds
	}
	return keeps
}

func (*resultWriter) Advance(int64) error { return nil }

func (w *resultWriter) Push(batch []Change) (err error) {
	const maxPending = 1 << 20
	for _, c := range w.jsonb.dropShadowed(batch) {
		if w.keys == nil {
			err = w.add(c)
		} else {
			w.update(c)
			// Flush early to bound the memory, but not after a retraction, whose replacement may follow.
			if w.bytes > maxPending && !c.Retract {
				err = w.flush()
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// add writes a row of a result whose rows do not change.
func (w *resultWriter) add(c Change) (err error) {
	row := c.Value
	if w.table != nil {
		row, err = w.table.convert(row)
	}
	if err != nil && w.table.lenient { // the row has no key
		w.task.ctx.Bad(err)
		return nil
	} else if err != nil {
		return err
	}
	if r := w.values.Encode(row); w.fits(c, len(r.Key)+len(r.Value)+len(r.Kinds)) {
		return w.emit(r)
	}
	return nil
}

func (w *resultWriter) fits(c Change, size int) bool {
	if size > MaxRecordBytes {
		w.task.omit(c, size)
	}
	return size <= MaxRecordBytes
}

// update makes a change the pending version of its key, whose values follow the columns in the row. A row that
// is too large leaves a deletion, so that the view does not keep an outdated version.
func (w *resultWriter) update(c Change) {
	key := w.keys.Encode(canonical(c.Value[len(w.values.columns):])).Value
	if !w.fits(c, len(key)) {
		return
	}
	i, known := w.index[string(key)]
	if !known {
		i = len(w.pending)
		w.pending = append(w.pending, upsert{key: string(key)})
		w.index[w.pending[i].key] = i
		w.bytes += len(key) + upsertOverhead
	}
	u := &w.pending[i]
	w.bytes -= len(u.value)
	u.value = ""
	u.kinds = ""
	// A retraction leaves a tombstone, and needs no encoding. But while rows are omitted, it may retract such a row, so
	// its size must be checked to lower that count.
	if c.Retract && w.task.omitted == 0 {
		return
	}
	if r := w.values.Encode(c.Value); w.fits(c, len(key)+len(r.Value)+len(r.Kinds)) && !c.Retract {
		w.bytes += len(r.Value)
		u.value = string(r.Value)
		u.kinds = string(r.Kinds)
	}
}

// canonical changes a key so that equal values have the same JSON.
func canonical(key value.Row) value.Row {
	for i, v := range key {
		key[i] = value.Canonical(v)
	}
	return key
}

func (w *resultWriter) flush() error {
	for _, u := range w.pending {
		r := Encoded{Key: []byte(u.key), Kinds: []byte(u.kinds), Timestamp: -1}
		if u.value != "" {
			r.Value = []byte(u.value)
		}
		if err := w.emit(&r); err != nil {
			return err
		}
	}
	// A task with little memory frees its buffers. clear alone would keep their capacity.
	if len(w.pending) > 0 && !w.task.keepsBuffers() {
		w.index = map[string]int{}
		w.pending = nil
	}
	clear(w.index)
	clear(w.pending)
	w.pending = w.pending[:0]
	w.bytes = 0
	return nil
}

func (w *resultWriter) emit(e *Encoded) error {
	r := &w.record
	now := w.task.ctx.Now()
	const maxAhead = value.Hour // the default of message.timestamp.after.max.ms
	r.Key = e.Key
	r.Value = e.Value
	r.Time = e.Timestamp
	r.Headers = r.Headers[:0]
	if e.Timestamp < 0 {
		r.Time = now
	} else if e.Timestamp >= now+maxAhead {
		r.Time = now
		w.task.ctx.Bad(errors.New(
			"_timestamp is more than an hour in the future, which brokers reject; the record got the current time"))
	}
	// The header lets a reader without access to the catalog recognize that the records are versions of rows.
	if w.keys != nil {
		r.Headers = append(r.Headers, topology.Header{Key: viewHeader})
	}
	if len(e.Kinds) > 0 {
		r.Headers = append(r.Headers, topology.Header{Key: KindsHeader, Value: e.Kinds})
	}
	return w.task.ctx.Emit(w.output, r)
}
