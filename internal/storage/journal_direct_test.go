package storage

import (
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

// On a real disk the journal bypasses the page cache, where a misaligned write fails.
func TestTheJournalOnTheOperatingSystemsFiles(t *testing.T) {
	cfg := testLogDirConfig(vfs.OS())
	cfg.Path = t.TempDir()
	cfg.Journal = JournalConfig{Bytes: 2 << 20, MinPartitions: 1}
	r := &journalRig{t: t}
	var err error
	r.f, err = OpenLogDir(cfg)
	r.must(err)
	defer func() { r.must(r.f.Close(-1)) }()
	r.must(r.f.Start(7))
	l, err := r.f.Open(journalPartition(0), testTopic, LogOptions{})
	r.must(err)
	r.must(l.SetLeaderEpoch(0))
	r.logs = []*Log{l}
	r.warm()

	j := r.f.disk.journal
	frame := func(appends, size int) { // large frames outgrow their buffer and extend the file
		for range appends {
			r.must(put(l, &Append{Batch: plain(1, 1000, strings.Repeat("x", size)), More: true}).Err)
		}
		r.f.FlushJournal()
		awaitFlushed(t, l)
		wait.Until(t, "the journal is idle", func() bool {
			j.mu.Lock()
			defer j.mu.Unlock()
			return !j.flushing && !j.checkpointing
		})
	}
	for i := range 24 { // fills each file more than once
		frame(i+1, 1+i*1013)
	}
	frame(1, 777)
	if j.sequence < 2*format.JournalFiles {
		t.Errorf("the journal's sequence number is %d, so its files were not both reused", j.sequence)
	}
	f, err := cfg.FS.Open(filepath.Join(cfg.Path, format.JournalName(j.active)))
	r.must(err)
	defer f.Close()
	var last string
	r.must(format.ScanJournal(f, func(_ format.JournalEntry, batches []byte, _ int64) error {
		last = string(batches)
		return nil
	}))
	if got := strings.Count(last, "x"); got < 777 || len(last) > 1000 {
		t.Errorf("the last entry has %d bytes, of which %d are the value; want the last append", len(last), got)
	}
}
