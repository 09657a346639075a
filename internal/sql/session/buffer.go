package session

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/kafka/keyhash"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file keeps the records of a transaction until its commit, in stores that spill to disk as the state of a query
// does. The records of all topics are numbered in one sequence, so a savepoint is just a number.

const (
	// bufferShare is the part of a query's memory that a transaction's records may take: a sixteenth. A server does
	// not count that memory, and each of its connections can have a transaction.
	bufferShare = 16
	// pageRecords and pageBytes limit the records that are taken out of a store at a time.
	pageRecords = 1024
	pageBytes   = 1 << 20
)

// bufferSpace has the stores of a transaction. Its lock is for the cursors that read them on other goroutines.
type bufferSpace struct {
	sync.Mutex
	scratch  *store.Scratch
	isClosed bool
}

func (s *bufferSpace) close() {
	s.Lock()
	defer s.Unlock()
	s.scratch.Close()
	s.isClosed = true
}

func (t *Transaction) newScratch(o sql.Options) *store.Scratch {
	create := o.TempFile
	if t.spillsByItself {
		create = func() (store.File, error) { return vfs.CreateUnnamed("ottla-sql-") }
	}
	limit := cmp.Or(t.session.TransactionMemory, o.Memory/bufferShare)
	return store.NewScratch(store.NewBudget(limit), create, func() error { return nil })
}

// A topicBuffer has the records of a transaction for one topic.
type topicBuffer struct {
	topicLayout
	space *bufferSpace
	topic string
	log   store.Store // entries by the number of their first record

	records, bytes int64
	last           int64 // no record has a higher number
	hasValues      bool
	firstPartition int64 // of the records without a key

	tableID string // "" for a plain topic
	// The rest is for a table with a key.
	table  *sql.Table
	layout string      // see sql.KeyedTable.Layout
	keys   store.Store // a keyState for each row that has records
}

// keyState is what a transaction knows of a row that it has written.
type keyState struct {
	last int64 // the number of the row's last record
	// read is the committed version that the transaction has built on. A commit fails if that is no longer current.
	read place
	// isInserted means that the first change was an INSERT without ON CONFLICT.
	isInserted bool
}

// place identifies a version of a row. The zero value stands for a key without records.
type place struct {
	partition, next int64 // next is the offset after the record
	exists          bool
}

func placeOf(v sql.Version) place {
	if v.Record == nil {
		return place{}
	}
	return place{int64(v.Partition), v.Offset + 1, v.Exists()}
}

// bufferOf returns the buffer for the target of a statement.
func (t *Transaction) bufferOf(q *sql.Query, to *target, o sql.Options) (*topicBuffer, error) {
	b := t.buffers[q.Target]
	switch {
	case b == nil || b.records == 0:
	case b.id != to.id:
		return nil, tableReplaced(q.Target)
	case b.tableID == q.TargetID() || b.table == nil && q.KeyedTarget() == nil:
		return b, nil
	default: // the keys of one table would not show the rows that were written through the other
		return nil, sqlstate.Errorf(sqlstate.FeatureNotSupported,
			"this transaction has already written the topic %s under another name; commit first", q.Target)
	}
	if t.space == nil {
		t.space = &bufferSpace{scratch: t.newScratch(o)}
	}
	t.space.Lock()
	defer t.space.Unlock()
	b = &topicBuffer{
		topicLayout:    to.topicLayout,
		space:          t.space,
		topic:          q.Target,
		log:            t.space.scratch.Open(),
		firstPartition: rand.Int64N(int64(to.partitions)), //nolint:gosec // no secret depends on it
		tableID:        q.TargetID(),
		table:          q.KeyedTarget(),
		keys:           t.space.scratch.Open(),
	}
	t.buffers[q.Target] = b
	return b, nil
}

// partitionOf chooses as Java's producer does: by the hash of a key, and otherwise one partition for a batch of records.
func (b *topicBuffer) partitionOf(key []byte) int32 {
	const batchBytes = 256 << 10
	if key != nil {
		return keyhash.Murmur2(key, int32(b.partitions))
	}
	return int32((b.firstPartition + b.bytes/batchBytes) % int64(b.partitions))
}

func numberKey(n int64) string { return string(binary.BigEndian.AppendUint64(nil, uint64(n))) }

// add appends the record of a row of a table. state applies only if the transaction has not yet written that row.
func (t *Transaction) add(b *topicBuffer, r *kgo.Record, key sql.RowKey, state keyState) error {
	b.space.Lock()
	defer b.space.Unlock()
	previous, _, err := b.keys.Get(string(key))
	if err != nil {
		return err
	}
	if previous != "" {
		state = decodeKeyState(previous)
	}
	state.last = t.next
	if err := t.addEntry(b, key, previous, block{appendRecord(nil, r), 1}); err != nil {
		return err
	}
	return b.keys.Put(string(key), state.encode())
}

// A block is consecutive records of one statement. Records that belong to no row of a table share an entry, which
// saves a large INSERT most of its work on the store.
type block struct {
	data    []byte
	records int64
}

// addBlock appends records that belong to no row of a table.
func (t *Transaction) addBlock(b *topicBuffer, added block) error {
	b.space.Lock()
	defer b.space.Unlock()
	return t.addEntry(b, "", "", added)
}

// addEntry stores records with the previous state of their row, which a rollback restores.
func (t *Transaction) addEntry(b *topicBuffer, key sql.RowKey, previous string, added block) error {
	header := appendNumbers(appendText(appendText(nil, string(key)), previous), added.records)
	entry := string(header) + string(added.data)
	first := t.next
	t.next += added.records
	b.last = t.next - 1
	b.records += added.records
	b.bytes += int64(len(entry))
	return b.log.Put(numberKey(first), entry)
}

