package task

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/topology"
)

// After a restart, a task needs more than its offsets. If it forgot that its watermark had reached 10:05, it would
// accept a record from 10:00 and emit that window a second time. So the watermarks, the stream time and a few counters
// are stored in the metadata string of each committed offset, and are thus committed atomically with the offset.
//
// This file encodes that metadata, and the records in which tasks send their watermarks (marks) through repartition
// topics. A writer is a sub-topology that writes such a topic, and each of its tasks has a mark.

// The formats in this file are described in docs/formats/streams.md.
const (
	markVersion     = 1
	metadataPrefix  = "ottla:"
	metadataVersion = 1
	// reorderedVersion is used only while records after the committed offset have been processed.
	reorderedVersion = 2
	// maxMetadata bytes fit into the default offset.metadata.max.bytes of 4,096 as base64.
	maxMetadata = 3000
	// maxSenders limits decoded task counts and lengths, so that corrupt data cannot cause a huge allocation.
	maxSenders = 1 << 20
	// maxChangelogEnds fit into maxMetadata together with topology.MaxSaved.
	maxChangelogEnds = 100
)

// state is the part of the offset metadata that belongs to the whole task, and not to one input.
type state struct {
	streamTime int64
	late, bad  int64
	saved      []byte
	corrected  int64
	changelogs []ChangelogEnd
	// descriptions are encoded. briefDescriptions replace them if they do not fit, and are never decoded.
	descriptions, briefDescriptions []byte
}

// A ChangelogEnd is the position after the last record that a task has committed to the changelog of a store.
type ChangelogEnd struct {
	Store  uint32 // the StoreHash, which stays the same when other stores are added
	Offset int64
	Epoch  int32
}

// StoreHash returns the number that identifies a store in a ChangelogEnd.
func StoreHash(name string) uint32 { return crc32.ChecksumIEEE([]byte(name)) }

// A decoder reads varints and strings. After the first failure it returns zeros.
type decoder struct {
	b      []byte
	failed bool
}

func (d *decoder) int() int64 {
	v, n := binary.Varint(d.b)
	if n <= 0 {
		d.b = nil
		d.failed = true
		return 0
	}
	d.b = d.b[n:]
	return v
}

// count reads a number in [0, limit].
func (d *decoder) count(limit int) int {
	n := d.int()
	if n < 0 || n > int64(limit) {
		d.b = nil
		d.failed = true
		return 0
	}
	return int(n)
}

func (d *decoder) bytes() []byte {
	n := d.count(maxSenders)
	if n > len(d.b) {
		d.b = nil
		d.failed = true
		n = 0
	}
	b := d.b[:n]
	d.b = d.b[n:]
	return b
}

func (d *decoder) holder() Holder { return Holder{string(d.bytes()), int32(d.int())} }

func appendInts(b []byte, values ...int64) []byte {
	for _, v := range values {
		b = binary.AppendVarint(b, v)
	}
	return b
}

func appendHolder(b []byte, h Holder) []byte {
	return appendInts(append(appendInts(b, int64(len(h.Topic))), h.Topic...), int64(h.Partition))
}

func flag(set bool) int64 {
	if set {
		return 1
	}
	return 0
}

func encodeMark(writer, partition int, m mark) []byte {
	return appendHolder(appendInts(nil, markVersion, int64(writer), int64(partition), m.time, flag(m.idle)), m.holder)
}

func decodeMark(value []byte) (writer, partition int, m mark, err error) {
	d := decoder{b: value}
	if v := d.int(); v != markVersion && !d.failed {
		return 0, 0, m, fmt.Errorf("watermark record version %d is not supported; upgrade this instance", v)
	}
	writer, partition, m = d.mark()
	if d.failed {
		return 0, 0, m, errors.New("corrupt watermark record")
	}
	return writer, partition, m, nil
}

