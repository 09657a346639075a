package compat_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// While the journal is in use, the segments alone are complete after a clean shutdown and after
// kill -9 of an idle node, so the first release and Apache Kafka serve every record. They also revoke the journal's
// entries, which are therefore not replayed over what they write.
func TestOtherProgramsOpenALogDirThatUsesTheJournal(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("this is about Ottla's journal")
	}
	for _, other := range []string{"ottla", "kafka"} {
		for _, kill := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s-killed-%t", other, kill), func(t *testing.T) { handOverJournal(t, other, kill) })
		}
	}
}

const journalSettings = "ottla.log.journal.mode=on\nottla.log.journal.min.partitions=1"

// After kill -9 of a busy node, its newest records are only in the journal. A rollback must not lose them.
func TestKillAndRollBackWithRecordsOnlyInTheJournal(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("this is about Ottla's journal")
	}
	exe := testbed.OttlaAt(t, "1.2.0")
	b := newBrokerOf(t, "ottla", "log.retention.ms=-1", journalSettings)
	b.createTopic(t, "orders", 1)
	written := 0
	wait.Until(t, "a batch stays in memory", func() bool {
		produceSome(t, b, "orders", written, 20, kgo.NoCompression())
		written += 20
		return b.metric(t, tailBytes) > 0
	})
	b.Kill()
	b.exe = exe
	b.become(t, "ottla")
	b.checkNumbered(t, written)
}

func handOverJournal(t *testing.T, other string, kill bool) {
	var exe string
	if other == "ottla" {
		exe = testbed.OttlaAt(t, "0.1.0") // it has no journal
	}
	b := newBrokerOf(t, "ottla", "log.retention.ms=-1", journalSettings)
	b.createTopic(t, "orders", 1)
	written := 0
	write := func() {
		produceSome(t, b, "orders", written, 20, kgo.NoCompression())
		written += 20
	}
	err := wait.Every(t.Context(), 5*time.Millisecond, wait.Limit, func() error {
		write()
		return b.checkJournalFiles(2, 1)
	})
	if err != nil {
		t.Fatal(err)
	}
	write()
	if life, err := os.ReadFile(filepath.Join(b.Data, ".ottla_life")); err != nil ||
		!strings.Contains(string(life), `"synced":false`) {
		t.Errorf("while the journal is in use, .ottla_life is %s (%v)", life, err)
	}
	left := 0
	if kill {
		b.killWhenIdle(t)
		left = 2
	} else {
		b.stop(t)
	}
	text, err := os.ReadFile(b.Properties)
	if err == nil { // the first release rejects properties that it does not know
		err = os.WriteFile(b.Properties, []byte(strings.Replace(string(text), journalSettings, "", 1)), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	b.exe = exe
	b.become(t, other)
	b.checkNumbered(t, written)
	if err := b.checkJournalFiles(left, 0); err != nil {
		t.Errorf("after %s has started: %v", other, err)
	}
	write()
	b.Kill()
	b.exe = ""
	b.become(t, "ottla")
	b.checkNumbered(t, written)
}

// checkJournalFiles compares the numbers of journal files and of the topic's guard files.
func (b *broker) checkJournalFiles(journals, guards int) error {
	for pattern, want := range map[string]int{".ottla_journal_*": journals, "orders-0/ottla-journal-*": guards} {
		if found, err := filepath.Glob(filepath.Join(b.Data, pattern)); err != nil || len(found) != want {
			return fmt.Errorf("%s matches %v, want %d files", pattern, found, want)
		}
	}
	return nil
}

// checkNumbered checks that the topic has exactly the first n records of produceSome.
func (b *broker) checkNumbered(t *testing.T, n int) {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	wait.For(t, "the end offset", func() error {
		ends, err := listEnds(t.Context(), cl, "orders")
		if err == nil && ends[0] != int64(n) {
			err = fmt.Errorf("%s: the log end offsets are %v, want %d", b.kind, ends, n)
		}
		return err
	})
	records := readPartition(t, b, "orders")
	for i, r := range records {
		if len(records) != n || string(r.Headers[0].Value) != fmt.Sprint(i) {
			t.Fatalf("%s: record %d of %d has the number %s", b.kind, i, len(records), r.Headers[0].Value)
		}
	}
}
