package released_test

import (
	"bytes"
	"path/filepath"
	"testing"
)

const (
	// format2Archive is the archive of test data in disk format version 2. Under power-failure/ it has
	// a server.properties and a data directory whose segments lack records that the journal has.
	format2Archive = "testdata/format2.tar.gz"
	// format2State is the file with the state that the released Ottla binary reported before the
	// power failure.
	format2State = "testdata/format2.txt"
)

// onlyInJournal returns, by topic, a part of an acknowledged record that no segment has.
func onlyInJournal() map[string]string {
	return map[string]string{
		"codecs":              "last record",
		"trimmed":             "last record",
		"payments":            "open",      // the record of the open transaction
		"__consumer_offsets":  "by simple", // the metadata of a committed offset
		"__transaction_state": "open",      // its transactional ID
	}
}

func TestFormat2ReplaysJournal(t *testing.T) {
	dir, written := extract(t, format2Archive, "power-failure")
	checkReplayIsNeeded(t, filepath.Join(dir, "data"))
	continueFrom(t, dir, written, readLines(t, format2State))
}

// checkReplayIsNeeded checks that a log directory has format version 2, and that its segments alone
// are incomplete.
func checkReplayIsNeeded(t *testing.T, logDir string) {
	t.Helper()
	if marker := readFile(t, filepath.Join(logDir, ".ottla")); string(marker) != "version=2\n" {
		t.Fatalf("the format marker is %q, want version 2", marker)
	}
	contains := func(pattern, text string) bool {
		for _, name := range glob(t, logDir, pattern) {
			if bytes.Contains(readFile(t, name), []byte(text)) {
				return true
			}
		}
		return false
	}
	for topic, text := range onlyInJournal() {
		if contains(topic+"-*/*.log", text) || !contains(".ottla_journal_*", text) {
			t.Fatalf("%q of topic %s must be in the journal, and in no segment", text, topic)
		}
	}
}
