package rows

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
)

// A table has one store, whose keys start with the byte of a section. The stores that engine.CurrentRows opens get the
// digits, in the order in which it opens them.
const (
	firstOperatorSection = '0'
	gapSection           = "g" // for each row that lacks a value, the reason
	settingsSection      = "s"
	// GlobalSection has the result of a global table: for each key, the JSON of its row, or a Fault.
	GlobalSection = "v"

	columnsSetting   = "columns"
	documentsSetting = "documents"
)

const snapshotAdvice = "read the table again with `ottla connect snapshot`, and give it REPLICA IDENTITY FULL"

// An Emit function gets each change of a table's rows. row is a JSON object, and is valid during the call. It is nil if
// the row is deleted, and also if the row lacks a value, which gap then describes.
type Emit func(key string, row []byte, gap error) error

// A Table applies the changes of all partitions of a topic.
type Table struct {
	topic   string
	columns []string
	// slots has the index of each column in a stored row, whose first cell is the key. A column keeps its slot when
	// fields are reordered or removed, because the operator stores such indexes.
	slots []int
	width int

	operator       engine.Sink[[]string]
	event          engine.TableEvent // of the change that is being applied
	emit           Emit
	gaps, settings store.Store
	hasGaps        bool // false if there is certainly none
	hasDocuments   bool
	mayBeOutdated  bool
	cells          []string
	buf            []byte
}

// Open returns the table that a store holds.
func Open(s *topology.Strings, topic string, columns []string, emit Emit) (*Table, error) {
	t := &Table{topic: topic, columns: columns, emit: emit, hasGaps: true}
	t.gaps = section{s, gapSection}
	t.settings = section{s, settingsSection}
	if err := t.assignSlots(); err != nil {
		return nil, err
	}
	opened := 0
	env := &engine.Env{Batch: topology.MaxBatch, Durable: true, Open: func() store.Store {
		opened++
		return section{s, string(rune(firstOperatorSection + opened - 1))}
	}}
	t.operator = engine.CurrentRows(env, engine.TableSpec[string]{
		Event:          func([]string) (engine.TableEvent, error) { return t.event, nil },
		Key:            func(dst []byte, row []string) ([]byte, bool) { return append(dst, row[0]...), row[0] != "" },
		Codec:          rowCodec{t.width},
		Unavailable:    func(cell string) bool { return cell == Unchanged },
		Present:        func([]string, bool) {},
		ReportOutdated: func(possible bool) { t.mayBeOutdated = possible },
	}, results{t})
	var err error
	if _, t.hasDocuments, err = t.settings.Get(documentsSetting); err != nil {
		return nil, err
	}
	_, _, err = t.FirstGap()
	return t, errors.Join(err, env.Err())
}

func (t *Table) assignSlots() error {
	stored, _, err := t.settings.Get(columnsSetting)
	if err != nil {
		return err
	}
	names, err := splitTexts(stored)
	known := len(names)
	for _, column := range t.columns {
		i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, column) })
		if i < 0 {
			i = len(names)
			names = append(names, column)
		}
		t.slots = append(t.slots, 1+i)
	}
	t.width = 1 + len(names)
	if err != nil || len(names) == known {
		return err
	}
	return t.settings.Put(columnsSetting, string(appendTexts(nil, names...)))
}

// Apply applies a change, and emits its results.
func (t *Table) Apply(c *Change) error {
	if c.IsDocument && !t.hasDocuments {
		if err := t.settings.Put(documentsSetting, documentFlag); err != nil {
			return err
		}
		t.hasDocuments = true
	}
	row := slices.Repeat([]string{null}, t.width)
	row[0] = c.Key
	if t.hasDocuments && c.Event.Kind == engine.Tombstone {
		row[0] = c.DocumentKey
	}
	for i, cell := range c.Cells {
		row[t.slots[i]] = cell
	}
	t.event = c.Event
	return t.operator.Push([]engine.Change[[]string]{{Value: row}})
}

// results gets the output of a table's operator.
type results struct{ *Table }

func (results) Advance(int64) error { return nil }