func (d *decoder) mark() (writer, partition int, m mark) {
	return d.count(maxSenders), d.count(maxSenders), mark{d.int(), d.int() != 0, d.holder()}
}

// The kinds of stored marks.
const (
	activeMark = iota
	idleMark
	startMark
	endMark
	markKinds
)

// encodeMetadata returns the offset metadata of an input. Only one input carries the task's state; for the others, s is
// nil.
func encodeMetadata(in *input, s *state) string {
	b := appendInts(nil, metadataVersion)
	if r := in.released; r.before > 0 && r.highest >= in.position() {
		b = appendInts(nil, reorderedVersion, r.before, r.last.order, r.last.offset)
	}
	b = appendInts(b, in.watermark, in.highest, in.end, flag(s != nil))
	if s != nil {
		b = append(appendInts(b, s.streamTime, s.late, s.bad, int64(len(s.saved))), s.saved...)
	}
	b = appendHolder(b, in.own.holder)
	corrected := int64(0)
	var ends []byte
	if s != nil {
		corrected = s.corrected
		ends = encodeChangelogEnds(s.changelogs)
	}
	var progress []byte
	if p := in.progress; p != nil {
		progress = appendInts(nil, p.emitted, p.highest, p.unfinished)
	}
	// With many upstream tasks, the marks may not fit. Then leave out the times of the tasks that are still running,
	// which will send new marks. A task that has ended sends nothing more, so that fact is always stored.
	full := appendMarks(b, in.marks, true)
	if len(full)+len(ends)+len(progress) > maxMetadata {
		full = appendMarks(b, in.marks, false)
	}
	steps := in.history.appendSteps(appendInts(nil, corrected))
	var descriptions, last []byte
	if s != nil {
		descriptions = s.fittingDescriptions(maxMetadata - len(full) - len(steps) - len(ends) - len(progress))
	}

	// These fields are last and optional, because stored metadata may end before them. An empty field is written only
	// if a later field is not empty.
	if len(descriptions) > 0 || len(progress) > 0 {
		last = slices.Concat(appendInts(nil, int64(len(descriptions))), descriptions, progress)
		if len(ends) == 0 {
			ends = appendInts(nil, 0)
		}
	}
	if corrected > 0 || len(in.history.steps) > 0 || len(ends) > 0 {
		full = slices.Concat(full, steps, ends, last)
	}
	return metadataPrefix + base64.RawStdEncoding.EncodeToString(full)
}

// encodeChangelogEnds returns nil for an empty list.
func encodeChangelogEnds(ends []ChangelogEnd) []byte {
	if len(ends) == 0 {
		return nil
	}
	ends = ends[:min(len(ends), maxChangelogEnds)]
	b := appendInts(nil, int64(len(ends)))
	for _, e := range ends {
		b = appendInts(b, int64(e.Store), e.Offset, int64(e.Epoch))
	}
	return b
}

func (d *decoder) changelogEnds() (ends []ChangelogEnd) {
	for range d.count(maxChangelogEnds) {
		ends = append(ends, ChangelogEnd{Store: uint32(d.int()), Offset: d.int(), Epoch: int32(d.int())})
	}
	return ends
}

// appendMarks appends the marks of each writer's tasks. To save space, consecutive equal marks are stored once with
// their count, and each time as the difference from the previous time.
func appendMarks(b []byte, writers [][]mark, withTimes bool) []byte {
	kind := func(m mark) (kind, time int64) {
		switch {
		case m.time == topology.End:
			return endMark, 0
		case m.idle && (withTimes || m.time == topology.Start):
			return idleMark, m.time
		case m.time == topology.Start || !withTimes:
			return startMark, 0
		}
		return activeMark, m.time
	}
	b = appendInts(b, int64(len(writers)))
	previous := int64(0)
	for _, marks := range writers {
		b = appendInts(b, int64(len(marks)))
		for len(marks) > 0 {
			k, time := kind(marks[0])
			n := 1
			for ; n < len(marks); n++ {
				if k2, time2 := kind(marks[n]); k2 != k || time2 != time {
					break
				}
			}
			b = appendInts(b, int64(n)*markKinds+k) // the length and the kind of the run in one number
			if k <= idleMark {                      // the other kinds imply their times
				b = appendInts(b, time-previous)
				previous = time
			}
			marks = marks[n:]
		}
	}
	return b
}

