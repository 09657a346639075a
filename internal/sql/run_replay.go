package sql

import (
	"errors"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file records the rows of one copy of a step, and replays them for the other copies, which run_copies.go finds. A
// recording counts as a cache in the query's memory budget. It is dropped if it outgrows its share, and never written to
// disk.

// stepCopy is the output of one copy of a step.
type stepCopy struct {
	sink
	node   node // nil for a scan
	span   syntax.Span
	width  int      // of the rows that sink expects; a scan that reads for others has further columns after these
	inputs []*input // of the scans below

	planned     bool
	fingerprint *string // nil until it is needed

	records *recording // nil unless other copies replay its rows
	replays *recording // nil unless it still waits for the rows of another copy
	columns []int      // for each of its columns, the index in replays.columns
}

// recording has the encoded rows of a step.
type recording struct {
	share    *store.Share
	columns  []int // the positions of the recorded values in the rows of the first copy
	batches  []string
	size     int
	waiting  int // the number of copies that may still replay it
	complete bool
	buf      []byte
}

// batchOverhead is the size of a string header.
const batchOverhead = 16

// recordFor makes c record its rows for a later copy, whose columns are at the positions in these rows. Nil positions
// mean the whole rows.
func (c *stepCopy) recordFor(r *run, later *stepCopy, positions []int) {
	if r.recorded == nil {
		r.recorded = r.env.Budget.NewShare()
	}
	if c.records == nil {
		c.records = &recording{share: r.recorded}
	}
	rec := c.records
	rec.waiting++
	later.replays = rec
	indexes := map[int]int{}
	for i, position := range rec.columns {
		indexes[position] = i
	}
	for position := range later.width {
		if positions != nil {
			position = positions[position]
		}
		if _, known := indexes[position]; !known {
			indexes[position] = len(rec.columns)
			rec.columns = append(rec.columns, position)
		}
		later.columns = append(later.columns, indexes[position])
	}
}

func (c *stepCopy) Push(batch []Change) error {
	c.stopWaiting() // a replay would repeat these rows
	if c.records == nil {
		return c.sink.Push(batch)
	}
	c.records.add(batch)
	for i := range batch {
		batch[i].Value = batch[i].Value[:c.width:c.width]
	}
	err := c.sink.Push(batch)
	if err != nil { // after ErrSatisfied, the remaining rows never come
		c.records.drop()
	}
	return err
}

func (c *stepCopy) Advance(watermark int64) error {
	if watermark == engine.End {
		c.stopWaiting()
		if c.records != nil {
			c.records.complete = c.records.waiting > 0
		}
	}
	return c.sink.Advance(watermark)
}

func (c *stepCopy) stopWaiting() {
	if c.replays == nil {
		return
	}
	if c.replays.waiting--; c.replays.waiting <= 0 {
		c.replays.drop()
	}
	c.replays = nil
}

func (rec *recording) add(batch []Change) {
	if rec.waiting <= 0 || len(batch) == 0 {
		return
	}
	rec.buf = rec.buf[:0]
	for _, c := range batch {
		for _, position := range rec.columns {
			rec.buf = value.Append(rec.buf, c.Value[position])
		}
	}
	rec.batches = append(rec.batches, string(rec.buf))
	rec.size += len(rec.buf) + batchOverhead
	rec.share.Grow(len(rec.buf) + batchOverhead)
	// Rows without columns have no bytes from which a replay could tell their number.
	if rec.share.Full() || len(rec.columns) == 0 {
		rec.drop()
	}
}

// drop frees the rows, and ends the recording for good.
func (rec *recording) drop() {
	rec.share.Grow(-rec.size)
	*rec = recording{share: rec.share}
}

// readOrReplay reads an input, unless a step above it, or the scan itself, can replay its rows.
func (r *run) readOrReplay(in *input) error {
	if in.finished {
		return nil
	}
	i := slices.IndexFunc(in.steps, func(c *stepCopy) bool { return c.replays != nil && c.replays.complete })
	if i < 0 {
		return r.read([]*input{in})
	}
	c := in.steps[i]
	err := c.replay(r)
	c.stopWaiting()
	for _, in := range c.inputs {
		in.finished = true
		in.remaining = 0
	}
	if err != nil && !errors.Is(err, engine.ErrSatisfied) {
		return err
	}
	return r.check()
}

// replay writes the recorded rows, and then ends the stream.
func (c *stepCopy) replay(r *run) (err error) {
	recorded := make(value.Row, len(c.replays.columns))
	var values []value.Value
	var batch []Change
	for _, data := range c.replays.batches {
		values = values[:0]
		batch = batch[:0]
		for data != "" {
			for i := range recorded {
				if recorded[i], data, err = value.Decode(data); err != nil {
					return err
				}
			}
			for _, i := range c.columns {
				values = append(values, recorded[i])
			}
			batch = append(batch, Change{Value: slices.Clip(values[len(values)-c.width:])})
		}
		r.problems.builtBytes = 0 // as for a fetch
		if err := c.sink.Push(batch); err != nil {
			return err
		}
		if err := r.check(); err != nil {
			return err
		}
	}
	return c.sink.Advance(engine.End)
}
