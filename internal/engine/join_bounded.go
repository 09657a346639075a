package engine

import (
	"slices"

	"ottla.dev/ottla/internal/engine/store"
)

// This file joins bounded inputs, such as all existing orders with their customers, by a hash join. Both sides collect
// their records until one ends. That side becomes the build side: its records stay in a hash table, and each record of
// the other side, the probe side, looks up its partners there and is not kept.
//
// If the build side does not fit into memory, both sides are sorted by their join keys. The build side is then loaded
// in blocks, and each block is probed by the records with its keys. So files are only read and written sequentially.

// BoundedSide describes one input of a BoundedJoin. The times of JoinSide.Key are ignored.
type BoundedSide[T any] struct {
	JoinSide[T]
	// Spans narrows the partners of a record within its join key. It is set for both sides or for neither.
	Spans func(v T, add func(Span))
	// ManySpans is set if a record can have more than one span, as for the elements of an array.
	ManySpans bool
	// Reduction may be set for one side with Spans, which must not be Outer.
	Reduction *Reduction[T]
}

// BoundedJoin returns the two inputs of a join for an Env that is Bounded. combine is like Joining.Combine, but
// overwrites an earlier result, whose memory it may reuse.
func BoundedJoin[L, R, Out any](
	env *Env, left BoundedSide[L], right BoundedSide[R], combine func(*Out, *L, *R) bool, out Sink[Out],
) (Sink[L], Sink[R]) {
	e := newEmitter(env, out)
	l := newBoundedInput(env, left, &e, combine)
	r := newBoundedInput(env, right, &e, func(result *Out, r *R, l *L) bool { return combine(result, l, r) })
	l.other = r
	r.other = l
	return l, r
}

// boundedInput is one side of a BoundedJoin.
type boundedInput[T, Other, Out any] struct {
	BoundedSide[T]
	scratch *store.Scratch
	out     *emitter[Out]
	other   *boundedInput[Other, T, Out]
	combine func(result *Out, v *T, other *Other) bool
	decode  func(old T, data string) (T, error)

	records *store.Table       // join key → record
	links   []link             // by the numbers of records
	repeats bool               // a key has several records
	indexes map[int]*spanIndex // by the number of a key's first record
	orders  []string           // by the numbers of records; see Reduction.Order
	sorter  *store.Sorter      // join key → whether it matched, record; replaces the table once spilled is set

	probes, pairs int // the records that have probed so far, and the pairs that they have been tested in

	spilled, ended, builds bool
	decoded                T // a local variable would be allocated for each record
	search                 spanSearch
	key, buf               []byte
	keys                   [store.Lookahead][]byte
}

// link chains the records of a join key in their order of arrival.
type link struct {
	next        int32 // 0 after the last record
	last, count int32 // set in the first record
	matched     bool
}

const linkBytes = 16

func newBoundedInput[T, Other, Out any](
	env *Env, side BoundedSide[T], out *emitter[Out], combine func(*Out, *T, *Other) bool,
) *boundedInput[T, Other, Out] {
	return &boundedInput[T, Other, Out]{
		BoundedSide: side,
		scratch:     env.Scratch,
		out:         out,
		combine:     combine,
		decode:      recycling(side.Codec),
		records:     env.Scratch.NewTable(),
		sorter:      env.Scratch.NewSorter(false),
	}
}

func (j *boundedInput[T, Other, Out]) Push(batch []Change[T]) error {
	for part := range slices.Chunk(batch, store.Lookahead) {
		if err := j.addTogether(part); err != nil {
			return err
		}
	}
	return j.out.flush()
}

func (j *boundedInput[T, Other, Out]) isProbing() bool { return j.other.builds && !j.other.spilled }

// addTogether computes the keys of a few records first, so that a large table can prefetch them.
func (j *boundedInput[T, Other, Out]) addTogether(batch []Change[T]) (err error) {
	var usable [store.Lookahead]bool
	keys := j.keys[:len(batch)]
	for i := range batch {
		keys[i], _, usable[i] = j.Key(keys[i][:0], batch[i].Value)
	}
	table := j.records
	if j.isProbing() {
		table = j.other.records
	}
	if table.IsLarge() {
		table.Prefetch(keys)
	}
	for i := 0; i < len(batch) && err == nil; i++ {
		v := &batch[i].Value
		j.key, keys[i] = keys[i], j.key
		switch {
		case !usable[i]: // a record without a usable key, such as NULL, can never match
			err = j.emitUnmatched(v, 0)
		case j.isProbing():
			err = j.join(v, 0, false)
			j.changeSidesIfCheaper()
		default:
			err = j.collect(*v)
		}
	}
	return err
}

