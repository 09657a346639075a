package quorum

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// The Raft library leaves the storage of its log to the application, and this file provides it. Raft asks for the term
// of an entry for nearly every message, and reads each new entry back to send and apply it. Both come from memory, so
// that the loop goroutine normally reads the disk only for a voter that has fallen behind. Truncating removes the
// newest entries, when a new leader replaces them. Trimming removes the oldest entries, once a snapshot covers them.

// cacheBytes limits the data of recent entries kept in memory, which saves reading them back to
// apply and send them.
const cacheBytes = 4 << 20

// raftLog implements raft.Storage on a separate Kafka-format log. Entry i is the record at offset
// i−1, and its term is the leader epoch. The terms of all entries and the newest entries
// themselves are kept in memory.
//
// The loop goroutine reads; the writer goroutine appends, truncates and trims. An append becomes
// visible once it is durable.
//
//	trim          cacheFirst             last
//	 │ entries on disk only │ and in cache │
//	 ▼──────────────────────▼──────────────▼
//	   first = trim.index+1
type raftLog struct {
	log    *storage.Log
	codecs *batch.Codecs
	build  *batch.Builder // used only by the writer goroutine
	now    func() int64

	mu sync.Mutex
	// trim is the last trimmed entry. Its term is still known.
	trim position
	last uint64
	// terms holds the first entry of each term, in ascending order.
	terms []position
	// cache holds entries [last−len(cache)+1, last].
	cache      []*pb.Entry
	cacheBytes int
	// snap is the snapshot that Snapshot returns, or nil. A member that joined after the snapshot
	// was taken cannot use it. In that case wanted is set to request a new snapshot.
	snap    *pb.Snapshot
	changed uint64 // index of the last membership change
	wanted  bool
	hard    *pb.HardState
	conf    *pb.ConfState
	// err is the last disk read error. Raft panics instead of returning it.
	err error
}

// InitialState implements raft.Storage.
func (l *raftLog) InitialState() (*pb.HardState, *pb.ConfState, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hard, l.conf, nil
}

// FirstIndex implements raft.Storage.
func (l *raftLog) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.trim.index + 1, nil
}

// LastIndex implements raft.Storage.
func (l *raftLog) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, nil
}

// end returns the position of the last entry.
func (l *raftLog) end() position {
	l.mu.Lock()
	defer l.mu.Unlock()
	term, _ := l.termLocked(l.last) // the last entry's term is always known
	return position{l.last, term}
}

// entry returns one entry, or nil if the log lacks it or cannot read it.
func (l *raftLog) entry(index uint64) *pb.Entry {
	if index > l.end().index {
		return nil
	}
	entries, err := l.Entries(index, index+1, 0)
	if err != nil {
		return nil
	}
	return entries[0]
}

// Term implements raft.Storage.
func (l *raftLog) Term(i uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.termLocked(i)
}

func (l *raftLog) termLocked(i uint64) (uint64, error) {
	switch {
	case i < l.trim.index:
		return 0, raft.ErrCompacted
	case i == l.trim.index:
		return l.trim.term, nil
	case i > l.last:
		return 0, raft.ErrUnavailable
	}
	at, found := slices.BinarySearchFunc(l.terms, i, func(p position, i uint64) int {
		return int(int64(p.index) - int64(i))
	})
	// Entry i does not start a term, so it belongs to the term that starts before it.
	if !found {
		at--
	}
	return l.terms[at].term, nil
}

// Snapshot implements raft.Storage.
func (l *raftLog) Snapshot() (*pb.Snapshot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.snap == nil || l.snap.GetMetadata().GetIndex() < l.changed {
		l.wanted = true
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return l.snap, nil
}

// setMembers records the index of the last membership change. Older snapshots are not offered.
func (l *raftLog) setMembers(m *members) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed = m.changed
}

// wantsSnapshot reports whether Raft has requested a newer snapshot.
func (l *raftLog) wantsSnapshot() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.wanted
}

// Entries implements raft.Storage.
func (l *raftLog) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	l.mu.Lock()
	if lo <= l.trim.index {
		l.mu.Unlock()
		return nil, raft.ErrCompacted
	}
	if hi > l.last+1 {
		l.mu.Unlock()
		return nil, raft.ErrUnavailable
	}
	if first := l.last + 1 - uint64(len(l.cache)); lo >= first {
		// Return a copy, because the writer clears elements of the cache when it evicts or truncates.
		out := slices.Clone(limit(l.cache[lo-first:hi-first], maxSize))
		l.mu.Unlock()
		return out, nil
	}
	// Read the disk without the lock, so that the writer can go on appending.
	l.mu.Unlock()
	out, err := l.readDisk(lo, hi, maxSize)
	if err == nil {
		return out, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// The writer has trimmed the entries during the read. Raft then sends a snapshot, but panics on any other error.
	if lo <= l.trim.index {
		return nil, raft.ErrCompacted
	}
	l.err = fmt.Errorf("reading raft entries [%d, %d): %w", lo, hi, err)
	return nil, l.err
}

