package sql

import (
	"cmp"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/text/human"
)

// This file has the operator of a check; see check.go. For each key it counts the current rows by their form, such as
// "a number" or "text that spells a number". That costs one increment for each row. Whether two forms conflict is
// decided only when a form appears or disappears. A view saves the counts, so it still fails after a restart, and
// recovers when the last row of one of the forms is retracted.

// A keyForm has a bit for the class of a value, and a bit for each other class as which a comparison may read it. The
// numbers are part of stored state.
type keyForm uint8

const (
	ofNumber keyForm = 1 << iota
	ofBoolean
	ofTime
	readsAsNumber
	readsAsBoolean
	readsAsTime
	epochSized // a number that is large enough to be a date
	formCount  // the number of combinations

	classBits = 3
	// ofTimeText is the form of text such as "2026-11-01T10:00:00Z".
	ofTimeText = readsAsTime
	leastEpoch = 1e9 // seconds in 2001
)

func keyFormOf(v value.Value) (f keyForm) {
	switch v.Class() {
	case value.Bigint:
		f = ofNumber | readsAsTime
		if v.Float() >= leastEpoch {
			return f | epochSized
		}
	case value.Boolean:
		return ofBoolean
	case value.Timestamp:
		return ofTime
	case value.Text:
		if looksLikeTime(v.S) {
			return ofTimeText
		}
		if value.IsNumberText(v.S) {
			f = readsAsNumber | readsAsTime
		}
	}
	if _, ok := booleanOf(v); ok {
		f |= readsAsBoolean
	}
	return f
}

// conflicts reports whether values of the two forms may be different ways to write the same thing.
func (f keyForm) conflicts(other keyForm) bool { return f.isSpelledBy(other) || other.isSpelledBy(f) }

func (f keyForm) isSpelledBy(other keyForm) bool {
	return f&((other&^epochSized)>>classBits) != 0 || f == ofTimeText && other&epochSized != 0
}

// formCounts counts the rows of each form, and has an example of each.
type formCounts struct {
	rows     [formCount]int64
	examples [formCount]value.Value
}

// keyForms is the state of one key. Only a join has a second side.
type keyForms struct {
	sides   [2]formCounts
	failing bool // the query has been told of a conflict
}

// conflict returns two values that conflict, or nil.
func (k *keyForms) conflict(isJoin bool) []value.Value {
	first := &k.sides[left]
	second := first
	if isJoin {
		second = &k.sides[right]
	}
	for a := range formCount {
		for b := keyForm(0); b < formCount && first.rows[a] > 0; b++ {
			if second.rows[b] > 0 && a.conflicts(b) {
				return []value.Value{first.examples[a], second.examples[b]}
			}
		}
	}
	return nil
}

type checker struct {
	sink
	*check
	problems *problems
	values   []eval // of the keys
	timeOf   eval
	forms    []keyForms
	saved    store.Store // nil unless the query is persistent
	err      error       // from loading the state
}

// checkPrefix starts the key of a check in the store of its step, whose own keys start with small numbers.
const checkPrefix = "\xf0"

func (c *check) start(r *run, out sink) {
	quiet := r.quietCompiler(c.layout) // the step evaluates the same expressions, and reports their problems
	k := &checker{sink: out, check: c, problems: r.problems, values: quiet.all(c.keys), forms: r.formsOf(c)}
	if c.time != nil {
		k.timeOf = quiet.compile(c.time)
	}
	if r.task != nil && len(c.keys) > 0 {
		k.saved = store.Prefixed(&topology.Strings{Store: r.task.ctx.Store(c.state), Time: r.task.ctx.Now}, checkPrefix)
		k.err = k.load()
	}
	c.input.start(r, k)
}

// formsOf returns the state of a check, which the two sides of a join share.
func (r *run) formsOf(c *check) []keyForms {
	if c.join == 0 {
		return make([]keyForms, len(c.keys))
	}
	if r.joinForms == nil {
		r.joinForms = map[int][]keyForms{}
	}
	if r.joinForms[c.join] == nil {
		r.joinForms[c.join] = make([]keyForms, len(c.keys))
	}
	return r.joinForms[c.join]
}