// changeSidesIfCheaper makes the probe side collect its remaining records and become the build side, if it has many
// pairs for each record and could reduce them. Only the records of the build side can be reduced.
func (j *boundedInput[T, Other, Out]) changeSidesIfCheaper() {
	const (
		pairsOfProbe = 8
		leastPairs   = 256
	)
	j.probes++
	if j.Reduction != nil && j.pairs > pairsOfProbe*j.probes+leastPairs {
		j.other.builds = false
		j.other.indexes = nil
	}
}

// collect keeps a record, whose key is j.key.
func (j *boundedInput[T, Other, Out]) collect(v T) error {
	j.buf = j.Codec.Append(append(j.buf[:0], unmatched...), v)
	if j.spilled {
		_, err := j.sorter.Add(j.key, j.buf)
		return err
	}
	j.insert(j.key, j.buf[len(unmatched):])
	j.reserveSpans(v)
	if j.records.Full() {
		return j.spill()
	}
	return nil
}

func (j *boundedInput[T, Other, Out]) insert(key, record []byte) {
	number := int32(len(j.links))
	j.links = append(j.links, link{})
	first := &j.links[j.records.Add(key, record)]
	if first.count > 0 {
		j.links[first.last].next = number
		j.repeats = true
	}
	first.last = number
	first.count++
	j.records.Grow(linkBytes)
}

// reserveSpans counts the memory that a record will take in an index, which for a long array is far more than the
// record itself. The index is built when a record is looked up, and it is then too late to spill. v is read only with
// ManySpans.
func (j *boundedInput[T, Other, Out]) reserveSpans(v T) {
	switch {
	case j.ManySpans:
		j.Spans(v, func(Span) { j.records.Grow(spanBytes) })
	case j.Spans != nil:
		j.records.Grow(spanBytes)
	}
}

// insertSorted puts an entry of the Sorter into the table.
func (j *boundedInput[T, Other, Out]) insertSorted(key, record string) error {
	j.buf = append(append(j.buf[:0], key...), record...)
	j.insert(j.buf[:len(key)], j.buf[len(key):])
	if j.ManySpans {
		if err := j.load(key, record); err != nil {
			return err
		}
	}
	j.reserveSpans(j.decoded)
	return nil
}

// spill moves the records to the Sorter, where all further records go too.
func (j *boundedInput[T, Other, Out]) spill() error {
	j.spilled = true
	for number := range j.records.Len() {
		key, record := j.records.At(number)
		state := unmatched
		if j.links[number].matched {
			state = matched
		}
		j.buf = append(append(append(j.buf[:0], key...), state...), record...)
		if _, err := j.sorter.Add(j.buf[:len(key)], j.buf[len(key):]); err != nil {
			return err
		}
	}
	j.reset()
	return nil
}

func (j *boundedInput[T, Other, Out]) reset() {
	j.records.Reset()
	j.links = nil
	j.repeats = false
	j.indexes = nil
	j.orders = nil
}

// join emits the results of a record of the probe side, whose key is j.key. hasMatched is set if it has had a partner
// before the sides changed.
func (j *boundedInput[T, Other, Out]) join(v *T, size int, hasMatched bool) error {
	paired, err := j.probe(v, size)
	if paired || hasMatched || err != nil {
		return err
	}
	return j.emitUnmatched(v, size)
}

// probe emits the pairs of v, whose key is j.key, with the records in the table of the other side.
func (j *boundedInput[T, Other, Out]) probe(v *T, size int) (found bool, err error) {
	build := j.other
	number, record := build.records.Find(j.key)
	if number < 0 {
		return false, nil
	}
	if build.repeats && j.Spans != nil && build.links[number].count >= minIndexed {
		return j.probeIndex(v, size, number)
	}
	for {
		paired, err := j.pair(v, size, number, record)
		found = found || paired
		if err != nil || !build.repeats || build.links[number].next == 0 {
			return found, err
		}
		number = int(build.links[number].next)
		_, record = build.records.At(number)
	}
}

// pair emits the result of v and a record of the build side, and reports whether they match.
func (j *boundedInput[T, Other, Out]) pair(v *T, size, number int, record string) (paired bool, err error) {
	build := j.other
	j.pairs++
	if err := j.scratch.Step(1); err != nil {
		return false, err
	}
	if build.decoded, err = build.decode(build.decoded, record); err != nil {
		return false, err
	}
	result := j.out.spare()
	if !j.combine(result, v, &build.decoded) {
		return false, nil
	}
	if build.Outer {
		build.links[number].matched = true
	}
	return true, j.out.add(*result, false, size+len(record))
}

func (j *boundedInput[T, Other, Out]) emitUnmatched(v *T, size int) error {
	if !j.Outer {
		return nil
	}
	result := j.out.spare()
	j.combine(result, v, nil)
	return j.out.add(*result, false, size)
}

