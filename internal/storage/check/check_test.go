package check

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func TestACheckFindsNothingOnHealthyLogs(t *testing.T) {
	mem := sampleLogDir(t)
	r, err := checked(mem, testRoot, storage.LogConfig{})
	if err != nil {
		t.Fatal(err)
	}
	if text := formatResult(r); text != "" || r.Severity() != Note || len(r.Logs) != 1 {
		t.Errorf("a healthy folder: %v\n%s", r.Severity(), text)
	}
	c := r.Logs[0]
	if c.Segments < 4 || c.Records != 54 || c.End != 54 || c.Found != 54 || c.Repair != nil || c.Cut != nil {
		t.Errorf("%+v", c)
	}
	names, _ := mem.ReadDir(testRoot)
	if slices.ContainsFunc(names, func(e os.DirEntry) bool { return e.Name() == format.LockName }) {
		t.Error("the check left its lock behind")
	}
}

func TestACheckRejectsALogDirInUse(t *testing.T) {
	mem := sampleLogDir(t)
	f := openLogDir(t, mem)
	if _, err := checked(mem, testRoot, storage.LogConfig{}); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("a folder that a node uses: %v", err)
	}
	closeLogDir(t, f)
}

// Each kind of corruption must be detected, described and given the right severity. After a repair,
// a check must find nothing, and no intact record may be lost unless truncation was requested.
func TestACheckReportsEachCorruptionAndARepairFixesIt(t *testing.T) {
	flip := func(at int) func([]byte) []byte {
		return func(b []byte) []byte {
			b[(at+len(b))%len(b)] ^= 0x40
			return b
		}
	}
	cut := func(n int) func([]byte) []byte { return func(b []byte) []byte { return b[:len(b)-n] } }
	const remains = "remains"
	for name, c := range map[string]struct {
		file    string // the file to corrupt; a value that starts with a dot selects the second segment's file with that suffix
		change  func([]byte) []byte
		unclean bool
		grade   Severity
		want    string // expected in the output of formatResult
		cut     bool   // only truncation repairs the corruption
		state   string
	}{
		"a bit of a record": {
			file:   ".log",
			change: flip(66),
			grade:  Corrupt,
			want:   "batch CRC mismatch: stored",
			cut:    true,
		},
		"a torn end": {
			file:   "last.log",
			change: cut(3),
			grade:  Corrupt,
			want:   "offsets 53 to 53 are lost",
			state:  remains,
		},
		"a torn end after a crash": {
			file:    "last.log",
			change:  func(b []byte) []byte { return append(b, b[:70]...) },
			grade:   Recoverable,
			want:    "is truncated at byte",
			unclean: true,
		},
		"an end of zeros after a crash": {
			file:    "last.log",
			change:  func(b []byte) []byte { return append(b, make([]byte, 5000)...) },
			grade:   Recoverable,
			want:    "is truncated at byte",
			unclean: true,
		},
		"rubbish at the end": {
			file:    "last.log",
			change:  func(b []byte) []byte { return append(b, 1, 2, 3) },
			grade:   Recoverable,
			want:    "3 bytes are too few for a record batch",
			unclean: true,
		},
		"an index entry": {
			file:   ".index",
			change: flip(7),
			grade:  Corrupt,
			want:   "no batch starts at position",
		},
		"an index entry's offset": {file: ".index", change: flip(3), grade: Corrupt, want: "ends at offset"},
		"an index cut in an entry": {
			file:   ".index",
			change: cut(3),
			grade:  Corrupt,
			want:   "incomplete index entry: 5 of 8 bytes",
		},
		"no index": {file: ".index", grade: Recoverable, want: "is recreated"},
		"a time index entry": {
			file:   ".timeindex",
			change: flip(7),
			grade:  Corrupt,
			want:   "the largest timestamp up to offset",
		},
		"no time index": {file: ".timeindex", grade: Recoverable, want: "is recreated"},
		"a transaction index entry": {
			file:   ".txnindex",
			change: flip(33),
			grade:  Corrupt,
			want:   "last stable offset 12, but the index has",
		},
		"a version in the txn index": {
			file:   ".txnindex",
			change: flip(1),
			grade:  Recoverable,
			want:   "unsupported transaction index entry version",
		},
		"no transaction index": {
			file:  ".txnindex",
			grade: Corrupt,
			want:  "the index has no entry for the aborted transaction",
		},
		"a snapshot's checksum": {
			file:   ".snapshot",
			change: flip(20),
			grade:  Corrupt,
			want:   "snapshot CRC mismatch: stored",
		},
		"a snapshot that lies": {file: ".snapshot", change: func(b []byte) []byte {
			return format.AppendSnapshot(nil, []format.ProducerEntry{
				{Producer: model.Producer{ID: 2}, LastOffset: 2, LastSequence: 77, CoordinatorEpoch: -1, TxnStart: -1},
			})
		}, grade: Corrupt, want: "producer 2 "},
		"no epochs": {
			file:  format.EpochName,
			grade: Recoverable,
			want:  "the checkpoint has no epoch for offset 0",
		},
		"an epoch that lies": {
			file:   format.EpochName,
			change: func(b []byte) []byte { return []byte("0\n2\n0 0\n1 25\n") },
			grade:  Recoverable,
			want:   "the checkpoint has epoch",
		},
		"an epoch file that is no one": {
			file:   format.EpochName,
			change: func([]byte) []byte { return []byte("rubbish") },
			grade:  Recoverable,
			want:   "checkpoint",
		},
		"an epoch behind the end": {
			file:   format.EpochName,
			change: func(b []byte) []byte { return []byte(strings.Replace(string(b), "\n3\n", "\n4\n", 1) + "9 99\n") },
			grade:  Recoverable,
			want:   "epoch 9 starts at offset 99",
		},
		"a file of its own": {
			file:   "notes.txt",
			change: func([]byte) []byte { return []byte("hello") },
			grade:  Note,
			want:   "unrecognized file",
			state:  remains,
		},
		"what a deletion left": {
			file:   "00000000000000000099.log.deleted",
			change: func([]byte) []byte { return []byte("x") },
			grade:  Note,
			want:   "already marked for deletion",
			state:  remains,
		},
		"what a compaction left": {
			file:   "00000000000000000000.log.cleaned",
			change: func([]byte) []byte { return []byte("x") },
			grade:  Recoverable,
			want:   "an incomplete compaction",
		},
		"an index without a segment": {
			file:   "00000000000000000099.index",
			change: func([]byte) []byte { return []byte("x") },
			grade:  Recoverable,
			want:   "is removed",
		},
		"a segment is gone": {
			file:  ".log",
			grade: Corrupt,
			want:  "offsets 9 to 17 are lost",
			state: remains,
		},
		"a topic id that is none": {
			file:   format.TopicIDName,
			change: cut(9),
			grade:  Recoverable,
			want:   "partition.metadata",
			state:  remains,
		},
		"a recovery point": {
			file:   "../" + format.RecoveryName,
			change: func([]byte) []byte { return []byte("0\n1\norders 3 999\n") },
			grade:  Recoverable,
			want:   "the recovery point of orders-3 is 999, but its log ends at 54",
		},
		"a high watermark": {
			file:   "../" + format.HighWatermarkName,
			change: func([]byte) []byte { return []byte("0\n1\norders 3 999\n") },
			grade:  Corrupt,
			want:   "the high watermark of orders-3 is 999",
		},
		"a checkpoint that is none": {
			file:   "../" + format.StartName,
			change: func([]byte) []byte { return []byte("0\n7\n") },
			grade:  Corrupt,
			want:   "log-start-offset-checkpoint",
			state:  remains,
		},
		"meta.properties": {
			file:   "../" + format.MetaName,
			change: func([]byte) []byte { return []byte("version=7\n") },
			grade:  Corrupt,
			want:   "a node cannot start with this log directory",
			state:  remains,
		},
		"a partition that is not there": {
			file:   "../" + format.HighWatermarkName,
			change: func([]byte) []byte { return []byte("0\n1\nbills 0 9\n") },
			grade:  Note,
			want:   "the checkpoint lists bills-0",
			state:  remains,
		},
		"a batch of another log": {
			file: ".log",
			change: func(b []byte) []byte {
				batch.Batch(b).SetBaseOffset(1)
				return b
			},
			grade: Corrupt,
			want:  "the file name has base offset",
			cut:   true,
		},
		"an offset far ahead": {
			file:   ".log",
			change: flip(6),
			grade:  Corrupt,
			want:   "the next segment starts at 18",
			cut:    true,
		},
		"an epoch that goes back": {
			file: "last.log",
			change: func(b []byte) []byte {
				batch.Batch(b).SetLeaderEpoch(0)
				return b
			},
			grade: Corrupt,
			want:  "the checkpoint has epoch",
			state: remains,
		},
		"a segment that begins too soon": {
			file:   "00000000000000000003.log",
			change: func([]byte) []byte { return concatBatches(3, 0, plain(1, 1, "x")) },
			grade:  Recoverable,
			want:   "the previous one ends at",
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem := sampleLogDir(t)
			before, err := checked(mem, testRoot, storage.LogConfig{})
			if err != nil {
				t.Fatal(err)
			}
			file := damageAt(t, mem, c.file)
			if c.change == nil {
				err = mem.Remove(file)
			} else if _, err = mem.Stat(file); err != nil {
				writeFile(t, mem, file, c.change(nil))
				err = nil
			} else {
				alter(t, mem, file, c.change)
			}
			if c.unclean {
				err = mem.Remove(filepath.Join(testRoot, format.CleanName))
			}
			if err != nil {
				t.Fatal(err)
			}
			r, err := checked(mem, testRoot, storage.LogConfig{})
			if err != nil {
				t.Fatal(err)
			}
			if text := formatResult(r); r.Severity() != c.grade || !strings.Contains(text, c.want) {
				t.Fatalf("it is %v; want %v with %q:\n%s", r.Severity(), c.grade, c.want, text)
			}
			repairs(t, mem, before.Logs[0], c.cut, c.state == remains)
		})
	}
}

