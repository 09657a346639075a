package format

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file encodes and parses Kafka's checkpoint files, and partition.metadata. A log directory's checkpoints store
// one offset for each partition, such as its high watermark. A partition's leader-epoch-checkpoint stores the first
// offset of each leader epoch. Both are text files, so that an operator can read them:
//
//	0                     version
//	2                     number of entries
//	orders 0 4711         topic partition offset     in a log directory's checkpoints
//	orders 1 12
//
//	0
//	1
//	7 4711                epoch startOffset          in leader-epoch-checkpoint
//
// A checkpoint is replaced atomically (temporary file, sync, rename), so a reader never sees
// a torn one. An empty file, which Kafka creates, is an empty checkpoint.

// MaxCheckpoint limits the bytes read from a checkpoint: 300 for each of a million partitions.
const MaxCheckpoint = 300 << 20

// AppendOffsets encodes a log directory's offset checkpoint, sorted by topic and partition.
func AppendOffsets(dst []byte, offsets map[model.TopicPartition]model.Offset) []byte {
	dst = append(dst, "0\n"...)
	dst = strconv.AppendInt(dst, int64(len(offsets)), 10)
	dst = append(dst, '\n')
	for _, tp := range SortedPartitions(offsets) {
		dst = append(dst, tp.Topic...)
		dst = append(dst, ' ')
		dst = strconv.AppendInt(dst, int64(tp.Partition), 10)
		dst = append(dst, ' ')
		dst = strconv.AppendInt(dst, int64(offsets[tp]), 10)
		dst = append(dst, '\n')
	}
	return dst
}

// SortedPartitions returns the keys of m, ordered by topic and partition.
func SortedPartitions[V any](m map[model.TopicPartition]V) []model.TopicPartition {
	return slices.SortedFunc(maps.Keys(m), model.TopicPartition.Compare)
}

