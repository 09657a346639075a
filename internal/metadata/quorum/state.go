package quorum

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A voter that grants its vote in term 7, crashes and forgets the vote could vote again, and term 7 could get two
// leaders. The state file therefore stores the term and vote, together with the commit index, the current snapshot and
// the members. The commit index changes with almost every entry, so the state file is overwritten in place and mostly
// without a sync. It holds two copies, called slots, so that a torn write never destroys the only copy of a vote.

// stateName is the file that holds Raft's persistent state. Kafka's quorum-state, in the same
// directory, is not enough because it has no commit index.
//
// The file has two slots. An unsynced write may be torn, so it never goes to the slot that was
// synced last: all unsynced writes (which change only the commit index or the log end) go to the
// other slot. A durable write goes to both slots in turn, so either one is sufficient.
//
//	0        slotSize
//	+--------+--------+
//	| slot 0 | slot 1 |     the valid slot with the higher sequence wins
//	+--------+--------+
//
//	slot: | magic 4B "OQS1" | length 4B | CRC-32C 4B | sequence 8B | body | trailer |
//
// length is the size of the body. The CRC covers the sequence and the body. Numbers are big-endian.
// The body contains, with sizes in bytes:
//
//	term 8, vote 8, commit 8
//	trim point: index 8, term 8
//	snapshot: end offset 8, epoch 4, index 8, term 8
//	voters: count 4, then for each: ID 4, directory ID 16, port 2, and
//	    listener name and host, each with a 2-byte length
//	kraft.version level 2 (1 if the field is absent)
//	index of the last membership change 8
//	learners, encoded like voters
//	flags 1: 1 = not yet accepted by a leader, 2 = refilling, 4 = votes lost
//	only with flag 2: since 8, need index 8 and term 8, and the quarantine
//	    name with a 2-byte length
//
// Flag 2 marks a voter that has lost entries and is fetching them again (refill.go). Releases that do not support
// refills reject such a body, as they must, because they would let the voter vote without restrictions. The trailer
// holds the fields of the type synced:
//
//	trailer: | index 8B | term 8B | end 8B | closed 8B | CRC-32C 4B of sequence and these |
//
// If the other members are known to have stored entries (rollback.go), a second trailer follows:
//
//	| count 2B | for each: Raft ID 8B, index 8B, 0 8B | CRC-32C 4B of sequence and these |
//
// Releases that predate a trailer ignore it, and invalidate it when they write the slot.
const (
	trailerSize = 4*8 + 4

	stateName = "ottla-quorum-state"
	slotSize  = 16 << 10
	slotHead  = 4 + 4 + 4 + 8
)

var (
	stateMagic = [4]byte{'O', 'Q', 'S', '1'}
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// A position identifies a Raft log entry.
type position struct{ index, term uint64 }

// A state is the content of the state file.
type state struct {
	// term and vote are durable before anything of that term is sent.
	term, vote uint64
	// commit may lag the true commit index, but never exceeds it, and covers only entries in the
	// local log.
	commit uint64
	// trim is the last entry trimmed from the Raft log, or zero.
	trim position
	// snapshot is the current snapshot, whose file exists, and at is its Raft position.
	// snapshot.End is 0 if there is none.
	snapshot SnapshotID
	at       position
	// members is the membership in effect at commit.
	members
	// kraft is the kraft.version level: 1 if the metadata log lists the voters, 0 in a cluster
	// taken over from Apache Kafka that lists them only in the configuration.
	kraft int16
	// blank is set until a leader has confirmed that this directory is new to the quorum. Until
	// then the node has no voters and must not exchange Raft messages (invariant Q2).
	blank bool

	synced synced
	refill refill
	held   []holding
}

// synced records how much of the logs is known to be durable, so that startup can distinguish corruption from a torn
// write. The record is written after each sync of the Raft log, and is itself synced within stateSyncDelay. After a
// power failure it may therefore lack the entries of that last interval. It is never ahead of the logs.
type synced struct {
	last   position     // the last durable entry of the Raft log
	end    model.Offset // the metadata offset after that entry; NoOffset if unknown
	closed model.Offset // the end of the metadata log after a clean stop, else 0
}

// stateFile is the open state file. It is owned by the writer goroutine, and by
// Open before that.
type stateFile struct {
	f    vfs.File
	seq  uint64 // sequence number of the newest write
	safe int    // the slot that was synced last, -1 before the first sync
	// unsynced means that the other slot has a newer write.
	unsynced bool
	buf      []byte
}

// openState opens or creates the state file and returns the newest valid state. found is false for
// a new file. The file is synced, because a killed process may have left that state only in the
// page cache, and the next write goes to the other slot.
func openState(fsys vfs.FS, dir string) (s *stateFile, st state, found bool, err error) {
	name := join(dir, stateName)
	f, err := fsys.OpenFile(name, os.O_RDWR, 0o644)
	if errors.Is(err, fs.ErrNotExist) {
		if f, err = fsys.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644); err == nil {
			err = fsys.SyncDir(dir)
		}
	}
	if err != nil {
		return nil, st, false, fmt.Errorf("quorum state %s: %w", name, err)
	}
	r, err := readState(f)
	switch {
	case err != nil:
	case r.found:
		err = f.Sync()
	case !errors.Is(r.bad, errNeverWritten):
		err = fmt.Errorf("%w: neither slot is valid: %w", ErrCorrupt, r.bad)
	}
	if err != nil {
		return nil, st, false, fmt.Errorf("quorum state %s: %w", name, errors.Join(err, f.Close()))
	}
	return &stateFile{f: f, seq: r.seq, safe: r.slot}, r.state, r.found, nil
}

