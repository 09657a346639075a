package engine

// INTERSECT ALL and EXCEPT ALL count how often each row occurs on each side, and must then return the row a computed
// number of times. Repeat turns a row with the count 3 into three rows. When that count changes from 1,000 to 1,001, it
// emits one more row, instead of retracting 1,000 rows and adding 1,001.

// Repetition describes records that stand for a number of copies.
type Repetition[T any] struct {
	Count func(T) int64
	// Same reports whether two records are equal apart from their counts.
	Same func(a, b T) bool
	Copy func(v T, number int64) T
}

// Repeat returns an operator that emits the copies of each record, numbered from 1. For a retraction that is
// followed by its replacement, it emits only the copies by which the two differ.
func Repeat[T any](env *Env, spec Repetition[T], out Sink[T]) Sink[T] {
	return &repeat[T]{Repetition: spec, out: newEmitter(env, out)}
}

type repeat[T any] struct {
	Repetition[T]
	out emitter[T]
}

func (r *repeat[T]) Push(batch []Change[T]) error {
	var common int64 // the copies that a retraction and its replacement share
	for i, c := range batch {
		count := max(r.Count(c.Value), 0)
		// An update of the count: skip the shared copies both in this retraction and in the addition that follows.
		if c.Retract && i+1 < len(batch) && !batch[i+1].Retract && r.Same(c.Value, batch[i+1].Value) {
			common = min(count, max(r.Count(batch[i+1].Value), 0))
		}
		for number := common + 1; number <= count; number++ {
			if err := r.out.add(r.Copy(c.Value, number), c.Retract, 0); err != nil {
				return err
			}
		}
		if !c.Retract {
			common = 0
		}
	}
	return r.out.flush()
}

func (r *repeat[T]) Advance(watermark int64) error { return r.out.advance(watermark) }
