package storage

import (
	"fmt"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// The log of a deleted topic is kept for a while, so that the topic can be undeleted (trash.go). Part of a log's state
// is not in its own directory but in the log directory's checkpoints, under a name such as orders-0 that a new topic
// may reuse. Without its log start offset, for example, an undeleted log would show records again that DeleteRecords
// had removed. This file encodes the note, a one-line file with a checksum that saves this state inside the kept log's
// directory.

// keptNoteName is the file in a kept log's directory that holds its keptNote (docs/formats/ottla.md).
const keptNoteName = ".ottla_deleted"

// keptNoteFormat is the note's one line, which starts with its version.
const keptNoteFormat = "0 %s %d %d %d %d %d %d %d %t %d %d %d %d %d %d %d %d\n"

// keptNote is the state of a log when its topic was deleted.
type keptNote struct {
	topic     model.UUID
	partition int32
	time      int64 // of the deletion, in Unix milliseconds

	start, end, high model.Offset // log start offset, log end offset and high watermark
	cleaned          model.Offset // where compaction resumes
	size             int64        // of all segments
	suspect          bool         // the log may have lost records
	extent           extent       // the log's entry in .ottla_durable, with which missing data is detected
}

func (n keptNote) encode() []byte {
	e := n.extent
	return appendChecksum(fmt.Appendf(nil, keptNoteFormat,
		n.topic.String(), n.partition, n.time, n.start, n.end, n.high, n.cleaned, n.size, n.suspect,
		e.start, e.synced, e.syncedEpoch, e.written, e.writtenEpoch, e.sealed, e.bytes, e.refill))
}

// readKeptNote reads the note in dir. The error is format.ErrCorrupt if the note is invalid.
func readKeptNote(fsys vfs.FS, dir string) (n keptNote, err error) {
	lines, err := readChecksummed(fsys, filepath.Join(dir, keptNoteName))
	if err != nil {
		return n, err
	}
	var topic string
	e := &n.extent
	_, err = fmt.Sscanf(lines[0]+"\n", keptNoteFormat,
		&topic, &n.partition, &n.time, &n.start, &n.end, &n.high, &n.cleaned, &n.size, &n.suspect,
		&e.start, &e.synced, &e.syncedEpoch, &e.written, &e.writtenEpoch, &e.sealed, &e.bytes, &e.refill)
	if err == nil {
		n.topic, err = model.ParseUUID(topic)
	}
	if err != nil {
		return n, fmt.Errorf("%w: line %q", format.ErrCorrupt, lines[0])
	}
	// The line has the topic ID only once. The extent of a log that never had records must stay the zero value.
	if n.extent != (extent{}) {
		e.id = n.topic
	}
	return n, nil
}
