package engine

// This file has the operators that need no store: Transform and FlatMap for projections, filters and UNNEST, Merge for
// UNION ALL, Limit, and Shift.

// Transform returns an operator that replaces each batch with the result of f, which may reuse the
// batch or a buffer of its own.
func Transform[In, Out any](f func([]Change[In]) []Change[Out], out Sink[Out]) Sink[In] {
	return &transform[In, Out]{f, out}
}

type transform[In, Out any] struct {
	f func([]Change[In]) []Change[Out]
	Sink[Out]
}

func (t *transform[In, Out]) Push(batch []Change[In]) error {
	if result := t.f(batch); len(result) > 0 {
		return t.Sink.Push(result)
	}
	return nil
}

// FlatMap returns an operator that replaces each record with the records that f emits. If the input is a retraction,
// they are retracted, so f must emit the same records each time.
func FlatMap[In, Out any](env *Env, f func(v In, emit func(Out) error) error, out Sink[Out]) Sink[In] {
	return FlatMapChanges(env, func(c Change[In], emit func(Out) error) error { return f(c.Value, emit) }, out)
}

// FlatMapChanges is FlatMap for a function that must know whether a record is retracted.
func FlatMapChanges[In, Out any](env *Env, f func(c Change[In], emit func(Out) error) error, out Sink[Out]) Sink[In] {
	return &flatMap[In, Out]{f, newEmitter(env, out)}
}

type flatMap[In, Out any] struct {
	f   func(Change[In], func(Out) error) error
	out emitter[Out]
}

func (m *flatMap[In, Out]) Push(batch []Change[In]) error {
	var retract bool
	emit := func(v Out) error { return m.out.add(v, retract, 0) }
	for _, c := range batch {
		retract = c.Retract
		if err := m.f(c, emit); err != nil {
			return err
		}
	}
	return m.out.flush()
}

func (m *flatMap[In, Out]) Advance(watermark int64) error { return m.out.advance(watermark) }

// Shift returns an operator that adds d to the watermark and leaves the records alone. It is needed where the next
// operator uses a time that differs from the input's event time by up to a known amount, such as the start of a window.
func Shift[T any](d int64, out Sink[T]) Sink[T] { return &shift[T]{d, out} }

type shift[T any] struct {
	d int64
	Sink[T]
}

func (s *shift[T]) Advance(watermark int64) error { return s.Sink.Advance(Add(watermark, s.d)) }

// Merge returns n inputs that all write to out. It passes on the lowest of their watermarks, so that a fast input does
// not make the records of a slow input late.
func Merge[T any](n int, out Sink[T]) []Sink[T] {
	watermarks := make([]int64, n)
	inputs := make([]Sink[T], n)
	for i := range n {
		watermarks[i] = Start
		inputs[i] = &mergeInput[T]{out, watermarks, i}
	}
	return inputs
}

type mergeInput[T any] struct {
	Sink[T]
	watermarks []int64 // of all inputs
	index      int
}

func (m *mergeInput[T]) Advance(watermark int64) error {
	m.watermarks[m.index] = watermark
	for _, w := range m.watermarks {
		watermark = min(watermark, w)
	}
	return m.Sink.Advance(watermark)
}

// Limit returns an operator that skips offset records, passes count records and then ends its
// output. Retractions pass without being counted.
func Limit[T any](offset, count int64, out Sink[T]) Sink[T] {
	return &limit[T]{out: out, skip: offset, left: count}
}

type limit[T any] struct {
	out        Sink[T]
	skip, left int64 // the records still to skip, and still to pass
	ended      bool
}

func (l *limit[T]) Push(batch []Change[T]) error {
	skipped := min(l.skip, int64(len(batch)))
	batch = batch[skipped:]
	l.skip -= skipped
	n := 0
	for ; n < len(batch) && l.left > 0; n++ {
		if !batch[n].Retract {
			l.left--
		}
	}
	if n > 0 {
		if err := l.out.Push(batch[:n]); err != nil {
			return err
		}
	}
	if l.left == 0 {
		return l.Advance(End)
	}
	return nil
}

// Advance ends the output once the count is reached, and from then on returns ErrSatisfied to stop the input.
func (l *limit[T]) Advance(watermark int64) error {
	if l.left > 0 {
		return l.out.Advance(watermark)
	}
	if !l.ended {
		l.ended = true
		if err := l.out.Advance(End); err != nil {
			return err
		}
	}
	return ErrSatisfied
}