// repairs repairs a log directory and compares the result with the log's earlier state.
func repairs(t *testing.T, mem *vfs.Mem, before *Log, cut, remains bool) {
	t.Helper()
	for _, with := range []bool{false, true} {
		k, err := New(Options{FS: mem, Path: testRoot})
		if err != nil {
			t.Fatal(err)
		}
		r, err := k.Run(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		c := r.Logs[0]
		lost := int64(0)
		if !with {
			for _, x := range c.Changes {
				lost += x.Records
			}
		}
		if err := k.Repair(context.Background(), r, with); err != nil {
			t.Fatal(err)
		}
		again, err := k.Run(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		if err := k.Close(); err != nil {
			t.Fatal(err)
		}
		now := again.Logs[0]
		if !with && now.Loss == nil && now.Records+lost != c.Records {
			t.Errorf("a repair left %d records of %d, %d were to go", now.Records, c.Records, lost)
		}
		if with && cut { // the truncated offsets must be recorded as lost
			if now.Loss == nil || now.End != before.End {
				t.Errorf("after a cut the log ends at %d and has lost %+v", now.End, now.Loss)
			}
			now.Findings = slices.DeleteFunc(now.Findings, func(f Finding) bool { return f.File == now.Dir })
		}
		sound := again.Severity() == Note
		if want := !cut || with; sound != want && !remains {
			t.Errorf("after a repair, with a cut %v, the folder is %v:\n%s",
				with, again.Severity(), formatResult(again))
		}
		if !cut && !remains && (now.Start != before.Start || now.End > before.End) {
			t.Errorf("the log has [%d, %d), had [%d, %d)", now.Start, now.End, before.Start, before.End)
		}
	}
}

// The checker accepts a single partition directory, whether it is inside its log directory or was
// copied elsewhere.
func TestACheckOfOneLog(t *testing.T) {
	mem := sampleLogDir(t)
	for _, path := range []string{partDir(), "/copy/orders-3"} {
		if path != partDir() {
			if err := mem.MkdirAll(path, 0o755); err != nil {
				t.Fatal(err)
			}
			all, err := filesIn(mem, partDir())
			if err != nil {
				t.Fatal(err)
			}
			for name, text := range all {
				writeFile(t, mem, filepath.Join(path, name), []byte(text))
			}
		}
		r, err := checked(mem, path, storage.LogConfig{})
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Logs) != 1 || r.Logs[0].Records != 54 || r.Severity() > Recoverable {
			t.Errorf("%s: %v, %s", path, r.Severity(), formatResult(r))
		}
	}
}