// stateRead is the content of a state file.
type stateRead struct {
	state
	found   bool // a slot is valid
	slot    int  // the newest valid slot, or -1
	seq     uint64
	tracked bool  // the newest valid slot has a trailer
	bad     error // why a slot is invalid; errNeverWritten only if there is no other reason
}

// readState reads both slots. It returns only I/O errors.
func readState(f vfs.File) (stateRead, error) {
	r := stateRead{slot: -1}
	buf := make([]byte, 2*slotSize)
	if _, err := f.ReadAt(buf, 0); err != nil && err != io.EOF {
		return r, err
	}
	for slot := range 2 {
		seq, body, rest, err := readSlot(buf[slot*slotSize:][:slotSize], slot)
		var st state
		if err == nil {
			st, err = parseState(body)
		}
		switch {
		case err != nil && (r.bad == nil || errors.Is(r.bad, errNeverWritten)):
			r.bad = err
		case err == nil && (!r.found || seq > r.seq):
			r.state = st
			r.found = true
			r.slot = slot
			r.seq = seq
			r.synced, r.tracked = parseTrailer(rest, seq)
			r.held = parseHeld(rest[min(len(rest), trailerSize):], seq)
		}
	}
	return r, nil
}

// errNeverWritten marks a slot that is all zeros: the node crashed before its first write was
// durable, so it has sent no messages.
var errNeverWritten = errors.New("never written")

// readSlot validates a slot, and returns its sequence number, its body and the bytes after the body.
func readSlot(buf []byte, slot int) (seq uint64, body, rest []byte, err error) {
	if !slices.ContainsFunc(buf, func(b byte) bool { return b != 0 }) {
		return 0, nil, nil, fmt.Errorf("slot %d is empty: %w", slot, errNeverWritten)
	}
	if [4]byte(buf[:4]) != stateMagic {
		return 0, nil, nil, fmt.Errorf("slot %d has an invalid magic number", slot)
	}
	n := binary.BigEndian.Uint32(buf[4:])
	if int64(n) > int64(len(buf)-slotHead) {
		return 0, nil, nil, fmt.Errorf("slot %d has invalid length %d", slot, n)
	}
	if crc32.Checksum(buf[12:slotHead+n], castagnoli) != binary.BigEndian.Uint32(buf[8:]) {
		return 0, nil, nil, fmt.Errorf("slot %d has a wrong checksum", slot)
	}
	return binary.BigEndian.Uint64(buf[12:]), buf[slotHead : slotHead+n], buf[slotHead+n:], nil
}

func appendTrailer(b []byte, seq uint64, y synced) []byte {
	// The checksum includes the slot's sequence number, so a trailer that is left from an earlier write is invalid.
	sum := binary.BigEndian.AppendUint64(make([]byte, 0, 5*8), seq)
	for _, n := range []uint64{y.last.index, y.last.term, uint64(y.end), uint64(y.closed)} {
		sum = binary.BigEndian.AppendUint64(sum, n)
	}
	return binary.BigEndian.AppendUint32(append(b, sum[8:]...), crc32.Checksum(sum, castagnoli))
}