func (j *boundedInput[T, Other, Out]) Advance(watermark int64) (err error) {
	if watermark == End && !j.ended {
		j.ended = true
		// A side with a Reduction probes only with records as they arrive, because only then can the sides change.
		waits := j.other.Reduction != nil && (j.spilled || j.other.spilled || j.other.records.Len() > 0)
		if !j.other.builds && !waits {
			j.builds = true
			err = j.other.startProbing()
		}
		switch {
		case err != nil || !j.other.ended:
		case j.builds:
			err = j.finish()
		default:
			err = j.other.finish()
		}
	}
	if err != nil {
		return err
	}
	if !j.ended || !j.other.ended {
		return j.out.advance(Start)
	}
	return j.out.advance(End)
}

// startProbing joins the records that this side has collected before the build side ended.
func (j *boundedInput[T, Other, Out]) startProbing() (err error) {
	if j.other.spilled {
		return j.spill()
	}
	defer j.reset()
	defer j.sorter.Clear()
	joinStored := func(key, record string, hasMatched bool) error {
		if err := j.load(key, record); err != nil {
			return err
		}
		return j.join(&j.decoded, len(record), hasMatched)
	}
	for number := 0; err == nil && number < j.records.Len(); number++ {
		key, record := j.records.At(number)
		err = joinStored(key, record, j.links[number].matched)
	}
	c := j.sorter.Read()
	for err == nil && c.Next() {
		err = joinStored(c.Key, c.Value[1:], c.Value[:1] == matched)
	}
	if err != nil {
		return err
	}
	return c.Err
}

// load sets j.key and j.decoded.
func (j *boundedInput[T, Other, Out]) load(key, record string) (err error) {
	j.key = append(j.key[:0], key...)
	j.decoded, err = j.decode(j.decoded, record)
	return err
}

// finish emits the remaining results once both sides have ended. j is the build side.
func (j *boundedInput[T, Other, Out]) finish() error {
	if !j.spilled {
		return j.endBlock()
	}
	defer j.sorter.Clear()
	defer j.other.sorter.Clear()
	records := j.sorter.Read()
	probes := sortedProbes{Cursor: j.other.sorter.Read()}
	probes.valid = probes.Next()
	for more := records.Next(); more; {
		var last string
		for ; more && (j.records.Len() == 0 || !j.records.Full()); more = records.Next() {
			last = records.Key
			if err := j.insertSorted(last, records.Value[1:]); err != nil {
				return err
			}
		}
		if records.Err != nil {
			return records.Err
		}
		if err := j.other.probeBlock(&probes, last, more && records.Key == last, !more); err != nil {
			return err
		}
		if err := j.endBlock(); err != nil {
			return err
		}
	}
	return records.Err
}

// endBlock emits the unmatched records in the table of the build side, and empties the table.
func (j *boundedInput[T, Other, Out]) endBlock() error {
	defer j.reset()
	if !j.Outer {
		return nil
	}
	isUnmatched := func(number int) bool { return !j.links[number].matched }
	return j.records.InOrder(isUnmatched, func(_ int, key, record string) error {
		if err := j.load(key, record); err != nil {
			return err
		}
		return j.emitUnmatched(&j.decoded, len(record))
	})
}

// sortedProbes reads the probe side of a join that has spilled.
type sortedProbes struct {
	*store.Cursor
	valid bool
	// The records of one key can fill several blocks, and the probe side's records of that key are read again for each.
	// matched has a bit for each of the latter, which is set once it has had a partner.
	matched []uint64
}

// probeBlock joins the sorted records up to the key last with the block of the build side. continues means that the
// next block has the key last too, and final that there is no next block.
func (j *boundedInput[T, Other, Out]) probeBlock(p *sortedProbes, last string, continues, final bool) error {
	const wordBits = 64
	var again *store.Cursor // at the first record that the next block needs
	earlier := p.matched    // of the first records, whose key the previous block had too
	p.matched = nil
	for i, kept := 0, 0; p.valid && (p.Key <= last || final && j.Outer); i++ {
		if err := j.load(p.Key, p.Value[1:]); err != nil {
			return err
		}
		paired, err := j.probe(&j.decoded, len(p.Value))
		inEarlierBlock := i/wordBits < len(earlier) && earlier[i/wordBits]>>(i%wordBits)&1 != 0
		paired = paired || inEarlierBlock || p.Value[:1] == matched
		switch {
		case err != nil:
		case continues && p.Key == last:
			if again == nil {
				again = p.Clone()
			}
			p.matched = slices.Grow(p.matched, 1)[:kept/wordBits+1]
			if paired {
				p.matched[kept/wordBits] |= 1 << (kept % wordBits)
			}
			kept++
		case !paired:
			err = j.emitUnmatched(&j.decoded, len(p.Value))
		}
		if err != nil {
			return err
		}
		p.valid = p.Next()
	}
	if p.Err == nil && again != nil {
		p.Cursor = again
		p.valid = true
	}
	return p.Err
}
