package format

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file reads producer snapshots, checkpoints and the other small state files for `ottla dump` and `ottla log
// check`. A parse error alone would not tell an operator how serious it is: a node rebuilds a corrupt
// leader-epoch-checkpoint, but cannot use a directory with a corrupt meta.properties. Each function therefore returns a
// CorruptionError that includes the consequence. I/O errors are returned unchanged.

const meansSnapshot = "the next start replays the log from an older snapshot, or from the log start offset"

// InspectProducers iterates over a .snapshot file. A corrupt snapshot yields no entries, because it
// is only valid as a whole.
func InspectProducers(fsys vfs.FS, path string) iter.Seq2[ProducerEntry, error] {
	return func(yield func(ProducerEntry, error) bool) {
		err := WithFile(fsys, path, func(f vfs.File, size int64) error {
			// The file is read twice, first for its checksum, so that it never has to be in memory as a whole.
			if err := checkProducers(f, size); err != nil {
				return err
			}
			in := section(f, snapshotHeader, size)
			var e [snapshotEntry]byte
			for at := int64(snapshotHeader); at < size; at += snapshotEntry {
				if _, err := io.ReadFull(in, e[:]); err != nil {
					return fmt.Errorf("reading at position %d: %w", at, err)
				}
				if !yield(producerEntry(e[:]), nil) {
					return errEnough
				}
			}
			return nil
		})
		if err != nil && !errors.Is(err, errEnough) {
			yield(ProducerEntry{}, err)
		}
	}
}

// checkProducers checks version, size and checksum of a producer snapshot.
func checkProducers(f vfs.File, size int64) error {
	var head [snapshotHeader]byte
	if size < snapshotHeader {
		return Corruptf(0, model.NoOffset, meansSnapshot,
			"%d bytes are too few for a producer snapshot, the minimum is %d", size, snapshotHeader)
	}
	if _, err := f.ReadAt(head[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if v := int16(binary.BigEndian.Uint16(head[:])); v != 1 {
		return Corruptf(0, model.NoOffset, meansSnapshot, "unsupported snapshot version %d, expected 1", v)
	}
	// The CRC covers everything after the version (2 bytes) and the CRC itself (4 bytes).
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	if _, err := io.Copy(sum, io.NewSectionReader(f, 6, size-6)); err != nil {
		return err
	}
	if want := binary.BigEndian.Uint32(head[2:]); sum.Sum32() != want {
		return Corruptf(2, model.NoOffset, meansSnapshot, "snapshot CRC mismatch: stored %08x, computed %08x",
			want, sum.Sum32())
	}
	if n := int64(int32(binary.BigEndian.Uint32(head[6:]))); n*snapshotEntry != size-snapshotHeader {
		return Corruptf(6, model.NoOffset, meansSnapshot,
			"the snapshot header specifies %d producers, but its %d bytes hold %d",
			n, size, (size-snapshotHeader)/snapshotEntry)
	}
	return nil
}

// PartitionOffset is one entry of a log directory's offset checkpoint.
type PartitionOffset struct {
	model.TopicPartition
	Offset model.Offset
}

// InspectEpochs reads a leader-epoch-checkpoint.
func InspectEpochs(fsys vfs.FS, path string) ([]EpochStart, error) {
	text, err := vfs.ReadFile(fsys, path, MaxCheckpoint)
	if err != nil {
		return nil, err
	}
	list, err := ParseEpochs(text)
	if err != nil {
		return nil, whole(err, "the next start rebuilds it by scanning the whole log")
	}
	return list, nil
}

// InspectOffsets returns the entries of an offset checkpoint in file order.
func InspectOffsets(fsys vfs.FS, path string) ([]PartitionOffset, error) {
	text, err := vfs.ReadFile(fsys, path, MaxCheckpoint)
	if err != nil {
		return nil, err
	}
	offsets, err := ParseOffsets(text)
	if err != nil {
		return nil, whole(err, "the next start treats it as empty and scans more of each log")
	}
	out := make([]PartitionOffset, 0, len(offsets))
	_ = parseLines(text, func(fields []string) error { // already validated; parsed again for the order
		var p int32
		if _, err := fmt.Sscan(fields[1], &p); err != nil {
			return err
		}
		tp := model.TopicPartition{Topic: fields[0], Partition: p}
		out = append(out, PartitionOffset{tp, offsets[tp]})
		return nil
	})
	return out, nil
}

// InspectTopicID reads a partition.metadata.
func InspectTopicID(fsys vfs.FS, path string) (model.UUID, error) {
	text, err := vfs.ReadFile(fsys, path, MaxMeta)
	if err != nil {
		return model.UUID{}, err
	}
	id, err := ParseTopicID(text)
	return id, whole(err, "the partition directory cannot be matched to a topic ID")
}

// InspectMeta reads a meta.properties.
func InspectMeta(fsys vfs.FS, path string) (Meta, error) {
	text, err := vfs.ReadFile(fsys, path, MaxMeta)
	if err != nil {
		return Meta{}, err
	}
	m, err := ParseMeta(text)
	return m, whole(err, "a node cannot start with this log directory")
}

// InspectClean reads a .kafka_cleanshutdown file. It returns the epoch of the broker that closed
// the log directory, or -1 if the file has none.
func InspectClean(fsys vfs.FS, path string) (model.BrokerEpoch, error) {
	text, err := vfs.ReadFile(fsys, path, MaxMeta)
	if err != nil {
		return -1, err
	}
	c := cleanShutdown{BrokerEpoch: -1}
	if strings.TrimSpace(string(text)) == "" { // as Kafka before 3.7 wrote it
		return -1, nil
	}
	if err := json.Unmarshal(text, &c); err != nil {
		return -1, whole(err, "the file still marks a clean shutdown; only the broker epoch is lost")
	}
	return c.BrokerEpoch, nil
}

// whole converts a parse error into a CorruptionError for the whole file. It returns nil if err is
// nil.
func whole(err error, means string) error {
	if err == nil {
		return nil
	}
	return Corruptf(-1, model.NoOffset, means, "%s", Reason(err))
}
