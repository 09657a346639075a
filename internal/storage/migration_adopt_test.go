package storage

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// oldMessageOf is one message of format v0 (magic 0) or v1, with a value.
func oldMessageOf(magic byte, offset int64, value string) []byte {
	body := []byte{magic, 0}
	if magic == 1 {
		body = binary.BigEndian.AppendUint64(body, 1_400_000_000_000)
	}
	body = binary.BigEndian.AppendUint32(body, 0xffffffff) // no key
	body = append(binary.BigEndian.AppendUint32(body, uint32(len(value))), value...)
	b := binary.BigEndian.AppendUint64(nil, uint64(offset))
	b = binary.BigEndian.AppendUint32(b, uint32(4+len(body)))
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(body))
	return append(b, body...)
}

// kafkaLogDir creates a log directory as Kafka leaves it, with one partition whose first segment
// has these bytes.
func kafkaLogDir(t *testing.T, mem *vfs.Mem, meta string, segment []byte) (log string) {
	t.Helper()
	log = filepath.Join(testRoot, testPart.String(), "00000000000000000000.log")
	err := errors.Join(mem.MkdirAll(filepath.Dir(log), 0o755),
		vfs.WriteFileSync(mem, filepath.Join(testRoot, format.MetaName), []byte(meta), 0o644),
		vfs.WriteFileSync(mem, log, segment, 0o644))
	if err != nil {
		t.Fatal(err)
	}
	return log
}

func kafkaMeta() string {
	return "cluster.id=" + testCluster.String() + "\nversion=1\ndirectory.id=" + testTopic.String() + "\nnode.id=1\n"
}

func TestUnadoptableLogDirIsNotModified(t *testing.T) {
	no := errors.New("the metadata is not for us")
	for name, c := range map[string]struct {
		meta    string
		segment []byte
		adopt   error
		want    error
		says    string
	}{
		"format v0": {meta: kafkaMeta(), segment: oldMessageOf(0, 0, "old"), want: ErrOldFormat, says: "magic 0"},
		"format v1": {
			meta:    kafkaMeta(),
			segment: oldMessageOf(1, 0, "old"),
			want:    ErrOldFormat,
			says:    "00000000000000000000.log",
		},
		"ZooKeeper":     {meta: "version=0\nbroker.id=1\ncluster.id=x\n", want: format.ErrForeign, says: "ZooKeeper"},
		"adopt says no": {meta: kafkaMeta(), adopt: no, want: no},
		"another node's": {
			meta: strings.Replace(kafkaMeta(), "node.id=1", "node.id=7", 1),
			want: ErrMismatch,
			says: "node.id 7",
		},
		"another version": {
			meta: strings.Replace(kafkaMeta(), "version=1", "version=2", 1),
			want: format.ErrCorrupt,
			says: "version is",
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			log := kafkaLogDir(t, mem, c.meta, c.segment)
			cfg := testLogDirConfig(mem)
			cfg.Adopt = func(format.Meta) error { return c.adopt }
			if _, err := OpenLogDir(cfg); !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.says) {
				t.Fatalf("%v, want %v and %q", err, c.want, c.says)
			}
			if data, err := vfs.ReadFile(mem, log, 1000); err != nil || !slices.Equal(data, c.segment) {
				t.Errorf("the segment has %d bytes, %v", len(data), err)
			}
			text, err := vfs.ReadFile(mem, filepath.Join(testRoot, format.MetaName), 1000)
			if err != nil || string(text) != c.meta {
				t.Errorf("meta.properties is %q, %v", text, err)
			}
			if _, err := mem.Stat(filepath.Join(testRoot, format.MarkerName)); err == nil {
				t.Error("the folder has the marker")
			}
		})
	}
}

// Recovery truncates bytes that are not a v2 batch as a torn tail, unless they are a complete v0 or
// v1 message.
func TestRecoveryNeverTruncatesOldMessages(t *testing.T) {
	for name, c := range map[string]struct {
		tail []byte
		want error
	}{
		"v0":      {oldMessageOf(0, 5, "old"), ErrOldFormat},
		"v1":      {oldMessageOf(1, 5, "old"), ErrOldFormat},
		"torn v1": {oldMessageOf(1, 5, "old")[:30], nil},
		"zeros":   {make([]byte, 100), nil},
		"noise":   {[]byte(strings.Repeat("x", 100)), nil},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			log := kafkaLogDir(t, mem, kafkaMeta(), append(slices.Clone([]byte(plain(1, 1, "x"))), c.tail...))
			cfg := testLogDirConfig(mem)
			cfg.Adopt = func(format.Meta) error { return nil }
			f, err := OpenLogDir(cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer closeLogDir(t, f)
			_, err = f.Open(testPart, testTopic, LogOptions{})
			if !errors.Is(err, c.want) || c.want == nil && err != nil {
				t.Fatalf("%v, want %v", err, c.want)
			}
			info, err := mem.Stat(log)
			if kept := info.Size() > int64(len(plain(1, 1, "x"))); err != nil || kept != (c.want != nil) {
				t.Errorf("the file has %d bytes, %v", info.Size(), err)
			}
		})
	}
}