// truncate removes the records from a number on.
func (b *topicBuffer) truncate(from int64) error {
	if b.records == 0 || b.last < from {
		return nil
	}
	b.space.Lock()
	defer b.space.Unlock()
	to := numberKey(b.last + 1)
	b.last = from - 1
	return b.log.ReverseScan(numberKey(from), to, func(number, entry string) (_ bool, err error) {
		d := entryDecoder(entry)
		key := d.text()
		if previous := d.text(); previous != "" {
			err = b.keys.Put(key, previous)
		} else if key != "" {
			err = b.keys.Delete(key)
		}
		b.records -= d.number()
		b.bytes -= int64(len(entry))
		return true, cmp.Or(err, b.log.Delete(number))
	})
}

var errTransactionEnded = sqlstate.Errorf(sqlstate.FeatureNotSupported,
	"a cursor that reads the rows of its own transaction cannot outlive the transaction; declare it after COMMIT")

// pendingOffset is added to the number of a pending record to give its offset, which is thus after all committed ones.
const pendingOffset = 1 << 62

// appendEntry appends the records of an entry to dst.
func (b *topicBuffer) appendEntry(dst []*kgo.Record, first int64, entry string) []*kgo.Record {
	d := entryDecoder(entry)
	d.text()
	d.text()
	for i := range d.number() {
		r := d.record(b.topic)
		r.Offset = pendingOffset + first + i
		dst = append(dst, r)
	}
	return dst
}

// page returns the first records whose numbers are in [from, to), and the number that follows them.
func (b *topicBuffer) page(from, to int64) (records []*kgo.Record, next int64, _ error) {
	b.space.Lock()
	defer b.space.Unlock()
	if b.space.isClosed {
		return nil, from, errTransactionEnded
	}
	size := 0
	next = to
	err := b.log.Scan(numberKey(from), numberKey(to), func(key, entry string) (bool, error) {
		number := int64(binary.BigEndian.Uint64([]byte(key)))
		if len(records) >= pageRecords || size >= pageBytes {
			next = number
			return false, nil
		}
		size += len(entry)
		records = b.appendEntry(records, number, entry)
		return true, nil
	})
	return records, next, err
}

// lastRecord returns the last pending record of a row, or nil.
func (b *topicBuffer) lastRecord(key sql.RowKey) (*kgo.Record, error) {
	b.space.Lock()
	defer b.space.Unlock()
	state, found, err := b.keys.Get(string(key))
	if !found {
		return nil, err
	}
	number := decodeKeyState(state).last
	entry, _, err := b.log.Get(numberKey(number))
	if err != nil {
		return nil, err
	}
	return b.appendEntry(nil, number, entry)[0], nil
}

// rows returns the first rows whose keys are in [from, to), up to pageRecords. An empty to means no bound.
func (b *topicBuffer) rows(from, to string) (keys []sql.RowKey, states []keyState, _ error) {
	b.space.Lock()
	defer b.space.Unlock()
	err := b.keys.Scan(from, to, func(key, state string) (bool, error) {
		keys = append(keys, sql.RowKey(strings.Clone(key)))
		states = append(states, decodeKeyState(state))
		return len(keys) < pageRecords, nil
	})
	return keys, states, err
}

// The rest of the file encodes the entries of the stores. They are never read by another process.

func appendNumbers(dst []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		dst = binary.AppendVarint(dst, n)
	}
	return dst
}

func appendText(dst []byte, s string) []byte { return append(appendNumbers(dst, int64(len(s))), s...) }

// appendBytes keeps nil apart from no bytes.
func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return appendNumbers(dst, -1)
	}
	return append(appendNumbers(dst, int64(len(b))), b...)
}

func appendRecord(dst []byte, r *kgo.Record) []byte {
	dst = appendNumbers(dst, int64(r.Partition), r.Offset, r.Timestamp.UnixMilli(), int64(len(r.Headers)))
	for _, h := range r.Headers {
		dst = appendBytes(appendText(dst, h.Key), h.Value)
	}
	return appendBytes(appendBytes(dst, r.Key), r.Value)
}

func flag(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

func (s keyState) encode() string {
	return string(appendNumbers(nil, s.last, s.read.partition, s.read.next, flag(s.read.exists), flag(s.isInserted)))
}

func decodeKeyState(entry string) keyState {
	d := entryDecoder(entry)
	return keyState{d.number(), place{d.number(), d.number(), d.number() != 0}, d.number() != 0}
}

// entryDecoder is the rest of an entry.
type entryDecoder []byte

func (d *entryDecoder) number() int64 {
	n, size := binary.Varint(*d)
	*d = (*d)[size:]
	return n
}

func (d *entryDecoder) bytes() []byte {
	size := d.number()
	if size < 0 {
		return nil
	}
	b := (*d)[:size:size]
	*d = (*d)[size:]
	return b
}

func (d *entryDecoder) text() string { return string(d.bytes()) }

func (d *entryDecoder) record(topic string) *kgo.Record {
	r := &kgo.Record{Topic: topic, Partition: int32(d.number()), Offset: d.number()}
	r.Timestamp = time.UnixMilli(d.number())
	for range d.number() {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: d.text(), Value: d.bytes()})
	}
	r.Key = d.bytes()
	r.Value = d.bytes()
	return r
}