// ParseOffsets decodes a log directory's offset checkpoint.
func ParseOffsets(text []byte) (map[model.TopicPartition]model.Offset, error) {
	const mostGuessed = 1 << 16 // limits the preallocation, since the text may be corrupt
	offsets := make(map[model.TopicPartition]model.Offset, min(bytes.Count(text, []byte("\n")), mostGuessed))
	topic := "" // reuse one string for the consecutive lines of a topic
	err := parseLines(text, func(fields []string) error {
		if len(fields) != 3 {
			return fmt.Errorf("expected topic, partition and offset")
		}
		partition, err := strconv.ParseInt(fields[1], 10, 32)
		if err != nil || partition < 0 {
			return fmt.Errorf("partition %q is not a non-negative integer", fields[1])
		}
		offset, err := strconv.ParseInt(fields[2], 10, 64)
		if err != nil || offset < 0 {
			return fmt.Errorf("offset %q is not a non-negative integer", fields[2])
		}
		if fields[0] != topic {
			topic = strings.Clone(fields[0])
		}
		offsets[model.TopicPartition{Topic: topic, Partition: int32(partition)}] = model.Offset(offset)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return offsets, nil
}

// AppendEpochs encodes leader-epoch-checkpoint.
func AppendEpochs(dst []byte, epochs []EpochStart) []byte {
	dst = append(dst, "0\n"...)
	dst = strconv.AppendInt(dst, int64(len(epochs)), 10)
	dst = append(dst, '\n')
	for _, e := range epochs {
		dst = strconv.AppendInt(dst, int64(e.Epoch), 10)
		dst = append(dst, ' ')
		dst = strconv.AppendInt(dst, int64(e.Start), 10)
		dst = append(dst, '\n')
	}
	return dst
}

// ParseEpochs decodes leader-epoch-checkpoint. Entries must ascend in both columns.
func ParseEpochs(text []byte) ([]EpochStart, error) {
	var epochs []EpochStart
	err := parseLines(text, func(fields []string) error {
		if len(fields) != 2 {
			return fmt.Errorf("expected epoch and start offset")
		}
		epoch, err := strconv.ParseInt(fields[0], 10, 32)
		if err != nil || epoch < 0 {
			return fmt.Errorf("epoch %q is not a non-negative integer", fields[0])
		}
		start, err := strconv.ParseInt(fields[1], 10, 64)
		if err != nil || start < 0 {
			return fmt.Errorf("offset %q is not a non-negative integer", fields[1])
		}
		e := EpochStart{Epoch: model.Epoch(epoch), Start: model.Offset(start)}
		if n := len(epochs); n > 0 && (epochs[n-1].Epoch >= e.Epoch || epochs[n-1].Start > e.Start) {
			return fmt.Errorf("epoch %d at offset %d does not follow epoch %d at %d",
				e.Epoch, e.Start, epochs[n-1].Epoch, epochs[n-1].Start)
		}
		epochs = append(epochs, e)
		return nil
	})
	return epochs, err
}

// parseLines validates a checkpoint's version and entry count, and calls line with each entry's
// fields.
func parseLines(text []byte, line func(fields []string) error) error {
	if len(text) == 0 {
		return nil
	}
	n := 0
	want := int64(math.MinInt64)
	for raw := range bytes.Lines(text) {
		n++
		// There is no checksum. Without this check and the entry count, a file that was cut off in the middle of "4711"
		// would yield the offset 47.
		if raw[len(raw)-1] != '\n' {
			return fmt.Errorf("%w: checkpoint line %d has no trailing newline", ErrCorrupt, n)
		}
		s := strings.TrimSpace(string(raw))
		switch n {
		case 1:
			if s != "0" {
				return fmt.Errorf("%w: unsupported checkpoint version %q, expected 0", ErrCorrupt, s)
			}
		case 2:
			count, err := strconv.ParseInt(s, 10, 32)
			if err != nil || count < 0 {
				return fmt.Errorf("%w: invalid checkpoint entry count %q", ErrCorrupt, s)
			}
			want = count
		default:
			if err := line(strings.Fields(s)); err != nil {
				return fmt.Errorf("%w: checkpoint line %d: %w", ErrCorrupt, n, err)
			}
		}
	}
	if int64(n-2) != want {
		return fmt.Errorf("%w: checkpoint has %d entries, but its header specifies %d", ErrCorrupt, n-2, want)
	}
	return nil
}

// AppendTopicID encodes partition.metadata, which holds the topic ID of a partition directory. The
// file has no trailing newline.
func AppendTopicID(dst []byte, id model.UUID) []byte {
	dst = append(dst, "version: 0\ntopic_id: "...)
	return append(dst, id.String()...)
}

// ParseTopicID decodes partition.metadata.
func ParseTopicID(text []byte) (model.UUID, error) {
	var id model.UUID
	version := ""
	for line := range strings.Lines(string(text)) {
		key, value, ok := strings.Cut(strings.TrimRight(line, "\r\n"), ":")
		if !ok {
			return id, fmt.Errorf("%w: invalid line %q in partition.metadata", ErrCorrupt, line)
		}
		value = strings.TrimSpace(value)
		switch strings.TrimSpace(key) {
		case "version":
			version = value
		case "topic_id":
			var err error
			if id, err = model.ParseUUID(value); err != nil {
				return id, fmt.Errorf("%w: partition.metadata: %w", ErrCorrupt, err)
			}
		}
	}
	switch {
	case version != "0":
		return id, fmt.Errorf("%w: unsupported partition.metadata version %q, expected 0", ErrCorrupt, version)
	case id == model.ZeroUUID:
		return id, fmt.Errorf("%w: partition.metadata has no topic_id", ErrCorrupt)
	}
	return id, nil
}

// EpochStart is a leader epoch and the offset of its first record.
type EpochStart = scan.EpochStart

// ReadTopicID returns the topic ID of a partition directory, or zero if it cannot be read.
func ReadTopicID(fsys vfs.FS, path string) (id model.UUID) {
	if text, err := vfs.ReadFile(fsys, path+"/"+TopicIDName, MaxMeta); err == nil {
		id, _ = ParseTopicID(text)
	}
	return id
}
