package sql

import (
	"github.com/tidwall/btree"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// runningAggregate computes an aggregate over the moving frame of a window function. For sum(x) OVER (ORDER BY t ROWS 2
// PRECEDING), each step adds the row that enters the frame and retracts the row that leaves it, instead of summing the
// frame again. Rows must be removed in the order in which they were added.
//
// Unlike GROUP BY, it keeps the values that a call must remember in memory, so it suits a frame of limited size. The
// over node uses it through frameAggregate.
type runningAggregate struct {
	call     aggregateCall
	problems *problems
	state    [1]slot
	sets     memorySets
	// last is the result, unless it is NULL or the state has changed since. All rows of a partition may have the same
	// frame, whose result can be expensive, as for array_agg.
	last value.Value
}

func (r *run) newRunningAggregate(layout []*column, e *expr, retracts bool) *runningAggregate {
	c := r.compiler(layout)
	call := c.describeCall(e)
	call.Retracts = retracts
	// Rows leave a frame in the order in which they entered it, which a function may rely on.
	call.InSequence = true
	call.Bounded = r.env.Bounded
	a := &runningAggregate{problems: r.problems}
	a.call = aggregateCall{expr: e, fold: e.aggregate.NewAggregate(call)}
	a.call.compile(c)
	return a
}

func (a *runningAggregate) update(row value.Row, retract bool) {
	a.last = value.Value{}
	if a.call.countsRows {
		a.state[0].Count(retract)
		return
	}
	a.call.update(&a.state[0], Change{Value: row, Retract: retract}, &a.sets, a.problems)
}

func (a *runningAggregate) result() value.Value {
	// A result that has failed is computed again, because its problem counts for each row.
	if a.last.IsNull() || isLost(a.last) {
		a.last = a.call.result(&a.state[0], &a.sets, a.problems)
	}
	return a.last
}

func (a *runningAggregate) reset() {
	a.last = value.Value{}
	a.state[0] = slot{}
	a.sets.members.Clear()
}

// appendState encodes the aggregate for a store: the number of set members, the members, and then the function's state.
func (a *runningAggregate) appendState(dst []byte) []byte {
	dst = value.Append(dst, value.Int(int64(a.sets.members.Len())))
	a.sets.members.Scan(func(key string, m setMember) bool {
		dst = value.RowCodec{}.Append(dst, value.Row{value.Binary(key), value.Int(m.count), value.Binary(m.payload)})
		return true
	})
	return function.AppendStates(dst, []*function.Aggregate{a.call.fold}, a.state[:])
}

func (a *runningAggregate) decodeState(data string) (err error) {
	a.reset()
	next := func() (v value.Value) {
		if err == nil {
			v, data, err = value.Decode(data)
		}
		return v.Clone()
	}
	for n := next().N; n > 0 && err == nil; n-- {
		a.sets.members.Set(next().S, setMember{count: next().N, payload: next().S})
	}
	if err != nil {
		return err
	}
	return function.DecodeStates(data, []*function.Aggregate{a.call.fold}, a.state[:])
}

// memorySets implements function.Sets, which are ordered multisets, in one B-tree. A key is the number of the set, in
// one byte, followed by the member.
type memorySets struct{ members btree.Map[string, setMember] }

type setMember struct {
	count   int64
	payload string
}

// Update adds or retracts one occurrence of a member. changed is true only for the first addition and the last
// retraction, which are the updates that change the set of distinct values.
func (s *memorySets) Update(set int, member, payload []byte, retract bool) (stored string, changed bool) {
	key := string(append([]byte{byte(set)}, member...))
	m, found := s.members.Get(key)
	switch {
	case retract && m.count <= 1:
		s.members.Delete(key)
		return m.payload, found
	case retract:
		m.count--
	case found:
		m.count++
	default:
		m = setMember{count: 1, payload: string(payload)}
	}
	s.members.Set(key, m)
	return m.payload, !found
}

func (s *memorySets) Scan(set int, from []byte, f func(count int64, payload string) bool) {
	s.members.Ascend(string(append([]byte{byte(set)}, from...)), func(key string, m setMember) bool {
		return key[0] == byte(set) && f(m.count, m.payload)
	})
}