func (k *checker) Push(batch []Change) error {
	for i := 0; k.timeOf != nil && i < len(batch); i++ {
		if k.timeOf(batch[i].Value).IsNull() {
			k.problems.raise(k.time, errNullTime, nil)
			k.problems.countRow(1, batch[i].Retract)
		}
	}
	for i := range k.values {
		// An error that ends the query has been withdrawn if the query goes on: this check is in a subquery, and another
		// condition has rejected the outer row. The conflict lasts, so it is raised again.
		wasWithdrawn := k.forms[i].failing && k.problems.raises && k.problems.failing == nil && k.saved == nil
		if wasWithdrawn {
			k.forms[i].failing = false
		}
		if k.count(i, batch) || wasWithdrawn {
			k.judge(i)
		}
	}
	if k.saved != nil && k.err == nil {
		k.err = k.save()
	}
	if err := cmp.Or(k.err, k.problems.failure()); err != nil {
		return err
	}
	return k.sink.Push(batch)
}

// count counts the forms of one key, and reports whether a form has appeared or disappeared.
func (k *checker) count(key int, batch []Change) (changed bool) {
	counts := &k.forms[key].sides[k.side]
	for i := range batch {
		v := k.values[key](batch[i].Value)
		f := keyFormOf(v)
		if f&readsAsNumber != 0 && k.join != 0 && joinKey(v).IsNumber() { // the join matches it with the number
			f &^= readsAsNumber
		}
		switch {
		case f == 0:
		case batch[i].Retract:
			counts.rows[f]--
			changed = changed || counts.rows[f] == 0
		default:
			if counts.rows[f]++; counts.rows[f] == 1 {
				counts.examples[f] = example(v)
				changed = true
			}
		}
	}
	return changed
}

// example returns a copy of v that is short enough to be stored.
func example(v value.Value) value.Value {
	const longest = 100
	if v.Kind == value.Text {
		return value.String(human.Clip(v.S, longest)).Clone()
	}
	return v.Clone()
}

// judge raises an error when a key gets a conflict, and withdraws it when the conflict ends.
func (k *checker) judge(key int) {
	state := &k.forms[key]
	values := state.conflict(k.join != 0)
	if state.failing == (values != nil) {
		return
	}
	state.failing = values != nil
	if state.failing {
		k.problems.report(k.keys[key], errMixedKinds, isKeptApart, values...)
	} else if k.problems.mixes != nil {
		k.problems.mixes.count(1, true, nil)
	}
	k.problems.countRow(1, !state.failing)
}

// storeKey is the key of this side's counts.
func (k *checker) storeKey() string { return string([]byte{byte(k.side)}) }

// save stores the key, the form, the count and the example of each form that has rows.
func (k *checker) save() error {
	var data []byte
	for key := range k.forms {
		counts := &k.forms[key].sides[k.side]
		for f, rows := range counts.rows {
			if rows != 0 {
				entry := value.Row{value.Int(int64(key)), value.Int(int64(f)), value.Int(rows), counts.examples[f]}
				data = value.RowCodec{}.Append(data, entry)
			}
		}
	}
	if data == nil {
		return k.saved.Delete(k.storeKey())
	}
	return k.saved.Put(k.storeKey(), string(data))
}

func (k *checker) load() error {
	data, _, err := k.saved.Get(k.storeKey())
	for data != "" && err == nil {
		var entry [4]value.Value
		for i := 0; i < len(entry) && err == nil; i++ {
			entry[i], data, err = value.Decode(data)
		}
		key := uint64(entry[0].N)
		f := uint64(entry[1].N)
		if err == nil && key < uint64(len(k.forms)) && f < uint64(formCount) {
			counts := &k.forms[key].sides[k.side]
			counts.rows[f] = entry[2].N
			counts.examples[f] = entry[3].Clone()
		}
	}
	// The task has saved its count of errors too, so a conflict is not counted again.
	for key := range k.forms {
		k.forms[key].failing = k.forms[key].conflict(k.join != 0) != nil
	}
	return err
}
