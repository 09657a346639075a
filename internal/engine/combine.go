package engine

import "ottla.dev/ottla/internal/engine/store"

// Combining describes how records are folded into partial results, which a later step merges.
type Combining[In, Acc, Out any] struct {
	Key func(dst []byte, v In) (key []byte, ok bool) // false drops the record
	// Due returns the watermark before which a record must have been passed on. It may be nil.
	Due func(In) int64
	// Hold means that the output passes on no watermark before the next Flush, so nothing is due earlier.
	Hold bool
	// Ordered means that whether a record is late depends on the records before it, as in sessions.
	Ordered bool
	New     func(In) Acc
	Add     func(Acc, In) (grown int, err error)
	Size    func(Acc) int
	Emit    func(acc Acc, emit func(Out) error) error
}

// Combine returns an operator that folds the records of each key in memory, and emits the partial
// results when they are due, at each Flush, and when they exceed its share of the budget. It has no
// store. A record that is already due is emitted alone, so that a later step can count it as late.
// The input must have no retractions.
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

// emitAlone emits a record as a partial result of its own. If the order matters, the table goes first, so that
// the later step judges the record with all earlier ones in place.
func (c *combiner[In, Acc, Out]) emitAlone(v In) error {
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
	if watermark == End || watermark >= c.due && !c.Hold {
		if err := c.flush(); err != nil {
			return err
		}
	}
	return c.out.advance(watermark)
}

// table holds accumulators in the order of their first records.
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

// reset keeps the capacity unless most of it was unused.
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
