package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
)

func saveAll(path string, records ...*kgo.Record) error {
	file := savedRecords{path: path}
	defer file.discard()
	for _, r := range records {
		if err := file.Add(r); err != nil {
			return err
		}
	}
	return file.Commit()
}

func TestProduceReadsSavedRecordsBackUnchanged(t *testing.T) {
	at := time.UnixMilli(1_700_000_000_123).UTC()
	want := []*kgo.Record{
		{Key: []byte{0xff, 0}, Value: []byte(`{"hex":"00"}`), Timestamp: at},
		{Key: []byte{}, Timestamp: at, Headers: []kgo.RecordHeader{{Key: "h"}, {Key: "h", Value: []byte{0x80}}}},
		{Topic: "orders", Partition: 2, Value: []byte("two\nlines "), Timestamp: time.UnixMilli(-1)},
	}
	var saved bytes.Buffer
	writer := NewWriter(&saved)
	for _, r := range want {
		if err := writer.Write(r); err != nil {
			t.Fatal(err)
		}
	}
	if err := writer.Finish(); err != nil {
		t.Fatal(err)
	}
	next, err := newInput(command.Host{In: &saved}, inputFlags{input: "records"})
	if err != nil {
		t.Fatal(err)
	}
	want[2].Timestamp = time.Time{} // the producer sets one
	for _, w := range want {
		if got, err := next(); err != nil || !reflect.DeepEqual(got, w) {
			t.Errorf("got %+v, %v; want %+v", got, err, w)
		}
	}
}

func TestSavedRecordsAreNeverOverwritten(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "saved.json")
	first := &kgo.Record{Value: []byte("first")}
	for _, again := range [][]*kgo.Record{{first}, {first}, nil} {
		if err := saveAll(path, again...); err != nil {
			t.Fatal(err)
		}
	}
	if err := saveAll(path, &kgo.Record{Value: []byte("other")}); err == nil {
		t.Error("other records count as saved")
	}
	text, _ := os.ReadFile(path)
	files, _ := os.ReadDir(dir)
	if strings.Count(string(text), "\n") != 1 || !strings.Contains(string(text), "first") || len(files) != 1 {
		t.Errorf("there are %d files, and the first has %s", len(files), text)
	}
}
