package dump

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func TestFilesReportsCorruptionAndSkipsEmptyLogs(t *testing.T) {
	const segment = "00000000000000000000.log"
	marker := batch.EndTxnMarker(model.Producer{ID: 1}, true, 2, 3)
	root := t.TempDir()
	var dirs []string
	for name, data := range map[string][]byte{"intact-0": marker, "torn-0": marker[:len(marker)-1], "empty-0": nil} {
		dirs = append(dirs, filepath.Join(root, name))
		put(t, vfs.OS(), filepath.Join(root, name, segment), data)
	}
	var out strings.Builder
	got, err := Files(&out, dirs, Options{Encoding: "text"})
	want := Result{Files: 2, Skipped: 1, Corrupt: []string{filepath.Join(root, "torn-0", segment)}}
	if err != nil || !reflect.DeepEqual(got, want) || !strings.Contains(out.String(), "COMMIT coordinatorEpoch=2") {
		t.Errorf("got %+v, %v, want %+v\n%s", got, err, want, &out)
	}
}

func TestFilesHidesTheDefinitionOfAStandby(t *testing.T) {
	definition := &record.ConfigRecord{ResourceName: "standby:dr", Name: "ottla.standby+1", Value: new("hunter2")}
	builder := new(batch.Codecs).NewBuilder(batch.Plain(0, 1))
	builder.Add(0, nil, record.AppendFramed(nil, definition, 0))
	data, err := builder.Build()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), model.MetadataTopic+"-0", "00000000000000000000.log")
	put(t, vfs.OS(), path, data)
	var out strings.Builder
	_, err = Files(&out, []string{path}, Options{Encoding: "text", Records: true})
	if err != nil || strings.Contains(out.String(), "hunter2") || !strings.Contains(out.String(), "7 bytes hidden") {
		t.Errorf("%v\n%s", err, &out)
	}
}

func TestFilesPrintsTheEntriesOfAJournal(t *testing.T) {
	marker := batch.EndTxnMarker(model.Producer{ID: 1}, true, 2, 3)
	header := format.JournalHeader{Salt: 5, Sequence: 1}
	data := header.Block()
	for guard := range uint64(3) {
		e := format.JournalEntry{
			TopicPartition: model.TopicPartition{Topic: "orders"},
			Epoch:          4,
			Guard:          guard,
			Pos:            100 * int64(guard),
			Size:           int64(len(marker)),
		}
		data = append(data,
			header.SealFrame(format.AppendJournalEntry(make([]byte, format.FrameHeaderSize), &e, [][]byte{marker}))...)
	}
	data[2*format.JournalBlock+50] ^= 1
	root := t.TempDir()
	put(t, vfs.OS(), filepath.Join(root, format.JournalName(0)), data)
	put(t, vfs.OS(), filepath.Join(root, "orders-0", format.GuardName(0)), nil)
	var out strings.Builder
	got, err := Files(&out, []string{root}, Options{Encoding: "text"})
	for _, want := range []string{
		"leader epoch 4: 78 bytes for position 0 of segment 0\n",
		"position 200 of segment 0 (revoked)\n",
		"invalid journal frame",
	} {
		if err != nil || len(got.Corrupt) != 1 || !strings.Contains(out.String(), want) {
			t.Errorf("got %+v, %v, want %q in\n%s", got, err, want, &out)
		}
	}
}