func (r results) Push(batch []engine.Change[[]string]) error {
	for i, c := range batch {
		var err error
		switch key := c.Value[0]; {
		case !c.Retract:
			err = r.present(c.Value)
		case i+1 == len(batch) || batch[i+1].Value[0] != key: // no new version follows
			err = errors.Join(r.CloseGap(key), r.emit(key, nil, nil))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// present emits the new version of a row.
func (t *Table) present(row []string) error {
	key := row[0]
	t.cells = t.cells[:0]
	for i, slot := range t.slots {
		cause, isFault := strings.CutPrefix(row[slot], faultMark)
		if row[slot] == Unchanged {
			cause = fmt.Sprintf("an update left the large (TOAST) value of column %s unchanged, and the topic has no "+
				"version with that value; %s", t.columns[i], snapshotAdvice)
		} else if !isFault {
			t.cells = append(t.cells, row[slot])
			continue
		}
		t.hasGaps = true
		cause = fmt.Sprintf("topic %s, row %.100s: %s", t.topic, key, cause)
		return errors.Join(t.gaps.Put(key, cause), t.emit(key, nil, errors.New(cause)))
	}
	t.buf = AppendObject(t.buf[:0], t.columns, t.cells)
	return errors.Join(t.CloseGap(key), t.emit(key, t.buf, nil))
}

// FirstGap returns the key of a row that lacks a value, and the reason. The key is empty if there is none.
func (t *Table) FirstGap() (key, cause string, err error) {
	if !t.hasGaps {
		return "", "", nil
	}
	err = t.gaps.Scan("", "", func(k, v string) (bool, error) {
		key = k
		cause = v
		return false, nil
	})
	t.hasGaps = key != "" || err != nil
	return key, cause, err
}

// CloseGap forgets that the row of a key lacks a value.
func (t *Table) CloseGap(key string) error {
	if !t.hasGaps {
		return nil
	}
	if _, found, err := t.gaps.Get(key); !found || err != nil {
		return err
	}
	return t.gaps.Delete(key)
}

// Doubt returns an error while a row may have inherited an outdated value.
func (t *Table) Doubt() error {
	if !t.mayBeOutdated {
		return nil
	}
	return fmt.Errorf("topic %s: a row changed its key while a large (TOAST) value was unchanged, and the topic has "+
		"got more partitions, so the value may be outdated; %s", t.topic, snapshotAdvice)
}

// GlobalEntry returns the entry of a global table for the arguments of an Emit function, or "" to delete the entry.
func GlobalEntry(row []byte, gap error) string {
	if gap != nil {
		return Fault(gap)
	}
	return string(row)
}

// CheckGlobalEntry returns the gap that an entry of a global table stands for, or nil.
func CheckGlobalEntry(entry []byte) error {
	if len(entry) > 0 && entry[0] == faultMark[0] {
		return errors.New(string(entry[1:]))
	}
	return nil
}

// rowCodec stores the cells of a row. A row from before a column was added has null in it.
type rowCodec struct{ width int }

func (rowCodec) Append(dst []byte, row []string) []byte { return appendTexts(dst, row...) }

func (c rowCodec) Decode(data string) ([]string, error) {
	row, err := splitTexts(data)
	for len(row) < c.width {
		row = append(row, null)
	}
	return row, err
}

// A section is the part of a store whose keys start with one byte.
type section struct {
	store  *topology.Strings
	prefix string
}

func (s section) Get(key string) (string, bool, error) { return s.store.Get(s.prefix + key) }
func (s section) Put(key, value string) error          { return s.store.Put(s.prefix+key, value) }
func (s section) Delete(key string) error              { return s.store.Delete(s.prefix + key) }

// Clear is called only for a bounded input, which a Table does not promise.
func (s section) Clear() { panic("rows: a section cannot be cleared") }

func (s section) Scan(from, to string, f func(key, value string) (bool, error)) error {
	return s.store.Scan(s.prefix+from, s.end(to), s.unprefixed(f))
}

func (s section) ReverseScan(from, to string, f func(key, value string) (bool, error)) error {
	return s.store.ReverseScan(s.prefix+from, s.end(to), s.unprefixed(f))
}

func (s section) end(to string) string {
	if to == "" {
		return string(s.prefix[0] + 1)
	}
	return s.prefix + to
}

func (s section) unprefixed(f func(key, value string) (bool, error)) func(key, value string) (bool, error) {
	return func(key, value string) (bool, error) { return f(key[len(s.prefix):], value) }
}
