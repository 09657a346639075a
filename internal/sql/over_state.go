package sql

import (
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file has the state of each kind of window function. engine.Over slides a frame over the sorted rows, and calls
// Add for a row that enters and Remove for a row that leaves. A sum can subtract the row that leaves. nth_value(x, 3)
// does not know its new third row, so its Remove returns false, and the engine builds the state again from the frame.
// Append and Load encode and decode a state, so that the engine can store it.

type frameState = engine.FrameState[value.Row]

// withResults is engine.Framing.Extend.
func withResults(old, row value.Row, states []frameState) value.Row {
	row = append(old[:0], row...)
	for _, state := range states {
		row = append(row, state.(interface{ result() value.Value }).result()) //nolint:forcetypeassert // all have it
	}
	return row
}

// The two functions that select a row of their frame. The binder rewrites lag, lead and first_value as nth_value.
const (
	opNthValue  = "nth_value"
	opLastValue = "last_value"
)

// newPositional returns the state of a function that is no aggregate, or nil. order appends a row's sort key.
func newPositional(op string, args []eval, order func([]byte, value.Row) []byte) frameState {
	switch op {
	case opNthValue, opLastValue:
		return &pickedValue{args: args}
	case "row_number", "rank", "dense_rank":
		return &frameRank{op: op, orderOf: order}
	}
	return nil
}

// pickedValue is the value in the nth row of a frame or, without a second argument, in the last.
type pickedValue struct {
	args  []eval
	count int64 // of the rows, up to n
	value value.Value
}

func (p *pickedValue) Add(row value.Row) {
	if len(p.args) == 1 {
		p.value = p.args[0](row)
	} else if n := p.args[1](row).N; p.count < n {
		p.count++
		if p.count == n {
			p.value = p.args[0](row)
		}
	}
}

func (p *pickedValue) Remove(_, next value.Row) bool {
	// Removing the first row does not change the last value.
	if len(p.args) == 1 {
		return true
	}
	// next is the frame's new first row, which is the right result only if n is 1.
	p.value = p.args[0](next)
	return p.args[1](next).N == 1
}

func (p *pickedValue) Reset() { *p = pickedValue{args: p.args} }

func (p *pickedValue) result() value.Value { return p.value }

func (p *pickedValue) AppendResult(dst []byte) []byte { return value.Append(dst, p.value) }

func (p *pickedValue) Append(dst []byte) []byte {
	return value.RowCodec{}.Append(dst, value.Row{value.Int(p.count), p.value})
}

func (p *pickedValue) Load(data string) error {
	row, err := value.RowCodec{Width: 2}.Decode(data)
	p.count = row[0].N
	p.value = row[1]
	return err
}

// frameRank computes a ranking as the rank of the last row in a frame that starts at the first row of the partition.
type frameRank struct {
	op          string
	orderOf     func([]byte, value.Row) []byte
	count, rank int64
	order       string // of the last row, unless ties do not matter
	buf         []byte
}

func (r *frameRank) Add(row value.Row) {
	r.count++
	if r.op == "row_number" {
		r.rank = r.count
		return
	}
	r.buf = r.orderOf(r.buf[:0], row)
	switch {
	case r.count > 1 && string(r.buf) == r.order: // a tie keeps the rank
		return
	case r.op == "rank":
		r.rank = r.count
	default:
		r.rank++
	}
	r.order = string(r.buf)
}

// Remove has nothing to undo: the frame of a ranking starts at the partition's first row, so no row leaves it.
func (*frameRank) Remove(_, _ value.Row) bool { return false }

func (r *frameRank) Reset() { *r = frameRank{op: r.op, orderOf: r.orderOf, buf: r.buf} }

func (r *frameRank) result() value.Value { return value.Int(r.rank) }

func (r *frameRank) AppendResult(dst []byte) []byte { return value.Append(dst, value.Int(r.rank)) }

func (r *frameRank) Append(dst []byte) []byte {
	return value.RowCodec{}.Append(dst, value.Row{value.Int(r.count), value.Int(r.rank), value.String(r.order)})
}

func (r *frameRank) Load(data string) error {
	row, err := value.RowCodec{Width: 3}.Decode(data)
	r.count = row[0].N
	r.rank = row[1].N
	r.order = row[2].S
	return err
}

// frameAggregate is an aggregate over a frame.
type frameAggregate struct{ *runningAggregate }

func (a frameAggregate) Add(row value.Row) { a.update(row, false) }

func (a frameAggregate) Remove(row, _ value.Row) bool {
	a.update(row, true)
	return true
}

func (a frameAggregate) Reset()                         { a.reset() }
func (a frameAggregate) AppendResult(dst []byte) []byte { return value.Append(dst, a.result()) }
func (a frameAggregate) Append(dst []byte) []byte       { return a.appendState(dst) }
func (a frameAggregate) Load(data string) error         { return a.decodeState(data) }
