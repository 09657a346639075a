package function

import "ottla.dev/ottla/internal/data/value"

// slidingExtreme is min or max over a moving frame, from which rows leave in the order in which they entered. A value
// can never be the minimum once a lower value has entered after it. So the state keeps only the other values, in a
// queue that ascends and whose first value is the result. Each row enters and leaves that queue once.
//
// The state is never stored, so only a query that ends can use it.
type slidingExtreme struct{ *extreme }

type candidates struct {
	queue          []candidate
	added, removed int64 // the numbers of rows
}

type candidate struct {
	value value.Value
	row   int64
}

func (*candidates) size() int { return 0 } // only GROUP BY asks

func (f slidingExtreme) add(s *State, args value.Row, step int64, _ Sets) {
	c := extend[candidates](s)
	if step > 0 {
		f.push(c, args[0])
	} else {
		if c.queue[0].row == c.removed {
			c.queue = c.queue[1:]
		}
		c.removed++
	}
	s.extreme = value.Value{}
	if len(c.queue) > 0 {
		s.extreme = c.queue[0].value
	}
}

func (f slidingExtreme) push(c *candidates, v value.Value) {
	if len(c.queue) > 0 && c.queue[0].value.Class() != v.Class() {
		f.Incomparable(c.queue[0].value, v)
	}
	for len(c.queue) > 0 {
		order, _ := value.Compare(v, c.queue[len(c.queue)-1].value)
		if order == 0 || (order > 0) != f.highest {
			break
		}
		c.queue = c.queue[:len(c.queue)-1]
	}
	c.queue = append(c.queue, candidate{v.Clone(), c.added})
	c.added++
}