// decodeMetadata sets the stored fields of in, and also of s if this input carries the task's state.
func decodeMetadata(metadata string, in *input, s *state) error {
	text, ours := strings.CutPrefix(metadata, metadataPrefix)
	// Another tool has committed the offset, as in a reset of offsets. The task starts without a watermark.
	if !ours {
		return nil
	}
	b, err := base64.RawStdEncoding.DecodeString(text)
	d := decoder{b: b, failed: err != nil}
	switch v := d.int(); {
	case v == reorderedVersion:
		in.released = released{before: d.int(), last: sortKey{d.int(), d.int()}}
		in.released.highest = in.released.before - 1
	case v != metadataVersion && !d.failed:
		return fmt.Errorf("offset metadata version %d is not supported; upgrade this instance", v)
	}
	in.watermark = d.int()
	in.highest = d.int()
	in.end = d.int()
	if d.int() != 0 {
		*s = state{streamTime: d.int(), late: d.int(), bad: d.int(), saved: d.bytes()}
	}
	holder := d.holder()
	writers := d.marks()
	// The remaining fields are optional.
	if len(d.b) > 0 {
		s.corrected += d.int() // 0 in the inputs without the state
		in.history.steps = d.steps()
	}
	if len(d.b) > 0 {
		s.changelogs = d.changelogEnds()
	}
	if len(d.b) > 0 {
		s.descriptions = d.bytes()
	}
	if len(d.b) > 0 {
		in.progress = &progress{emitted: d.int(), highest: d.int(), unfinished: d.int()}
	}
	if d.failed {
		return errors.New("corrupt offset metadata")
	}
	// If the number of writers differs, the topology has changed and the stored marks do not apply.
	if len(writers) == len(in.marks) && len(writers) > 0 {
		in.marks = writers
		// Only the lowest mark's holder is stored: the partition that holds the watermark back.
		lowest := in.lowestMark()
		for _, marks := range writers {
			for i := range marks {
				if marks[i] == lowest {
					marks[i].holder = holder
					return nil
				}
			}
		}
	}
	return nil
}

func (d *decoder) marks() [][]mark {
	writers := make([][]mark, d.count(len(d.b)))
	previous := int64(0)
	for w := range writers {
		for total := d.count(maxSenders); len(writers[w]) < total && !d.failed; {
			// The limit rejects a run that is longer than the marks that remain.
			run := d.count((total-len(writers[w])+1)*markKinds - 1)
			m := mark{time: topology.Start, idle: run%markKinds == idleMark}
			switch run % markKinds {
			case activeMark, idleMark:
				previous += d.int()
				m.time = previous
			case endMark:
				m.time = topology.End
			}
			for range run / markKinds {
				writers[w] = append(writers[w], m)
			}
		}
	}
	return writers
}

// IsOwn reports whether a task has committed the offset metadata, and not a tool that has set the offset.
func IsOwn(metadata string) bool { return strings.HasPrefix(metadata, metadataPrefix) }

// HasEnded reports whether the offset metadata of an input shows that it has reached End.
func HasEnded(metadata string) bool {
	var in input
	return decodeMetadata(metadata, &in, &state{}) == nil && in.watermark == topology.End
}

// ChangelogEnds returns the changelog ends in the offset metadata of an input. It returns nil for corrupt metadata,
// which Open reports.
func ChangelogEnds(metadata string) []ChangelogEnd {
	var s state
	if decodeMetadata(metadata, &input{}, &s) != nil {
		return nil
	}
	return s.changelogs
}
