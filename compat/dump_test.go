package compat_test

import (
	"bufio"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A dumpKind is the option that Apache Kafka's dump tool needs for a file.
type dumpKind string

const (
	dumpLog      dumpKind = "--deep-iteration"
	dumpBatches  dumpKind = "--print-batches-only" // a placeholder for the tool's default mode, which has no option
	dumpIndex    dumpKind = "--verify-index-only"
	dumpMetadata dumpKind = "--cluster-metadata-decoder"
	dumpOffsets  dumpKind = "--offsets-decoder"
	dumpTxns     dumpKind = "--transaction-log-decoder"
	dumpShare    dumpKind = "--share-group-state-decoder"
)

// kindOf returns the dump option for a file of the given size, or false if the tool cannot read
// such files.
func kindOf(path string, size int64) (dumpKind, bool) {
	const everyRecord = 32 << 20 // size in bytes above which the tool checks only batches, whose checksums cover their records
	folder, _, _ := strings.Cut(filepath.Base(filepath.Dir(path)), "-")
	switch filepath.Ext(path) {
	case ".log":
		switch folder {
		case "__cluster_metadata":
			return dumpMetadata, true
		case "__consumer_offsets":
			return dumpOffsets, true
		case "__transaction_state":
			return dumpTxns, true
		case "__share_group_state":
			return dumpShare, true
		}
		if size > everyRecord {
			return dumpBatches, true
		}
		return dumpLog, true
	case ".checkpoint":
		return dumpMetadata, true
	case ".index", ".timeindex", ".txnindex", ".snapshot":
		return dumpIndex, true
	}
	return "", false
}

// complaint matches the tool's error reports about a file. (For every segment but a partition's
// first, the tool also reports that offset -1 is followed by another, which is not an error.)
var complaint = regexp.MustCompile(
	`isvalid: false|isValid: false|Exception|Mismatches in|\s\d+ is followed by|not found in|` +
		`out of order timestamp|timestamp mismatch|invalid bytes|Error at|Failed to|Unknown record type|Ignoring unknown|[Cc]orrupt`)

// complaints runs Apache Kafka's dump tool on every log, index, snapshot and checkpoint under dir.
// It returns the reported problems and the number of files read.
func complaints(t *testing.T, dir string) (found []string, files int) {
	t.Helper()
	byKind := map[dumpKind][]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if strings.HasSuffix(path, "-delete") {
				return filepath.SkipDir // this partition is being deleted, and its files were not closed cleanly
			}
			return nil
		}
		if run.target == "kafka" && filepath.Ext(path) == ".timeindex" && strings.Contains(path, "__cluster_metadata") {
			return nil // Apache Kafka does not trim this index at shutdown, so its own dump tool reports it as invalid
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if kind, ok := kindOf(path, info.Size()); ok {
			byKind[kind] = append(byKind[kind], path)
			files++
		}
		if strings.HasSuffix(path, "-checkpoint") {
			if err := checkTextCheckpoint(path); err != nil {
				found = append(found, err.Error())
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		for some := range slices.Chunk(byKind[kind], 200) {
			found = append(found, dump(t, string(kind), some)...)
			if kind == dumpIndex {
				indexes := slices.DeleteFunc(slices.Clone(some), func(f string) bool {
					return !strings.HasSuffix(f, "index")
				})
				found = append(found, dump(t, "--index-sanity-check", indexes)...)
			}
		}
	}
	return found, files
}

// dump runs the tool on files. If the tool crashes on a file, dump reports that as a problem and
// continues with the next file.
func dump(t *testing.T, option string, files []string) (found []string) {
	t.Helper()
	for len(files) > 0 {
		args := []string{"--files", strings.Join(files, ",")}
		if option != string(dumpBatches) {
			args = append(args, option)
		}
		file := files[0]
		err := eachLine(t, kafkaTool(t, "DumpLogSegments"), args, func(line string) {
			if name, ok := strings.CutPrefix(line, "Dumping "); ok {
				file = strings.TrimSpace(name)
			}
			if complaint.MatchString(line) {
				found = append(found, fmt.Sprintf("%s %s: %s", option, file, cut(strings.TrimSpace(line))))
			}
		})
		if err == nil {
			return found
		}
		found = append(found, fmt.Sprintf("%s %s: %v", option, file, err))
		files = files[slices.Index(files, file)+1:] // continue after the failed file, or from the first file if the tool named an unknown one
	}
	return found
}

// eachLine runs a Java class and passes each line of its stdout and stderr to yield, in order.
func eachLine(t *testing.T, c javaClass, args []string, yield func(string)) error {
	out, in := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- c.call(t, "", in, in, args...)
		in.Close()
	}()
	for r := bufio.NewReaderSize(out, 1<<16); ; {
		line, err := r.ReadString('\n')
		yield(line)
		if err != nil {
			return <-ended
		}
	}
}

// dumpAll fails the test for each problem that Apache Kafka's dump tool finds under dir.
func dumpAll(t *testing.T, dir string) {
	t.Helper()
	found, files := complaints(t, dir)
	if files == 0 {
		t.Fatalf("%s has no file to dump", dir)
	}
	for i, f := range found {
		if i == 20 {
			t.Errorf("and %d complaints more", len(found)-i)
			break
		}
		t.Error(f)
	}
	t.Logf("Apache Kafka's dump tool read %d files", files)
}

// checkTextCheckpoint reads one of Kafka's text checkpoints: a version line
// (0), a line with the number of entries, then the entries, a line each.
func checkTextCheckpoint(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if len(text) == 0 && filepath.Base(path) == "cleaner-offset-checkpoint" {
		return nil // the checkpoint file is created empty and filled by the first compaction
	}
	lines := strings.Split(string(text), "\n")
	if len(lines) < 3 || lines[0] != "0" || lines[len(lines)-1] != "" {
		return fmt.Errorf("%s: not a checkpoint of version 0: %q", path, cut(string(text)))
	}
	if n, err := strconv.Atoi(lines[1]); err != nil || n != len(lines)-3 {
		return fmt.Errorf("%s: says %q entries and has %d", path, lines[1], len(lines)-3)
	}
	return nil
}

// dumpToolFindsCorruption shows that dumpAll can fail: it corrupts copies of a valid partition
// directory and checks that each corruption is found.
func dumpToolFindsCorruption(t *testing.T, partition string) {
	checkpoint := func(file string) []string {
		if err := checkTextCheckpoint(file); err != nil {
			return []string{err.Error()}
		}
		return nil
	}
	with := func(kind dumpKind) func(string) []string {
		return func(file string) []string { return dump(t, string(kind), []string{file}) }
	}
	for _, c := range []struct {
		file   string
		damage func([]byte) []byte
		check  func(string) []string
	}{
		{"00000000000000000000.log", func(b []byte) []byte {
			b[len(b)/2] ^= 1
			return b
		}, with(dumpLog)},
		{
			"00000000000000000000.index",
			func(b []byte) []byte { return append(b, 0, 0, 0, 9, 0, 0, 0, 9) },
			with(dumpIndex),
		},
		{"leader-epoch-checkpoint", func([]byte) []byte { return []byte("0\n2\n0 0\n") }, checkpoint},
	} {
		dir := filepath.Join(t.TempDir(), filepath.Base(partition))
		if err := os.CopyFS(dir, os.DirFS(partition)); err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(dir, c.file)
		good, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, c.damage(good), 0o644); err != nil {
			t.Fatal(err)
		}
		if len(c.check(file)) == 0 {
			t.Errorf("nobody complains about a damaged %s", c.file)
		}
	}
}
