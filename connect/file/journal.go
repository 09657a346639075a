package file

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
)

// A crash between a write and the commit of its offsets makes the worker deliver the records again, and a crash within
// a write leaves half a line. So before each write, the sink stores the lines, their place in the file and the offsets
// that they reach in a journal beside the file. The next task completes that write, and leaves out the records up to
// those offsets. The file itself is never shortened, because other programs may read it or append to it.
//
// The journal is not synced, which would double the wait for the disk. After a power failure it may be older than the
// file, and the later lines are then repeated.
//
// The tasks of a connector share the journal, and lock it for each Put. docs/formats/connect.md has its format.

// journalPrefix is the size of the checksum and the length before a journal's content.
const journalPrefix = 8

type journal struct {
	env        connect.Env
	target     string // the name of the sink's file
	name       string
	file       *os.File // open and locked between begin and end; nil if there can be no journal
	warned     bool
	knownEnd   int64 // the size of the sink's file after this task's last write; -1 before the first
	partitions map[partitionKey]*written
	lastKey    partitionKey // of the latest record; saves a lookup
	last       *written
	buf        []byte
}

type partitionKey struct {
	connect.TopicPartition
	id [16]byte
}

// written is the last record of a partition that the sink's file has.
type written struct {
	Topic     string `json:"topic"`
	TopicID   []byte `json:"topic_id"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Epoch     int32  `json:"leader_epoch"`
	Lineage   string `json:"lineage,omitempty"` // of the group's offset; see badrecord.LineageTask
}

// journalHeader is the first line of a journal's content. The lines of the write follow it.
type journalHeader struct {
	Start      int64      `json:"start"`
	Partitions []*written `json:"partitions"`
}

func newJournal(env connect.Env, target string) *journal {
	base := fmt.Sprintf(".%s.%08x.ottla-journal", filepath.Base(target), crc32.ChecksumIEEE([]byte(env.Connector)))
	return &journal{
		env: env, target: target, name: filepath.Join(filepath.Dir(target), base),
		knownEnd: -1, partitions: map[partitionKey]*written{},
	}
}

// begin locks the journal, and catches up with what other tasks have written to out.
func (j *journal) begin(out *os.File) error {
	info, err := out.Stat()
	if err != nil {
		return err
	}
	// A worker may allow only the file itself, or its directory may be read-only. The sink must still run there.
	if j.file, err = connect.OpenFile(j.env.Host, j.name, os.O_RDWR|os.O_CREATE, info.Mode().Perm()); err == nil {
		if err = syscall.Flock(int(j.file.Fd()), syscall.LOCK_EX); err != nil {
			j.end()
		}
	}
	if err != nil && !j.warned {
		j.warned = true
		j.env.Log.Warn("writing without a journal, so a crash can repeat lines", "cause", err)
	}
	if info, err = out.Stat(); err == nil && info.Size() != j.knownEnd {
		err = j.repair(out)
	}
	if err != nil {
		j.end()
	}
	return err
}

func (j *journal) end() {
	if j.file != nil {
		_ = j.file.Close() // record has reported any error
		j.file = nil
	}
}

// repair completes the journal's write and takes over its offsets, if out is the file that the journal describes. It
// also ends a partial line of another origin, so that the next record is on a line of its own.
func (j *journal) repair(out *os.File) error {
	in, info, err := open(j.env.Host, j.target, os.O_RDONLY)
	if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) { // write-only, or just rotated
		return nil
	} else if err != nil {
		return err
	}
	defer in.Close()
	if same, err := out.Stat(); err != nil || !os.SameFile(info, same) {
		return err
	}
	if header, lines, ok := j.read(); ok && header.Start <= info.Size() && info.Size() > 0 {
		found := make([]byte, min(int64(len(lines)), info.Size()-header.Start))
		if _, err := in.ReadAt(found, header.Start); err != nil {
			return err
		}
		if missing, ok := bytes.CutPrefix(lines, found); ok {
			j.adopt(header.Partitions)
			if len(missing) > 0 {
				_, err := out.Write(missing)
				return err
			}
		}
	}
	if j.knownEnd >= 0 || info.Size() == 0 { // later on, another program may be in the middle of a line
		return nil
	}
	last := []byte{0}
	if _, err = in.ReadAt(last, info.Size()-1); err == nil && last[0] != '\n' {
		_, err = out.WriteString("\n")
	}
	return err
}

func (j *journal) adopt(partitions []*written) {
	j.last = nil
	for _, w := range partitions {
		key := partitionKey{TopicPartition: connect.TopicPartition{Topic: w.Topic, Partition: w.Partition}}
		copy(key.id[:], w.TopicID)
		j.partitions[key] = w
	}
}

// read returns the journal's content, unless it is missing or incomplete.
func (j *journal) read() (header journalHeader, lines []byte, ok bool) {
	if j.file == nil {
		return header, nil, false
	}
	data, err := io.ReadAll(j.file)
	if err != nil || len(data) < journalPrefix {
		return header, nil, false
	}
	content := data[journalPrefix:]
	content = content[:min(len(content), int(binary.BigEndian.Uint32(data[4:])))]
	text, lines, _ := bytes.Cut(content, []byte("\n"))
	ok = crc32.ChecksumIEEE(content) == binary.BigEndian.Uint32(data) && json.Unmarshal(text, &header) == nil
	return header, lines, ok && header.Start >= 0
}

// followResets forgets the last record of each partition whose offset a user has reset since that record was written.
func (j *journal) followResets(task connect.SinkTask, records []*connect.SinkRecord) error {
	worker, hasLineages := task.(badrecord.LineageTask)
	for i, r := range records {
		if !hasLineages || i > 0 && r.Origin.TopicPartition == records[i-1].Origin.TopicPartition {
			continue
		}
		lineage, err := worker.Lineage(r.Origin.TopicPartition)
		if err != nil {
			return err
		}
		if w := j.lastOf(r); w.Lineage != lineage {
			w.Lineage = lineage
			w.Offset = -1
		}
	}
	return nil
}

// admit reports whether the sink's file lacks a record, and counts it as written. A record with a later leader epoch is
// new in any case, because the log may have been truncated. So is a record without a topic ID, whose topic may have
// been created again.
func (j *journal) admit(r *connect.SinkRecord) bool {
	w := j.lastOf(r)
	if r.Origin.Offset <= w.Offset && r.LeaderEpoch <= w.Epoch && r.Assignment.TopicID != [16]byte{} {
		return false
	}
	w.Offset = r.Origin.Offset
	w.Epoch = r.LeaderEpoch
	return true
}

// lastOf returns the entry of a record's partition.
func (j *journal) lastOf(r *connect.SinkRecord) *written {
	key := partitionKey{r.Origin.TopicPartition, r.Assignment.TopicID}
	if j.last == nil || key != j.lastKey {
		j.lastKey = key
		j.last = j.partitions[key]
	}
	if j.last == nil {
		id := key.id
		j.last = &written{Topic: key.Topic, TopicID: id[:], Partition: key.Partition, Offset: -1}
		j.partitions[key] = j.last
	}
	return j.last
}

// record stores lines that are about to be appended to out, with the offsets that admit has counted.
func (j *journal) record(out *os.File, lines []byte) error {
	info, err := out.Stat()
	if err != nil {
		return err
	}
	j.knownEnd = info.Size() + int64(len(lines))
	if j.file == nil {
		return nil
	}
	header := journalHeader{Start: info.Size()}
	for _, w := range j.partitions {
		header.Partitions = append(header.Partitions, w)
	}
	text, _ := json.Marshal(header) // strings and numbers always encode
	data := append(j.buf[:0], make([]byte, journalPrefix)...)
	data = append(append(append(data, text...), '\n'), lines...)
	binary.BigEndian.PutUint32(data, crc32.ChecksumIEEE(data[journalPrefix:]))
	binary.BigEndian.PutUint32(data[4:], uint32(len(data)-journalPrefix))
	if cap(data) <= 2*writeSize {
		j.buf = data
	}
	if _, err := j.file.WriteAt(data, 0); err != nil {
		return fmt.Errorf("cannot write the journal: %w", err)
	}
	return nil
}

func (j *journal) remove() {
	if path, err := j.env.Host.Path(j.name); err == nil {
		_ = os.Remove(path) // it may never have been created
	}
}
