package engine

import (
	"encoding/binary"
	"math"

	"ottla.dev/ottla/internal/engine/store"
)

// Uniqueness describes a result that should have at most one record for each key.
type Uniqueness[T any] struct {
	Key   func(dst []byte, v T) []byte
	Codec Codec[T]
	// Duplicate reports a key that still has several records when it is settled, and so really is not unique. v is one
	// of the records.
	Duplicate func(v T, records uint64)
}

// Unique is the last step of a view with a key. It turns changes into upserts: an emitted addition replaces the record
// of its key, and an emitted retraction deletes the key. Changes may arrive in any order, except that a record's
// retraction must follow its addition.
//
// Say an order moves to another customer, in a view that joins orders with customers. The retraction of the old row and
// the addition of the new row pass through different tasks, and either can arrive first. For a while the order thus has
// no row, or two. Passing that on would briefly delete the order, or let the late retraction delete the new row.
//
// So a key with no record or several keeps showing its last emitted record. As soon as it has exactly one record again,
// that record is emitted. Otherwise the key is settled, which means deleted or reported as a duplicate, once nothing
// more can be in transit: at the first Flush after all rounds have ended that were open at the key's last change. A
// round is the changes that result from one commit of an upstream task; see Round.
type Unique[T any] struct {
	spec    Uniqueness[T]
	out     emitter[T]
	shown   store.Store // key → shownRecord
	others  store.Store // key, record → copies; the records of a key other than the shown record
	waiting Schedule    // number of a round, key → nothing; the keys to settle once that round has ended
	rounds  store.Store // ID → number, ends; the stored form of open
	open    map[string]openRound
	last    int64 // the number of the latest round
	buf     []byte

	duplicates    store.Store // key → "1", for the reported keys that still have several records
	hasDuplicates bool        // false if there is known to be no such key
}

// shownRecord is the state of a key.
type shownRecord struct {
	record    string // as last emitted
	retracted bool   // the input has retracted record
	others    uint64 // the number of the key's other records
	round     int64  // the latest round when a change last left the key with no record or several
}

func (s shownRecord) records() uint64 {
	if s.retracted {
		return s.others
	}
	return s.others + 1
}

func (s shownRecord) append(dst []byte) []byte {
	var retracted uint64
	if s.retracted {
		retracted = 1
	}
	for _, n := range [...]uint64{retracted, s.others, uint64(s.round)} {
		dst = binary.AppendUvarint(dst, n)
	}
	return append(dst, s.record...)
}

func decodeShown(data string) shownRecord {
	retracted, data := store.Uvarint(data)
	others, data := store.Uvarint(data)
	round, data := store.Uvarint(data)
	return shownRecord{record: data, retracted: retracted == 1, others: others, round: int64(round)}
}

// Round is a notice that opens or ends a round. A way is a path through the tasks from the round's origin to this
// operator. A notice whose Ends is 0 precedes the round's changes on each way that they take. A notice with Ends
// follows them on every way that they could have taken. The round is over when it has ended on all Ways.
type Round struct {
	ID   string
	Ends uint64 // the number of ways on which the round has ended since the previous notice
	Ways uint64
}

type openRound struct {
	number int64 // in the order of opening
	ends   uint64
}

// NewUnique returns the operator. Its caller must call Flush on env regularly.
func NewUnique[T any](env *Env, spec Uniqueness[T], out Sink[T]) *Unique[T] {
	u := &Unique[T]{spec: spec, out: newEmitter(env, out), open: map[string]openRound{}}
	u.shown = env.Open()
	u.others = env.Open()
	u.waiting = newSchedule(env)
	u.rounds = env.Open()
	env.persist(&u.last)
	u.duplicates = env.Open()
	// The store may have duplicates from before a restart. FirstDuplicate finds out.
	u.hasDuplicates = true
	err := u.rounds.Scan("", "", func(id, data string) (bool, error) {
		number, data := store.Uvarint(data)
		ends, _ := store.Uvarint(data)
		u.open[id] = openRound{number: int64(number), ends: ends}
		return true, nil
	})
	if err != nil {
		env.failure = err
	}
	env.OnFlush(u.settleDue)
	return u
}

// Notice opens a round, or counts its ends. It retains notice.ID.
func (u *Unique[T]) Notice(notice Round) error {
	round, known := u.open[notice.ID]
	if !known {
		u.last++
		round.number = u.last
	}
	// Count modulo Ways, so that two rounds that happen to have the same ID still leave nothing open.
	round.ends = (round.ends + notice.Ends) % notice.Ways
	if notice.Ends > 0 && round.ends == 0 {
		delete(u.open, notice.ID)
		return u.rounds.Delete(notice.ID)
	}
	u.open[notice.ID] = round
	u.buf = binary.AppendUvarint(u.buf[:0], uint64(round.number))
	u.buf = binary.AppendUvarint(u.buf, round.ends)
	return u.rounds.Put(notice.ID, string(u.buf))
}

func (u *Unique[T]) Push(batch []Change[T]) error {
	// Apply adjacent changes of one key together, so that an ordinary update never leaves its key waiting.
	for len(batch) > 0 {
		u.buf = u.spec.Key(u.buf[:0], batch[0].Value)
		key := string(u.buf)
		n := 1
		for ; n < len(batch); n++ {
			u.buf = u.spec.Key(u.buf[:0], batch[n].Value)
			if string(u.buf) != key {
				break
			}
		}
		if err := u.change(key, batch[:n]); err != nil {
			return err
		}
		batch = batch[n:]
	}
	return u.out.flush()
}

