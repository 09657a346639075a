package index

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/runtime"
	"ottla.dev/ottla/internal/sql"
)

// A record is stored under this key:
//
//	prefix of the index | section | the filer's key | partition (4 bytes) | slot (8 bytes)
//
// In a table, a hash of the record's key (8 bytes) follows the filer's key, so that each origin has its own slots.

// The sections of an index.
const (
	commonSection byte = iota // the records that every lookup needs
	keyedSection
	afterSections
)

// The slots of a key in a partition. A record with sql.KeepAll has its offset as its slot.
const (
	lastSlot   = -1
	newestSlot = -2 // an earlier record with a higher timestamp than the last one
	brokenSlot = -3 // minus the reason
)

// recordOverhead is about the size of a kgo.Record.
const recordOverhead = 256

var errCorrupt = errors.New("corrupt record in an index")

func (x *index) key(section byte, rest []byte) []byte {
	return slices.Concat(x.prefix, []byte{section}, rest)
}

// writer stores the records of one fetch of a partition.
type writer struct {
	index  *index
	batch  runtime.CacheBatch
	newest int64 // see partition.newest
	bytes  int64

	key, data []byte
}

func (w *writer) write(records []*kgo.Record, filer *sql.Filer) error {
	var refusal error
	start := filer.Start.In(w.index.id.topicID)
	err := w.index.cache.Update(func(batch runtime.CacheBatch) error {
		w.batch = batch
		for _, r := range records {
			if r.Offset < start[r.Partition] {
				continue
			}
			var filing sql.Filing
			if filing, refusal = filer.File(r); refusal != nil {
				return refusal
			}
			if err := w.store(r, filing); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil && refusal == nil {
		return diskError{err}
	}
	return refusal
}

func (w *writer) store(r *kgo.Record, filing sql.Filing) error {
	if filing.Keep != sql.KeepNone && filing.Key == nil {
		w.index.hasCommon.Store(true)
	}
	slot := r.Offset
	switch filing.Keep {
	case sql.KeepNone:
		return nil
	case sql.KeepBroken:
		slot = brokenSlot - int64(filing.Reason)
	case sql.KeepLast:
		slot = lastSlot
		if err := w.keepNewest(r, filing); err != nil {
			return err
		}
	}
	return w.set(r, filing, slot)
}

// slotKey returns a key that is valid until the next call.
func (w *writer) slotKey(r *kgo.Record, filing sql.Filing, slot int64) []byte {
	section := keyedSection
	if filing.Key == nil {
		section = commonSection
	}
	w.key = append(w.key[:0], w.index.prefix...)
	w.key = append(w.key, section)
	w.key = append(w.key, filing.Key...)
	if filing.OfTable {
		w.key = binary.BigEndian.AppendUint64(w.key, maphash.Bytes(w.index.seed, r.Key))
	}
	w.key = binary.BigEndian.AppendUint32(w.key, uint32(r.Partition))
	w.key = binary.BigEndian.AppendUint64(w.key, uint64(slot))
	return w.key
}

func (w *writer) set(r *kgo.Record, filing sql.Filing, slot int64) error {
	l := label{transient: r.Value == nil || slot == newestSlot}
	if filing.OfTable {
		l.row = maphash.Bytes(w.index.seed, filing.Key)
	}
	key := w.slotKey(r, filing, slot)
	w.data = appendRecord(l.appendTo(w.data[:0]), r)
	w.bytes += int64(len(key) + len(w.data))
	return w.batch.Set(key, w.data)
}

// keepNewest saves the record that r replaces, if that has the highest timestamp of its key. While timestamps
// increase, it reads nothing.
func (w *writer) keepNewest(r *kgo.Record, filing sql.Filing) error {
	if stamp := r.Timestamp.UnixMilli(); stamp >= w.newest {
		w.newest = stamp
		return nil
	}
	replaced, found, err := w.get(w.slotKey(r, filing, lastSlot))
	if err != nil || !found || !replaced.Timestamp.After(r.Timestamp) {
		return err
	}
	newest, found, err := w.get(w.slotKey(r, filing, newestSlot))
	if err != nil || found && newest.Timestamp.After(replaced.Timestamp) {
		return err
	}
	return w.set(replaced, filing, newestSlot)
}

func (w *writer) get(key []byte) (r *kgo.Record, found bool, err error) {
	data, found, err := w.batch.Get(key)
	if found && err == nil {
		_, r, err = decodeLabeled(data)
	}
	return r, found, err
}

// read returns the records in some ranges of keys, in the order of each partition. It returns ErrTooMany if they take
// more than limit bytes, and ErrMixedOrigins if compaction may have changed one of their rows.
func (x *index) read(topic string, ranges []sql.KeyRange, limit int64) (records []*kgo.Record, err error) {
	var stored []runtime.KeyRange
	if x.hasCommon.Load() {
		stored = append(stored, runtime.KeyRange{From: x.key(commonSection, nil), To: x.key(keyedSection, nil)})
	}
	for _, r := range ranges {
		stored = append(stored, runtime.KeyRange{From: x.key(keyedSection, r.From), To: x.key(keyedSection, r.To)})
	}
	var corrupt error
	var origins originCheck
	hasMixedOrigins := false
	err = x.cache.Scan(stored, func(data []byte) bool {
		l, r, err := decodeLabeled(data)
		if err != nil {
			corrupt = err
			return false
		}
		hasMixedOrigins = origins.dependsOnCompaction(l, r)
		r.Topic = topic
		records = append(records, r)
		limit -= int64(len(data) + recordOverhead)
		return limit >= 0 && !hasMixedOrigins
	})
	err = cmp.Or(err, corrupt)
	switch {
	case x.dropped.Load():
		return nil, errDropped
	case err != nil:
		return nil, diskError{err}
	case limit < 0:
		return nil, ErrTooMany
	case hasMixedOrigins:
		return nil, ErrMixedOrigins
	}

	return inOrder(records), nil // ranges may overlap
}

// inOrder sorts records by their positions, and removes duplicates.
func inOrder(records []*kgo.Record) []*kgo.Record {
	byPosition := func(a, b *kgo.Record) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	}
	slices.SortFunc(records, byPosition)
	return slices.CompactFunc(records, func(a, b *kgo.Record) bool { return byPosition(a, b) == 0 })
}

// The places of the values of a stored record. The name and the value of each header follow them.
const (
	storedPartition = iota
	storedOffset
	storedTimestamp
	storedKey
	storedValue
	storedHeaders
)

func appendRecord(dst []byte, r *kgo.Record) []byte {
	dst = value.Append(dst, value.Int(int64(r.Partition)))
	dst = value.Append(dst, value.Int(r.Offset))
	dst = value.Append(dst, value.Int(r.Timestamp.UnixMilli()))
	dst = appendBytes(dst, r.Key)
	dst = appendBytes(dst, r.Value)
	for _, h := range r.Headers {
		dst = value.Append(dst, value.Binary(h.Key))
		dst = appendBytes(dst, h.Value)
	}
	return dst
}

// appendBytes tells null from empty.
func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return value.Append(dst, value.Value{})
	}
	return value.Append(dst, value.Binary(string(b)))
}

func decodeRecord(data string) (*kgo.Record, error) {
	const usualValues = storedHeaders + 4
	values := make(value.Row, 0, usualValues)
	for data != "" {
		v, rest, err := value.Decode(data)
		if err != nil {
			return nil, errCorrupt
		}
		values = append(values, v)
		data = rest
	}
	if len(values) < storedHeaders || (len(values)-storedHeaders)%2 != 0 {
		return nil, errCorrupt
	}
	r := &kgo.Record{
		Partition: int32(values[storedPartition].N),
		Offset:    values[storedOffset].N,
		Timestamp: time.UnixMilli(values[storedTimestamp].N),
		Key:       bytesOf(values[storedKey]),
		Value:     bytesOf(values[storedValue]),
	}
	for header := range slices.Chunk(values[storedHeaders:], 2) {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: header[0].S, Value: bytesOf(header[1])})
	}
	return r, nil
}

func bytesOf(v value.Value) []byte {
	if v.IsNull() {
		return nil
	}
	return []byte(v.S)
}
