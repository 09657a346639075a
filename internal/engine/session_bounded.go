package engine

import "ottla.dev/ottla/internal/engine/store"

// boundedSession is Session for a bounded input. It sorts the records by key and time. At End, one cursor finds the
// last record of each session, and a second cursor follows it and emits the records with the session's bounds.
type boundedSession[In, Out any] struct {
	Sessions[In, Out]
	out      emitter[Out]
	records  *store.Sorter // key, time → record
	ended    bool
	key, buf []byte
}

func (s *boundedSession[In, Out]) Push(batch []Change[In]) error {
	for _, c := range batch {
		t, ok := s.Time(c.Value)
		if !ok {
			continue
		}
		s.key = store.AppendTime(s.Key(s.key[:0], c.Value), t)
		s.buf = s.Codec.Append(s.buf[:0], c.Value)
		if _, err := s.records.Add(s.key, s.buf); err != nil {
			return err
		}
	}
	return nil
}

func (s *boundedSession[In, Out]) Advance(watermark int64) error {
	if watermark != End || s.ended {
		return nil
	}
	s.ended = true
	err := s.emitAll()
	s.records.Clear()
	if err != nil {
		return err
	}
	return s.out.advance(End)
}

func (s *boundedSession[In, Out]) emitAll() (err error) {
	split := func(c *store.Cursor) (key string, t int64) {
		end := len(c.Key) - store.TimeSize
		return c.Key[:end], store.ReadTime(c.Key[end:])
	}
	decode := recycling(s.Codec)
	var decoded []In // for each place in a batch, because Assign may return the memory of its record
	ahead := s.records.Read()
	behind := ahead.Clone()
	for more := ahead.Next(); more; {
		key, first := split(ahead)
		last := first
		count := 1
		for more = ahead.Next(); more; more = ahead.Next() {
			next, t := split(ahead)
			if next != key || t >= SessionCloses(last, s.Gap) {
				break
			}
			last = t
			count++
		}
		for ; count > 0 && ahead.Err == nil; count-- {
			if !behind.Next() {
				return behind.Err
			}
			i := len(s.out.batch)
			decoded = append(decoded, make([]In, max(i+1-len(decoded), 0))...)
			if decoded[i], err = decode(decoded[i], behind.Value); err != nil {
				return err
			}
			if err := s.out.add(s.Assign(decoded[i], first, last), false, len(behind.Value)); err != nil {
				return err
			}
		}
	}
	return ahead.Err
}