// change applies changes of one key.
func (u *Unique[T]) change(key string, changes []Change[T]) error {
	data, found, err := u.shown.Get(key)
	if err != nil {
		return err
	}
	s := shownRecord{retracted: true}
	if found {
		s = decodeShown(data)
	}
	hadSeveral := s.records() > 1
	for _, c := range changes {
		u.buf = u.spec.Codec.Append(u.buf[:0], c.Value)
		record := string(u.buf)
		switch {
		case !c.Retract && s.records() == 0:
			// The key's only record can be shown at once.
			s = shownRecord{record: record}
			err = u.out.add(c.Value, false, len(record))
		case c.Retract && !s.retracted && record == s.record:
			// Emit nothing yet, because a replacement may be in transit.
			s.retracted = true
		default:
			err = u.countOther(key+record, &s, c.Retract)
		}
		if err != nil {
			return err
		}
	}

	if u.hasDuplicates && hadSeveral && s.records() <= 1 {
		if err := u.duplicates.Delete(key); err != nil {
			return err
		}
	}
	switch {
	case s.records() != 1:
		// Wait for the rounds that are open now.
		s.round = u.last
		u.waiting.Expect(s.round)
		err = u.waiting.Put(store.TimeKey("", s.round)+key, "")
	case s.retracted:
		// The replacement arrived before the retraction, and is now the only record.
		err = u.showOther(key, &s)
	}
	if err != nil {
		return err
	}
	return u.save(key, s)
}

func (u *Unique[T]) save(key string, s shownRecord) error {
	u.buf = s.append(u.buf[:0])
	return u.shown.Put(key, string(u.buf))
}

// countOther adds or removes a copy of a record that is not shown.
func (u *Unique[T]) countOther(stored string, s *shownRecord, retract bool) error {
	data, found, err := u.others.Get(stored)
	if err != nil {
		return err
	}
	copies, _ := store.Uvarint(data)
	switch {
	case !retract:
		copies++
		s.others++
	case !found:
		return errNotAdded
	default:
		copies--
		s.others--
	}
	if copies == 0 {
		return u.others.Delete(stored)
	}
	return u.others.Put(stored, string(binary.AppendUvarint(nil, copies)))
}

// showOther emits the first of the key's other records in place of the retracted record.
func (u *Unique[T]) showOther(key string, s *shownRecord) error {
	err := u.others.Scan(key, store.PrefixEnd(key), func(stored, _ string) (bool, error) {
		s.record = stored[len(key):]
		return false, nil
	})
	if err != nil {
		return err
	}
	s.retracted = false
	if err := u.countOther(key+s.record, s, true); err != nil {
		return err
	}
	return u.emit(s.record, false)
}

func (u *Unique[T]) emit(record string, retract bool) error {
	v, err := u.spec.Codec.Decode(record)
	if err != nil {
		return err
	}
	if err := u.out.add(v, retract, len(record)); err != nil || len(u.out.batch) < u.out.limit {
		return err
	}
	// The emitter keeps a full batch open after a retraction, but here no replacement follows.
	return u.out.flush()
}

// settleDue settles the keys whose last change was before the oldest open round.
func (u *Unique[T]) settleDue() error {
	oldest := int64(math.MaxInt64)
	for _, round := range u.open {
		oldest = min(oldest, round.number)
	}
	err := u.waiting.Drain(min(oldest-1, u.last), func(entry, _ string) error {
		return u.settle(entry[store.TimeSize:], store.ReadTime(entry))
	})
	if err != nil {
		return err
	}
	return u.out.flush()
}

// settle deletes a key that has no record, and reports a key that has several.
func (u *Unique[T]) settle(key string, round int64) error {
	data, found, err := u.shown.Get(key)
	if err != nil || !found {
		return err
	}
	s := decodeShown(data)
	// The key has changed since this entry was scheduled: it waits for a later round, or is unique again.
	if s.round != round || s.records() == 1 {
		return nil
	}
	if s.records() == 0 {
		if err := u.shown.Delete(key); err != nil {
			return err
		}
		return u.emit(s.record, true)
	}

	if s.retracted {
		if err := u.showOther(key, &s); err != nil {
			return err
		}
	}
	v, err := u.spec.Codec.Decode(s.record)
	if err != nil {
		return err
	}
	u.spec.Duplicate(v, s.records())
	u.hasDuplicates = true
	if err := u.duplicates.Put(key, "1"); err != nil {
		return err
	}
	return u.save(key, s)
}

// FirstDuplicate finds a key that Duplicate has reported and that still has several records. It returns one of the
// records and their number, which is 0 if there is no such key.
func (u *Unique[T]) FirstDuplicate() (v T, records uint64, err error) {
	if !u.hasDuplicates {
		return v, 0, nil
	}
	err = u.duplicates.Scan("", "", func(key, _ string) (bool, error) {
		data, found, err := u.shown.Get(key)
		if err != nil || !found {
			return true, err
		}
		s := decodeShown(data)
		// The entry can be stale, because stored state may have been changed without this store.
		if s.records() <= 1 {
			return true, nil
		}
		records = s.records()
		v, err = u.spec.Codec.Decode(s.record)
		return false, err
	})
	u.hasDuplicates = records > 0 || err != nil
	return v, records, err
}

func (u *Unique[T]) Advance(watermark int64) error { return u.out.advance(watermark) }
