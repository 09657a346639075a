// Package matrix_test checks that every part of Ottla reads exactly what every other part has written.
//
// Each writer writes the tables of package changetest once, as far as it can express them, and all readers share these
// recordings. Connectors have the configs of the manual's examples. A cell is one writer with one reader. It is exact if
// the reader's result equals every table, and remedied if that takes a setting which a rejection has named. Any other
// cell is a gap, also if it comes with a warning, and testdata/gaps.txt must list it with its cause.
//
// One cell runs with, for example:
//
//	./test full ./compat/matrix -run WithServers -v -args -writers postgres/avro -readers iceberg
package matrix_test

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	ct "ottla.dev/ottla/internal/test/changetest"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

var (
	writerPattern = flag.String("writers", "", "a regular expression that selects writers")
	readerPattern = flag.String("readers", "", "a regular expression that selects readers")
	maxWait       = flag.Duration("max-wait", wait.Limit, "the longest wait for a writer or a reader")
	update        = flag.Bool("update", false, "rewrite testdata/gaps.txt; new gaps then still need their causes")
)

// Writers and readers mostly wait, so more of them run than there are cores.
const (
	writersAtOnce = 12
	readersAtOnce = 16
)

func TestWithoutServers(t *testing.T) {
	suite.Bulk(t)
	runMatrix(startBed(t), false)
}

// TestWithServers has all cells, so that it prints the whole table.
func TestWithServers(t *testing.T) {
	testbed.Require(t)
	b := startBed(t)
	b.startServers()
	runMatrix(b, true)
}

// A cell is the outcome of one reader for the tables of one writer.
type cell struct {
	writer, reader string

	mu       sync.Mutex
	remedies []string
	faults   faults // by TABLE.PART
}

// A run shares the recordings among the readers.
type run struct {
	*bed
	serial           atomic.Int64
	writing, reading chan struct{} // have a value for each writer or reader that runs
	recordings       sync.Map      // has a function that records once, for each writer, table and remedy
}

func runMatrix(b *bed, hasServers bool) {
	m := &run{bed: b, writing: make(chan struct{}, writersAtOnce), reading: make(chan struct{}, readersAtOnce)}
	isSelected := func(pattern, name string, needsServer bool) bool {
		return (hasServers || !needsServer) && regexp.MustCompile(pattern).MatchString(name)
	}
	var cells []*cell
	var group sync.WaitGroup
	for _, w := range writers() {
		for _, r := range readers() {
			if !isSelected(*writerPattern, w.name, w.needsServer) ||
				!isSelected(*readerPattern, r.name, r.needsServer) {
				continue
			}
			c := &cell{writer: w.name, reader: r.name, faults: faults{}}
			cells = append(cells, c)
			for _, table := range w.tables() {
				group.Go(func() { m.fill(c, attempt{writer: w, reader: r, table: table}) })
			}
		}
	}
	group.Wait()
	b.Log(report(cells))
	checkGaps(b.T, cells)
}

// tables returns the parts of the tables that the writer can express.
func (w *writer) tables() []ct.Table {
	tables := []ct.Table{ct.Values().Within(w.limitations)}
	// A writer that lacks all values of Limits would only repeat the first row.
	limits := ct.Limits().Within(w.limitations)
	if slices.ContainsFunc(limits.Changes, func(change ct.Change) bool {
		return slices.ContainsFunc(limits.Columns[1:], func(c ct.Column) bool {
			return change.Row[c.Name] != limits.Changes[0].Row[c.Name]
		})
	}) {
		tables = append(tables, limits)
	}
	if w.shape != keyless {
		tables = append(tables, ct.History().Within(w.limitations))
	}
	return tables
}

var notInName = regexp.MustCompile(`\W`)

func (m *run) newName(words string) string {
	return fmt.Sprint(notInName.ReplaceAllString(words, "_"), "_", m.serial.Add(1))
}

func (m *run) recording(w *writer, table ct.Table, extra settings) (*recording, error) {
	record, _ := m.recordings.LoadOrStore(fmt.Sprint(w.name, table.Name, extra),
		sync.OnceValues(func() (*recording, error) {
			m.writing <- struct{}{}
			defer func() { <-m.writing }()
			r := &recording{bed: m.bed, writer: w, table: table, name: m.newName(w.name), extra: extra}
			if err := r.record(); err != nil {
				m.deleteConnector(r.name)
				return nil, fmt.Errorf("the writer: %w", err)
			}
			return r, nil
		}))
	return record.(func() (*recording, error))()
}

// fill adds the outcome for one table to a cell. It follows the remedies that the rejections name.
func (m *run) fill(c *cell, a attempt) {
	found, err := m.try(a)
	for err != nil && a.follow(err) {
		found, err = m.try(a)
	}
	if err != nil {
		found = faults{"rejected": err.Error()}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remedies = append(c.remedies, a.followed...)
	for part, example := range found {
		c.faults[a.table.Name+"."+part] = example
	}
}

func (m *run) try(a attempt) (faults, error) {
	recorded, err := m.recording(a.writer, a.table, a.ofWriter)
	if err != nil {
		return nil, err
	}
	m.reading <- struct{}{}
	defer func() { <-m.reading }()
	r := &reading{
		recording: recorded,
		reader:    a.reader,
		target:    m.newName(a.reader.name),
		remedy:    a.ofReader,
		declared:  a.declared,
	}
	got, err := a.reader.read(r)
	if err != nil {
		return nil, err
	}
	want := recorded.table.Final()
	// Only the delete event of a table has the row's key in its value.
	lacksKeys := a.reader.lacksKeys && a.writer.shape != events
	if lacksKeys && a.table.Name == ct.History().Name {
		got = slices.DeleteFunc(got, func(row object) bool {
			return want.Rows[idOf(row)] == nil && slices.ContainsFunc(a.table.Changes, func(change ct.Change) bool {
				return change.Row[ct.ID] == idOf(row)
			})
		})
	}
	n := a.reader.notation
	n.wire = n.wire || a.writer.isEncoded && !a.writer.format.hasTypes
	return judge(want, got, n), nil
}
