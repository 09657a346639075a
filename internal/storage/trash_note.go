package storage

import (
	"fmt"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// keptNoteName is the file in a kept log's directory that holds its keptNote (docs/formats/ottla.md).
const keptNoteName = ".ottla_deleted"

// keptNoteFormat is the note's one line, which starts with its version.
const keptNoteFormat = "0 %s %d %d %d %d %d %d %d %t %d %d %d %d %d %d %d %d\n"

// keptNote is the state of a log when its topic was deleted.
type keptNote struct {
	topic     model.UUID
	partition int32
	time      int64 // of the deletion, in Unix milliseconds

	start, end, high model.Offset
	cleaned          model.Offset // where compaction resumes
	size             int64        // of all segments
	suspect          bool
	extent           extent
}

func (n keptNote) encode() []byte {
	e := n.extent
	return appendChecksum(fmt.Appendf(nil, keptNoteFormat,
		n.topic.String(), n.partition, n.time, n.start, n.end, n.high, n.cleaned, n.size, n.suspect,
		e.start, e.synced, e.syncedEpoch, e.written, e.writtenEpoch, e.sealed, e.bytes, e.refill))
}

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
	if n.extent != (extent{}) { // a log that never had records has no extent
		e.id = n.topic
	}
	return n, nil
}