func parseTrailer(b []byte, seq uint64) (y synced, ok bool) {
	f := &fields{b: b}
	y = synced{position{f.u64(), f.u64()}, model.Offset(f.u64()), model.Offset(f.u64())}
	if !bytes.HasPrefix(b, appendTrailer(nil, seq, y)) {
		return synced{}, false
	}
	return y, true
}

// appendHeld appends the second trailer, whose checksum also includes the slot's sequence number.
func appendHeld(b []byte, seq uint64, held []holding) []byte {
	sum := appendHoldings(binary.BigEndian.AppendUint64(nil, seq), held)
	return binary.BigEndian.AppendUint32(append(b, sum[8:]...), crc32.Checksum(sum, castagnoli))
}

func parseHeld(b []byte, seq uint64) []holding {
	f := &fields{b: b}
	if held := f.holdings(); bytes.HasPrefix(b, appendHeld(nil, seq, held)) {
		return held
	}
	return nil
}

// appendSlot encodes a slot into an empty b.
func appendSlot(b []byte, seq uint64, st *state) ([]byte, error) {
	b = append(b, stateMagic[:]...)
	b = append(b, make([]byte, 8)...)
	b = binary.BigEndian.AppendUint64(b, seq)
	b = appendState(b, st)
	if len(b)+trailerSize > slotSize {
		return b, fmt.Errorf(
			"quorum state of %d bytes exceeds the limit of %d: too many voters, or host names too long",
			len(b)+trailerSize, slotSize)
	}
	binary.BigEndian.PutUint32(b[4:], uint32(len(b)-slotHead))
	binary.BigEndian.PutUint32(b[8:], crc32.Checksum(b[12:], castagnoli))
	b = appendTrailer(b, seq, st.synced)
	if full := appendHeld(b, seq, st.held); len(st.held) > 0 && len(full) <= slotSize {
		return full, nil
	}
	return b, nil
}

// write writes st to the slot that was not synced last. If durable is set, it syncs, then writes
// and syncs the other slot too.
func (s *stateFile) write(st *state, durable bool) error {
	if !durable {
		return s.writeSlot(st)
	}
	// Each sync swaps the roles of the slots. One slot is intact at every moment, and in the end both have the new
	// vote, so that later corruption of either slot cannot lose it.
	for range 2 {
		if err := s.writeSlot(st); err != nil {
			return err
		}
		if err := s.sync(); err != nil {
			return err
		}
	}
	return nil
}

// spare returns the slot that was not synced last.
func (s *stateFile) spare() int {
	if s.safe == 0 {
		return 1
	}
	return 0
}

func (s *stateFile) writeSlot(st *state) (err error) {
	s.seq++
	if s.buf, err = appendSlot(s.buf[:0], s.seq, st); err != nil {
		return err
	}
	if _, err := s.f.WriteAt(s.buf, int64(s.spare())*slotSize); err != nil {
		return fmt.Errorf("writing the quorum state: %w", err)
	}
	s.unsynced = true
	return nil
}

// sync makes the last write durable.
func (s *stateFile) sync() error {
	if !s.unsynced {
		return nil
	}
	if err := s.f.Sync(); err != nil {
		return fmt.Errorf("syncing the quorum state: %w", err)
	}
	s.safe = s.spare()
	s.unsynced = false
	return nil
}

// replaceState atomically replaces a state file that is not open.
func replaceState(fsys vfs.FS, dir string, st *state) error {
	first, err := appendSlot(nil, 1, st)
	if err != nil {
		return err
	}
	second, _ := appendSlot(nil, 2, st) // same size as first, so it cannot fail
	return vfs.WriteFileSync(fsys, join(dir, stateName),
		slices.Concat(first, make([]byte, slotSize-len(first)), second), 0o644)
}

func (s *stateFile) close() error { return s.f.Close() }

