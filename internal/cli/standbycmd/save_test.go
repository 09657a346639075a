package standbycmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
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
