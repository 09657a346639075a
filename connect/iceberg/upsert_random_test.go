package iceberg

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

// An upsertModel is a source table with random changes, and a sink that suffers random faults.
type upsertModel struct {
	*rig
	random *rand.Rand
	source *capturedTable
	rows   map[int32][]any // id, region, large text, and added columns
	// removed has the rows that another engine has deleted, and the topic has not.
	removed map[int32]bool

	log        []*connect.SinkRecord // in the merged order
	partitions int32
	sink       *testSink
	delivered  int
	committed  int // the position in log of the consumer group
}

const modelKeys = 30

func TestUpsertsFollowARandomSource(t *testing.T) {
	seeds := 100
	if !suite.Full() {
		seeds = 3
	}
	for _, seed := range seed.Each(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := &upsertModel{
				rig:    newRig(t),
				random: rand.New(rand.NewPCG(seed, 0)),
				source: newCapturedTable(t,
					requiredField("id", connect.TypeInt32),
					optionalField("region", connect.TypeInt32, nil),
					optionalField("text", connect.TypeString, nil)),
				rows:       map[int32][]any{},
				removed:    map[int32]bool{},
				partitions: 1,
			}
			m.restart()
			m.insert(0)
			m.catchUp()
			for round := range 30 {
				for range m.random.IntN(25) {
					m.change()
				}
				m.disturb()
				m.catchUp()
				if round%10 == 9 {
					m.verify()
				}
			}
		})
	}
}

func (m *upsertModel) emit(records ...connect.Record) {
	for _, r := range records {
		r.Partition = member(r.Key, "id").(int32) % m.partitions
		m.log = append(m.log, m.source.next(r))
		delete(m.removed, member(r.Key, "id").(int32))
	}
}

func (m *upsertModel) newRow(id int32) []any {
	row := []any{id, m.random.Int32N(3), fmt.Sprint("text", m.source.lsn)}
	for len(row) < len(m.source.row.Fields) {
		row = append(row, []any{nil, m.source.lsn}[m.random.IntN(2)])
	}
	return row
}

func (m *upsertModel) insert(id int32) {
	m.rows[id] = m.newRow(id)
	m.emit(m.source.record("c", m.rows[id]...))
}

// successor replaces a row, and returns the new one as its event has it.
func (m *upsertModel) successor(oldID, id int32) []any {
	row := m.newRow(id)
	sent := slices.Clone(row)
	if m.random.IntN(3) > 0 {
		row[2] = m.rows[oldID][2]
		sent[2] = unavailable
	}
	delete(m.rows, oldID)
	m.rows[id] = row
	return sent
}

func (m *upsertModel) change() {
	id := m.random.Int32N(modelKeys)
	other := m.random.Int32N(modelKeys)
	switch n := m.random.IntN(200); {
	case n < 2:
		m.partitions++
	case n < 4:
		m.truncate()
	case n < 7:
		m.addColumn()
	case m.rows[id] == nil:
		m.insert(id)
	case n < 40:
		delete(m.rows, id)
		deleted := m.source.record("d", id)
		m.emit(deleted, tombstoneOf(deleted))
	case n < 90 && m.rows[other] == nil:
		m.emit(m.source.move(id, m.successor(id, other)...)...)
	default:
		m.emit(m.source.record("u", m.successor(id, id)...))
	}
}

func (m *upsertModel) truncate() {
	clear(m.rows)
	clear(m.removed)
	r := m.source.record("t")
	r.Headers = []connect.Header{{Name: connect.PartitionsHeader}}
	for r.Partition = range m.partitions {
		m.log = append(m.log, m.source.next(r))
	}
}

func (m *upsertModel) addColumn() {
	defaultValue := []any{nil, -m.source.lsn}[m.random.IntN(2)]
	m.source.add(optionalField(fmt.Sprint("c", len(m.source.row.Fields)), connect.TypeInt64, defaultValue))
	for id := range m.rows {
		m.rows[id] = append(slices.Clone(m.rows[id]), defaultValue)
	}
	m.insert(modelKeys + int32(len(m.source.row.Fields))) // only an event shows the column
}

func (m *upsertModel) restart() {
	if m.sink != nil {
		must(m.tb, m.sink.Close())
	}
	m.sink = m.openUpserts(defaultPrefix + partitionBySetting + "=region")
	m.delivered = m.committed
}

func (m *upsertModel) deliver(end int) {
	must(m.tb, m.sink.send(m.log[m.delivered:end]...))
	m.delivered = end
}

// disturb delivers some of the new records, and causes a fault.
func (m *upsertModel) disturb() {
	m.deliver(m.delivered + m.random.IntN(len(m.log)-m.delivered+1))
	switch m.random.IntN(8) {
	case 0:
		m.restart()
	case 1: // the group's offsets stay behind the table's
		m.sink.write()
		m.restart()
	case 2:
		m.beforeNextCommit(m.rewriteElsewhere)
	case 3:
		m.rewriteElsewhere()
	case 4:
		m.catalog.Intercept = func(commit func() error) error {
			m.catalog.Intercept = nil
			return errors.Join(commit(), iceberg.ErrCommitUnknown)
		}
	case 5:
		m.sink.write()
		m.sink.tables["db.t"].maintain(m.tb.Context())
	case 6: // a successor overtakes the task, which then commits as a zombie
		zombie := m.sink
		m.sink = nil
		m.restart()
		m.catchUp()
		zombie.write()
		must(m.tb, zombie.Close())
	}
}

// catchUp delivers and commits all records, and compares the tables.
func (m *upsertModel) catchUp() {
	m.deliver(len(m.log))
	m.sink.write()
	m.catalog.Intercept = nil
	m.committed = len(m.log)
	var want []string
	for row := range maps.Values(m.rows) {
		want = append(want, fmt.Sprint(row))
	}
	m.wantLive("db.t", want...)

	if rows := m.liveRows("db.t"); len(rows) > 0 && m.random.IntN(6) == 0 {
		first := slices.MinFunc(rows, func(a, b liveRow) int { return int(a.values[0].(int32) - b.values[0].(int32)) })
		m.deleteElsewhere(first)
		delete(m.rows, first.values[0].(int32))
		m.removed[first.values[0].(int32)] = true
	}
}