func appendState(b []byte, st *state) []byte {
	be := binary.BigEndian
	for _, n := range []uint64{st.term, st.vote, st.commit, st.trim.index, st.trim.term, uint64(st.snapshot.End)} {
		b = be.AppendUint64(b, n)
	}
	b = be.AppendUint32(b, uint32(st.snapshot.Epoch))
	b = be.AppendUint64(be.AppendUint64(b, st.at.index), st.at.term)
	b = appendVoters(b, st.voters)
	b = be.AppendUint16(b, uint16(st.kraft))
	b = appendVoters(be.AppendUint64(b, st.changed), st.learners)
	r := &st.refill
	flags := byte(0)
	for flag, set := range []bool{st.blank, r.active(), r.votesLost} {
		if set {
			flags |= 1 << flag
		}
	}
	b = append(b, flags)
	if !r.active() {
		return b
	}
	b = be.AppendUint64(be.AppendUint64(be.AppendUint64(b, r.since), r.need.index), r.need.term)
	return append(be.AppendUint16(b, uint16(len(r.quarantine))), r.quarantine...)
}

func appendVoters(b []byte, list []Voter) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(list)))
	for _, v := range list {
		b = appendVoter(b, v)
	}
	return b
}

func appendVoter(b []byte, v Voter) []byte {
	be := binary.BigEndian
	b = be.AppendUint32(b, uint32(v.ID))
	b = append(b, v.DirectoryID[:]...)
	b = be.AppendUint16(b, v.Port)
	for _, s := range []string{v.Listener, v.Host} {
		s = s[:min(len(s), math.MaxUint16)]
		b = append(be.AppendUint16(b, uint16(len(s))), s...)
	}
	return b
}

// fields decodes consecutive values. If the input runs out, it sets bad and returns zeros, so a caller checks for
// errors only once, at the end.
type fields struct {
	b   []byte
	bad bool
}

func (f *fields) take(n int) []byte {
	if len(f.b) < n {
		f.bad = true
		f.b = nil
		// n may come from the input. Only fields of a fixed size need their zeros, and a UUID is the largest.
		return make([]byte, min(n, len(model.UUID{})))
	}
	out := f.b[:n]
	f.b = f.b[n:]
	return out
}

func (f *fields) u64() uint64  { return binary.BigEndian.Uint64(f.take(8)) }
func (f *fields) u32() uint32  { return binary.BigEndian.Uint32(f.take(4)) }
func (f *fields) u16() uint16  { return binary.BigEndian.Uint16(f.take(2)) }
func (f *fields) text() string { return string(f.take(int(f.u16()))) }

func (f *fields) voter() (v Voter) {
	v.ID = model.NodeID(int32(f.u32()))
	v.DirectoryID = model.UUID(f.take(16))
	v.Port = f.u16()
	v.Listener = f.text()
	v.Host = f.text()
	return v
}

// voters decodes a voter list. A count that exceeds the remaining input sets bad.
func (f *fields) voters() (list []Voter) {
	n := f.u32()
	if uint64(n)*minVoter > uint64(len(f.b)) {
		f.bad = true
		return nil
	}
	for range n {
		list = append(list, f.voter())
	}
	return list
}

// minVoter is the minimum encoded size of a voter.
const minVoter = 26

func parseState(body []byte) (state, error) {
	f := &fields{b: body}
	var st state
	st.term = f.u64()
	st.vote = f.u64()
	st.commit = f.u64()
	st.trim = position{f.u64(), f.u64()}
	st.snapshot.End = model.Offset(f.u64())
	st.snapshot.Epoch = model.Epoch(f.u32())
	st.at = position{f.u64(), f.u64()}
	st.voters = f.voters()
	// The remaining fields are optional, because files in an older layout end before them.
	st.kraft = kraftVersion
	if len(f.b) > 0 {
		st.kraft = int16(f.u16())
	}
	if len(f.b) > 0 {
		st.changed = f.u64()
		st.learners = f.voters()
		flags := f.take(1)[0]
		st.blank = flags&1 != 0
		if flags&2 != 0 {
			st.refill = refill{
				since:      f.u64(),
				need:       position{f.u64(), f.u64()},
				votesLost:  flags&4 != 0,
				quarantine: f.text(),
			}
		}
	}
	if f.bad || len(f.b) > 0 {
		return st, fmt.Errorf("%w: malformed quorum state of %d bytes", ErrCorrupt, len(body))
	}
	return st, nil
}
