package engine

import "ottla.dev/ottla/internal/engine/store"

// Combine pre-aggregates, like the combiner of MapReduce. To count a million clicks by country, a task need not send a
// million records through a repartition topic: it sends one partial count for each country at each commit, and the next
// step adds the partial counts up. Emitting a partial result early is always correct, so the operator needs no store,
// and simply emits everything when its memory is full.

// Combining describes how records are folded into partial results, which a later step merges.
type Combining[In, Acc, Out any] struct {
	Key func(dst []byte, v In) (key []byte, ok bool) // false drops the record
	// Due returns the watermark at which the later step would treat a record as late. The record must be emitted before
	// that watermark is passed on. Due may be nil.
	Due func(In) int64
	// Hold means that the output forwards watermarks only after a Flush, as a repartition topic does. Partial results
	// can then wait for the Flush even if they are due.
	Hold bool
	// Ordered means that whether a record is late depends on the records before it, as in sessions.
	Ordered bool
	New     func(In) Acc
	Add     func(Acc, In) (grown int, err error)
	Size    func(Acc) int
	Emit    func(acc Acc, emit func(Out) error) error
}

// Combine returns an operator that folds the records of each key in memory. It emits the partial results when any of
// them is due, at each Flush, and when they exceed the operator's share of the budget. The input must have no
// retractions.
func Combine[In, Acc, Out any](env *Env, spec Combining[In, Acc, Out], out Sink[Out]) Sink[In] {
	c := &combiner[In, Acc, Out]{
		Combining: spec,
		out:       newEmitter(env, out),
		table:     newTable[Acc](env),
		watermark: Start,
		due:       End,
	}
	// Built once, so that emitting allocates no closure.
	c.emit = func(v Out) error { return c.out.add(v, false, 0) }
	env.OnFlush(c.flush)
	return c
}

type combiner[In, Acc, Out any] struct {
	Combining[In, Acc, Out]
	out       emitter[Out]
	emit      func(Out) error
	table     table[Acc]
	watermark int64
	due       int64 // the earliest due time of the records in the table
	key       []byte
}

func (c *combiner[In, Acc, Out]) Push(batch []Change[In]) error {
	for i := range batch {
		if err := c.add(batch[i].Value); err != nil {
			return err
		}
	}
	return c.out.flush()
}

func (c *combiner[In, Acc, Out]) add(v In) error {
	var ok bool
	if c.key, ok = c.Key(c.key[:0], v); !ok {
		return nil
	}
	if c.Due != nil {
		due := c.Due(v)
		// Do not fold a record that may be late, so that the later step can count and report it individually.
		if due <= c.watermark {
			return c.emitAlone(v)
		}
		c.due = min(c.due, due)
	}

	acc, found := c.table.get(c.key)
	if !found {
		acc = c.New(v)
		c.table.add(c.key, acc, c.Size(acc))
	}
	grown, err := c.Add(acc, v)
	c.table.share.Grow(grown)
	if err != nil || !c.table.share.Full() {
		return err
	}
	return c.flush()
}

// emitAlone emits a record as a partial result of its own.
func (c *combiner[In, Acc, Out]) emitAlone(v In) error {
	// An earlier record may keep this record's session open, so the later step must get the earlier records first.
	if c.Ordered && !c.Hold {
		if err := c.flush(); err != nil {
			return err
		}
	}
	acc := c.New(v)
	if _, err := c.Add(acc, v); err != nil {
		return err
	}
	return c.Emit(acc, c.emit)
}

func (c *combiner[In, Acc, Out]) flush() error {
	for _, e := range c.table.entries {
		if err := c.Emit(e.acc, c.emit); err != nil {
			return err
		}
	}
	c.table.reset()
	c.due = End
	return c.out.flush()
}

func (c *combiner[In, Acc, Out]) Advance(watermark int64) error {
	c.watermark = watermark
	// Partial results must precede the watermark that closes their windows.
	if watermark == End || watermark >= c.due && !c.Hold {
		if err := c.flush(); err != nil {
			return err
		}
	}
	return c.out.advance(watermark)
}

// table is an in-memory map of accumulators. It also lists them in the order of their first records, so that the output
// does not depend on the order of a Go map.
type table[Acc any] struct {
	index   map[string]Acc
	entries []tableEntry[Acc]
	share   *store.Share
}

type tableEntry[Acc any] struct {
	key string
	acc Acc
}

// groupOverhead estimates the bytes of a group's entries in a map and a slice.
const groupOverhead = 96

func newTable[Acc any](env *Env) table[Acc] {
	return table[Acc]{index: map[string]Acc{}, share: env.Budget.NewShare()}
}

func (t *table[Acc]) get(key []byte) (Acc, bool) {
	acc, found := t.index[string(key)]
	return acc, found
}

func (t *table[Acc]) add(key []byte, acc Acc, size int) {
	e := tableEntry[Acc]{string(key), acc}
	t.index[e.key] = acc
	t.entries = append(t.entries, e)
	t.share.Grow(groupOverhead + len(key) + size)
}

// reset empties the table. It keeps the allocated memory for reuse, unless most of that memory was unused.
func (t *table[Acc]) reset() {
	if len(t.entries) < cap(t.entries)/4 {
		t.index = map[string]Acc{}
		t.entries = nil
	}
	clear(t.index)
	clear(t.entries)
	t.entries = t.entries[:0]
	t.share.Release()
}
