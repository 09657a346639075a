package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file encodes the write-ahead journal of a log directory, which lets small writes to many partitions share one
// sync; see docs/formats/journal.md. A journal file has a header in its first block, followed by frames. A frame is one
// synced write, and holds entries, which are copies of writes to segments. Each frame starts at a block boundary, so
// that a power failure during its write cannot damage the acknowledged frame before it.
//
// A file is reused without being erased. If its previous use wrote 100 frames and the current use only 3, old frames
// with valid CRCs follow the third. Every frame therefore repeats the file's current header, and frames with another
// header are ignored.

const (
	// JournalFiles is the number of files in a journal.
	JournalFiles = 2

	// JournalBlock is the alignment of frames. No write touches a block that holds synced data.
	JournalBlock = 4096

	// FrameHeaderSize is the size of a frame without its entries.
	FrameHeaderSize = 24

	// MaxFrame is the maximum size of a frame.
	MaxFrame = 8 << 20

	journalPrefix     = ".ottla_journal_"
	guardPrefix       = "ottla-journal-"
	journalMagic      = "OJN2"
	journalHeaderSize = 24
	entryHeaderSize   = 53
)

// QuarantinedJournal is appended, with a number, to the name of a journal file that could not be replayed in full and
// is kept only for inspection.
const QuarantinedJournal = ".quarantine-"

// JournalName returns the name of the i-th journal file in a log directory.
func JournalName(i int) string { return fmt.Sprint(journalPrefix, i) }

// GuardName returns the name of a guard: an empty file in a partition's directory. The journal entries that name the
// guard are valid only while this file exists. Its suffix is .deleted, because Apache Kafka and every release of Ottla
// remove such files when they open the log, before they change anything else.
func GuardName(guard uint64) string {
	return fmt.Sprintf("%s%016x%s", guardPrefix, guard, DeletedSuffix)
}

// IsGuard reports whether name is the name of a guard file.
func IsGuard(name string) bool {
	return strings.HasPrefix(name, guardPrefix) && strings.HasSuffix(name, DeletedSuffix)
}

// JournalHeader identifies one use of a journal file. Frames with another header are left over from
// an earlier use.
type JournalHeader struct {
	Salt     uint64 // random, so that the content of a record cannot pass for a frame
	Sequence uint64 // orders the files
}

func (h JournalHeader) put(b []byte) {
	binary.BigEndian.PutUint64(b, h.Salt)
	binary.BigEndian.PutUint64(b[8:], h.Sequence)
}

func journalHeaderAt(b []byte) JournalHeader {
	return JournalHeader{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
}

func journalSum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// Block returns the first block of a journal file.
func (h JournalHeader) Block() []byte {
	b := make([]byte, JournalBlock)
	copy(b, journalMagic)
	h.put(b[8:])
	binary.BigEndian.PutUint32(b[4:], journalSum(b[8:journalHeaderSize]))
	return b
}

// FrameSpace returns the number of bytes that a frame of the given size occupies in its file.
func FrameSpace(size int) int { return (size + JournalBlock - 1) / JournalBlock * JournalBlock }

// SealFrame fills in the first FrameHeaderSize bytes of frame, which are followed by its entries,
// and pads it to whole blocks.
func (h JournalHeader) SealFrame(frame []byte) []byte {
	binary.BigEndian.PutUint32(frame[4:], uint32(len(frame)))
	h.put(frame[8:])
	binary.BigEndian.PutUint32(frame, journalSum(frame[4:]))
	return append(frame, make([]byte, FrameSpace(len(frame))-len(frame))...)
}

// JournalEntry describes one write to a segment.
type JournalEntry struct {
	model.TopicPartition
	TopicID model.UUID
	Epoch   model.Epoch  // leader epoch of the first batch
	Guard   uint64       // the entry is valid while the file GuardName(Guard) exists
	Segment model.Offset // base offset of the segment
	Pos     int64        // position of the write in the segment
	Synced  int64        // bytes of the segment that were known to be on disk; at most Pos
	Size    int64        // bytes written: whole batches
}

// Space returns the encoded size of the entry, including its batches.
func (e *JournalEntry) Space() int { return entryHeaderSize + len(e.Topic) + int(e.Size) }

// AppendJournalEntry appends an entry and its batches, whose total size is e.Size.
func AppendJournalEntry(dst []byte, e *JournalEntry, batches [][]byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, e.Guard)
	dst = append(dst, e.TopicID[:]...)
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Partition))
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Epoch))
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.Segment))
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Pos))
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Synced))
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Size))
	dst = append(append(dst, byte(len(e.Topic))), e.Topic...)
	for _, b := range batches {
		dst = append(dst, b...)
	}
	return dst
}

