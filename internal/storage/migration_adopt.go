package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file checks whether a log directory written by Apache Kafka can be adopted, that is, used by Ottla in place.
// Kafka's logs, indexes, snapshots and checkpoints have the formats that this package uses, so adoption only has to
// open them.
//
// The exception is messages in format v0 or v1. Brokers before 0.11 wrote them, and so did later brokers with an old
// message.format.version. Ottla cannot read them, and to recovery they would look like the invalid bytes of an
// interrupted write, which it truncates. OpenLogDir therefore rejects such a directory before it changes any data. Old
// messages normally precede all v2 batches in a log, so it checks only the first bytes of each segment. If recovery
// finds such a message later, it also returns an error instead of truncating (see oldMessage).
//
// An adopted directory gets the marker file .ottla. Kafka ignores that file and can still open the directory
// afterwards.

// adoptable returns an error unless a log directory written by Apache Kafka can be adopted. It
// modifies nothing.
func adoptable(c LogDirConfig, m format.Meta, entries []fs.DirEntry) error {
	for _, e := range entries {
		if _, ok := format.ParsePartition(e.Name()); !ok || !e.IsDir() {
			continue
		}
		if err := checkFormats(c.FS, filepath.Join(c.Path, e.Name())); err != nil {
			return fmt.Errorf("%w: %w", format.ErrForeign, err)
		}
	}
	return c.Adopt(m)
}

// checkFormats checks the message format at the start of every segment of a partition.
func checkFormats(fsys vfs.FS, dir string) error {
	list, err := fsys.ReadDir(dir)
	if err != nil {
		return err
	}
	slices.SortFunc(list, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	for _, e := range list {
		if _, suffix, ok := format.ParseName(e.Name()); !ok || suffix != format.LogSuffix {
			continue
		}
		path := filepath.Join(dir, e.Name())
		err := format.WithFile(fsys, path, func(f vfs.File, size int64) error {
			return oldMessage(f, 0, size)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// maxOldMessage limits the bytes read to distinguish a v0 or v1 message from corruption.
const maxOldMessage = 64 << 20

// oldMessage returns ErrOldFormat if there is a complete v0 or v1 message at pos:
//
//	0        8      12    16      17
//	+--------+------+-----+-------+----------------------------------+
//	| offset | size | CRC | magic | attributes, (timestamp), key, value |
//	+--------+------+-----+-------+----------------------------------+
//
// size counts the bytes after it, and the CRC-32 (IEEE) covers the bytes after the CRC. The
// checksum ensures that neither a torn tail nor zeros are mistaken for a message.
func oldMessage(f vfs.File, pos, size int64) error {
	// head is the number of bytes up to and including the magic. least is the smallest possible value of the size
	// field: the CRC, the magic, the attributes, and the lengths of the key and the value.
	const (
		head  = 17
		least = 14
	)
	var b [head]byte
	if size-pos < head {
		return nil
	}
	if n, err := f.ReadAt(b[:], pos); n < head {
		return err
	}
	length := int64(int32(binary.BigEndian.Uint32(b[8:])))
	magic := b[16]
	if magic > 1 || length < least || length > maxOldMessage || length > size-pos-12 {
		return nil
	}
	body := make([]byte, length-4)
	if n, err := f.ReadAt(body, pos+16); n < len(body) {
		return errors.Join(format.ErrCorrupt, err)
	}
	if crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(b[12:]) {
		return nil
	}
	return fmt.Errorf("%w at position %d (magic %d): Ottla reads only format v2 and will not truncate these messages; "+
		"copy the topic to a new one with a Kafka client", ErrOldFormat, pos, magic)
}