// limit returns the longest prefix of list that fits in maxSize, but at least one entry.
func limit(list []*pb.Entry, maxSize uint64) []*pb.Entry {
	var size uint64
	for i, e := range list {
		// The constant approximates an entry's other fields, so that empty entries count too.
		size += uint64(len(e.GetData())) + 32
		if i > 0 && size > maxSize {
			return list[:i]
		}
	}
	return list
}

// readDisk reads a prefix of the entries in [lo, hi), and at least one entry.
func (l *raftLog) readDisk(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	var out []*pb.Entry
	most := int64(min(maxSize, 4<<20))
	err := readLog(l.log, model.Offset(lo)-1, model.Offset(hi)-1, most, func(b batch.Batch) error {
		e, err := decodeEntry(l.codecs, b)
		if err == nil && e.GetIndex() != lo+uint64(len(out)) {
			err = fmt.Errorf("%w: entry %d where %d was expected", ErrCorrupt, e.GetIndex(), lo+uint64(len(out)))
		}
		out = append(out, e)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%w: entry %d is missing", ErrCorrupt, lo)
	}
	return limit(out, maxSize), nil
}

// append writes entries to the log, after truncating any that they replace. It returns once they
// are durable. Only the writer goroutine calls it.
func (l *raftLog) append(entries []*pb.Entry) error {
	first := entries[0].GetIndex()
	l.mu.Lock()
	last := l.last
	l.mu.Unlock()
	if first > last+1 {
		panic(fmt.Sprintf("BUG: raft entry %d cannot follow %d", first, last))
	}
	// A new leader is overwriting entries that were never committed.
	if first <= last {
		if err := l.truncate(first - 1); err != nil {
			return err
		}
	}
	var buf []byte
	ends := make([]int, 0, len(entries))
	now := l.now()
	for _, e := range entries {
		var err error
		if buf, err = appendEntry(buf, l.build, e, now); err != nil {
			return err
		}
		ends = append(ends, len(buf))
	}
	if err := appendAll(l.log, buf, ends); err != nil {
		return fmt.Errorf("raft log: %w", err)
	}
	if err := l.log.Sync(context.Background()); err != nil {
		return fmt.Errorf("raft log: %w", err)
	}

	// Raft treats every entry in its Storage as durable, so the entries become visible only after the sync.
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range entries {
		l.enterLocked(e)
	}
	l.evictLocked()
	return nil
}

// enterLocked makes an entry that is on disk visible.
func (l *raftLog) enterLocked(e *pb.Entry) {
	if n := len(l.terms); n == 0 || l.terms[n-1].term != e.GetTerm() {
		l.terms = append(l.terms, position{e.GetIndex(), e.GetTerm()})
	}
	l.last = e.GetIndex()
	l.cache = append(l.cache, e)
	l.cacheBytes += len(e.GetData())
}

// evictLocked drops the oldest entries from the cache until it is within its limits.
func (l *raftLog) evictLocked() {
	n := 0
	for l.cacheBytes > cacheBytes && n < len(l.cache)-1 {
		l.cacheBytes -= len(l.cache[n].GetData())
		l.cache[n] = nil
		n++
	}
	const many = 4096 // also limit the count: small entries are mostly overhead
	if len(l.cache)-n > 2*many {
		for ; n < len(l.cache)-many; n++ {
			l.cacheBytes -= len(l.cache[n].GetData())
			l.cache[n] = nil
		}
	}
	if n > 0 {
		l.cache = slices.Clone(l.cache[n:])
	}
}

// truncate durably removes the entries after index, before their replacements are written.
func (l *raftLog) truncate(index uint64) error {
	if err := l.log.TruncateTo(model.Offset(index)); err != nil {
		return fmt.Errorf("truncating the raft log after entry %d: %w", index, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.last > index {
		if n := len(l.cache); n > 0 {
			l.cacheBytes -= len(l.cache[n-1].GetData())
			l.cache[n-1] = nil
			l.cache = l.cache[:n-1]
		}
		l.last--
	}
	for n := len(l.terms); n > 0 && l.terms[n-1].index > index; n-- {
		l.terms = l.terms[:n-1]
	}
	return nil
}

// trimTo discards the entries up to and including p. The caller must have persisted p in the state
// file.
func (l *raftLog) trimTo(p position) error {
	l.mu.Lock()
	if p.index <= l.trim.index {
		l.mu.Unlock()
		return nil
	}
	l.trim = p
	// Keep the term that the first remaining entry belongs to, even if that term started earlier.
	for len(l.terms) > 1 && l.terms[1].index <= p.index+1 {
		l.terms = l.terms[1:]
	}
	if first := l.last + 1 - uint64(len(l.cache)); p.index >= first {
		n := int(min(p.index+1-first, uint64(len(l.cache))))
		for _, e := range l.cache[:n] {
			l.cacheBytes -= len(e.GetData())
		}
		l.cache = slices.Clone(l.cache[n:])
	}
	l.mu.Unlock()
	if err := l.log.AdvanceStart(model.Offset(p.index)); err != nil {
		return fmt.Errorf("trimming the raft log to entry %d: %w", p.index, err)
	}
	return nil
}

// reset empties the log; the next entry will be p.index+1.
func (l *raftLog) reset(p position) error {
	if err := l.log.TruncateAll(model.Offset(p.index)); err != nil {
		return fmt.Errorf("emptying the raft log at entry %d: %w", p.index, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trim = p
	l.last = p.index
	l.terms = nil
	l.cache = nil
	l.cacheBytes = 0
	return nil
}

// setSnapshot sets the snapshot that is offered to lagging voters.
func (l *raftLog) setSnapshot(id SnapshotID, at position, m *members) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wanted = false
	l.snap = &pb.Snapshot{
		Data:     appendOffer(nil, id, m),
		Metadata: &pb.SnapshotMetadata{ConfState: m.conf(), Index: new(at.index), Term: new(at.term)},
	}
}

// failure returns the last disk read error, or nil.
func (l *raftLog) failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// appendOffer encodes the data of a Raft snapshot message. The message carries the snapshot ID and the membership,
// never the snapshot's content, which the receiver downloads separately:
//
//	+-----------+----------+------------------+---------------------+-----------------------+
//	| end 8B    | epoch 4B | changed at entry | voters: count 4B,   | learners: count 4B,   |
//	|           |          | 8B               | each as in the      | each as in the        |
//	|           |          |                  | state file          | state file            |
//	+-----------+----------+------------------+---------------------+-----------------------+
func appendOffer(b []byte, id SnapshotID, m *members) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(id.End))
	b = binary.BigEndian.AppendUint32(b, uint32(id.Epoch))
	b = binary.BigEndian.AppendUint64(b, m.changed)
	return appendVoters(appendVoters(b, m.voters), m.learners)
}

func parseOffer(b []byte) (id SnapshotID, m members, err error) {
	f := &fields{b: b}
	id = SnapshotID{model.Offset(f.u64()), model.Epoch(f.u32())}
	m.changed = f.u64()
	m.voters = f.voters()
	m.learners = f.voters()
	if f.bad || len(f.b) > 0 || id.End < 0 || id.Epoch < 0 || len(m.voters) == 0 {
		return id, m, fmt.Errorf("%w: malformed snapshot message of %d bytes for offset %d, epoch %d",
			ErrCorrupt, len(b), id.End, id.Epoch)
	}
	return id, m, nil
}

// appendAll appends the batches in data, whose end positions are in ends, and waits until they are
// written. It skips batches that an earlier attempt wrote before the disk filled up.
func appendAll(log *storage.Log, data []byte, ends []int) error {
	var errs []error
	var mu sync.Mutex
	var wg sync.WaitGroup
	list := make([]*storage.Append, 0, len(ends))
	from := 0
	have := log.EndOffset()
	for _, end := range ends {
		b := batch.Batch(data[from:end:end])
		from = end
		if b.NextOffset() <= have {
			continue
		}
		wg.Add(1)
		list = append(list, &storage.Append{
			Batch: b, Replica: true,
			Done: func(a *storage.Append) {
				if a.Err != nil {
					mu.Lock()
					errs = append(errs, a.Err)
					mu.Unlock()
				}
				wg.Done()
			},
		})
	}
	log.AppendAll(list...)
	wg.Wait()
	return errors.Join(errs...)
}

// readLog calls f for the batches of a log between from and limit, up to about most bytes but at
// least one batch. A batch is valid only until f returns.
func readLog(log *storage.Log, from, limit model.Offset, most int64, f func(batch.Batch) error) error {
	data, err := readBytes(log, from, limit, most)
	if err != nil {
		return err
	}
	return eachBatch(data, f)
}

// readBytes reads about most bytes of a log, starting with the batch that contains from.
func readBytes(log *storage.Log, from, limit model.Offset, most int64) ([]byte, error) {
	c, err := log.Read(from, limit, most, true)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	data := make([]byte, c.Len())
	if n, err := c.ReadAt(data, 0); n < len(data) {
		if err == nil || err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	return data, nil
}