// parseJournalEntry parses the entry at the start of b. ok is false if it is malformed.
func parseJournalEntry(b []byte) (e JournalEntry, ok bool) {
	if len(b) < entryHeaderSize || len(b) < entryHeaderSize+int(b[entryHeaderSize-1]) {
		return e, false
	}
	u32 := func(at int) uint32 { return binary.BigEndian.Uint32(b[at:]) }
	e.Guard = binary.BigEndian.Uint64(b)
	e.TopicID = model.UUID(b[8:24])
	e.Partition = int32(u32(24))
	e.Epoch = model.Epoch(u32(28))
	e.Segment = model.Offset(binary.BigEndian.Uint64(b[32:]))
	e.Pos = int64(u32(40))
	e.Synced = int64(u32(44))
	e.Size = int64(u32(48))
	e.Topic = string(b[entryHeaderSize:][:b[entryHeaderSize-1]])
	// Replay uses the topic in a file path, so it must not contain a separator.
	return e, e.Size <= MaxFrame && e.Space() <= len(b) && e.Synced <= e.Pos && e.Segment >= 0 && e.Partition >= 0 &&
		e.Topic != "" && !strings.ContainsAny(e.Topic, "/\x00")
}

// ReadJournalHeader reads the header of a journal file. An invalid header is a *CorruptionError.
func ReadJournalHeader(f io.ReaderAt) (JournalHeader, error) {
	var b [journalHeaderSize]byte
	if _, err := f.ReadAt(b[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return JournalHeader{}, err
	}
	if string(b[:4]) != journalMagic || binary.BigEndian.Uint32(b[4:]) != journalSum(b[8:]) {
		return JournalHeader{}, Corruptf(0, model.NoOffset, journalLoss, "invalid journal header")
	}
	return journalHeaderAt(b[8:]), nil
}

const journalLoss = "acknowledged records may be missing from this log directory"

// ScanJournal calls visit for each entry of a journal file, in order, with the entry's batches and
// their position in the file. The bytes are valid only during the call.
//
// A frame is written only after the previous one has been synced, so only the last can be torn. If a
// valid frame follows an invalid one, ScanJournal visits all valid frames and then returns a
// *CorruptionError.
func ScanJournal(f vfs.File, visit func(e JournalEntry, batches []byte, at int64) error) error {
	h, err := ReadJournalHeader(f)
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err != nil {
		return err
	}
	var corrupt error
	var frame []byte
	var retried int64
	// next is where the next frame should start. pos moves beyond it, block by block, while there is no valid frame.
	for pos, next := int64(JournalBlock), int64(JournalBlock); pos+FrameHeaderSize <= size; {
		if frame, err = h.readFrame(f, frame, pos, size); err != nil {
			return err
		}
		if len(frame) == 0 {
			pos += JournalBlock
			continue
		}
		// A valid frame follows an invalid frame. Read the invalid frame once more before reporting it, because a
		// running node may have written both since the first read.
		if pos != next && retried != next {
			pos = next
			retried = next
			continue
		}
		if pos != next && corrupt == nil {
			corrupt = Corruptf(next, model.NoOffset, journalLoss,
				"invalid journal frame, followed by a valid one at byte %d", pos)
		}
		for at := FrameHeaderSize; at < len(frame); {
			e, ok := parseJournalEntry(frame[at:])
			if !ok {
				corrupt = Corruptf(pos+int64(at), model.NoOffset, journalLoss, "invalid journal entry")
				break
			}
			at += e.Space()
			if err := visit(e, frame[at-int(e.Size):at], pos+int64(at)-e.Size); err != nil {
				return err
			}
		}
		pos += int64(FrameSpace(len(frame)))
		next = pos
	}
	return corrupt
}

// readFrame reads the frame at pos into buf. The result is empty if there is no valid frame.
func (h JournalHeader) readFrame(f io.ReaderAt, buf []byte, pos, size int64) ([]byte, error) {
	buf = append(buf[:0], make([]byte, FrameHeaderSize)...)
	if _, err := f.ReadAt(buf, pos); err != nil {
		return nil, err
	}
	n := int64(binary.BigEndian.Uint32(buf[4:]))
	if journalHeaderAt(buf[8:]) != h || n <= FrameHeaderSize || n > min(MaxFrame, size-pos) {
		return buf[:0], nil
	}
	buf = append(buf, make([]byte, n-FrameHeaderSize)...)
	if _, err := f.ReadAt(buf[FrameHeaderSize:], pos+FrameHeaderSize); err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(buf) != journalSum(buf[4:]) {
		return buf[:0], nil
	}
	return buf, nil
}
