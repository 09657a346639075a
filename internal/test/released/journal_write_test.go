package released_test

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// journalProperties make a node use the journal for every partition, on any file system.
const journalProperties = "ottla.log.journal.mode=on\nottla.log.journal.min.partitions=1\n"

// TestRegenerateFormat2 has the released program write the data that TestFormat2ReplaysJournal reads:
//
//	go test ./internal/test/released -run TestRegenerateFormat2 -regenerate
func TestRegenerateFormat2(t *testing.T) {
	onlyToRegenerate(t)
	n := newOldNode(t, testbed.OttlaAt(t, "0.2.0"), journalProperties)
	logDir := filepath.Join(n.dir, "data")
	c := n.start()
	n.writeTopics(c)
	startJournal(c, logDir)
	writeGroups(c)
	writeTransactions(c)
	c.produce("codecs", 0, "key", "last record")
	c.produce("trimmed", 0, "key", "last record")
	want := c.state()

	n.stop(syscall.SIGKILL)
	dropUnsyncedWrites(t, logDir)
	changeBootID(t, logDir)
	checkReplayIsNeeded(t, logDir)
	writeArchive(t, format2Archive, func(archive *tar.Writer) {
		n.addTo(archive, "power-failure")
		// The simulated power failure must be one from which the released program recovers.
		compareState(t, n.start().state(), want)
		n.stop(syscall.SIGTERM)
	})
	writeFile(t, format2State, strings.Join(want, "\n")+"\n")
}

// startJournal appends to the partitions of onlyInJournal until each has a guard file, because the
// first few appends of a partition bypass the journal.
func startJournal(c *client, logDir string) {
	round := 0
	check(c.t, wait.Every(c.ctx, 10*time.Millisecond, wait.Limit, func() error {
		round++
		id := fmt.Sprint("warm-up-", round%4) // spreads over the partitions of the internal topics
		c.produce("codecs", 0, "key", id)
		c.produce("trimmed", 0, "key", id)
		c.commit(id, "", -1, "codecs", 1)
		producer := c.begin(id)
		producer.produce("payments", 0, "key", id)
		check(c.t, producer.kgo.EndTransaction(c.ctx, kgo.TryAbort))
		c.awaitTransaction(id, "CompleteAbort")

		for _, partition := range strings.Fields(`codecs-0 trimmed-0 payments-0
			__consumer_offsets-0 __consumer_offsets-1 __transaction_state-0 __transaction_state-1`) {
			guards, err := filepath.Glob(filepath.Join(logDir, partition, "ottla-journal-*"))
			check(c.t, err)
			if len(guards) == 0 {
				return fmt.Errorf("%s does not use the journal", partition)
			}
		}
		return nil
	}))
}

// dropUnsyncedWrites does to the log directory of a killed node what a power failure may do: it cuts
// each segment back to the bytes that were synced. Every other one also keeps the start of the next
// batch, as a torn write.
func dropUnsyncedWrites(t *testing.T, logDir string) {
	const tornBytes = 20
	last := map[string]format.JournalEntry{} // by the path of the segment
	for _, name := range glob(t, logDir, ".ottla_journal_*") {
		journal, err := vfs.OS().Open(name)
		check(t, err)
		check(t, format.ScanJournal(journal, func(e format.JournalEntry, _ []byte, _ int64) error {
			segment := filepath.Join(logDir, fmt.Sprintf("%s-%d/%020d.log", e.Topic, e.Partition, e.Segment))
			if e.Pos >= last[segment].Pos {
				last[segment] = e
			}
			return nil
		}))
		check(t, journal.Close())
	}
	torn := false
	for _, segment := range glob(t, logDir, "*/*.log") {
		e, journaled := last[segment]
		// A later append that bypassed the journal has synced the whole segment, and so has a roll.
		isActive := segment == lastOf(glob(t, filepath.Dir(segment), "*.log"))
		if !journaled || !isActive || int64(len(readFile(t, segment))) != e.Pos+e.Size {
			continue
		}
		size := e.Synced
		if torn {
			size += tornBytes
		}
		torn = !torn
		t.Logf("%s-%d keeps %d of %d bytes", e.Topic, e.Partition, size, e.Pos+e.Size)
		check(t, os.Truncate(segment, size))
	}
}

func lastOf(names []string) string { return names[len(names)-1] }

// changeBootID makes a log directory look as if the machine had restarted since it was written. While
// the boot ID is unchanged, a node relies on the page cache to have every write.
func changeBootID(t *testing.T, logDir string) {
	const otherBoot = "00000000-0000-0000-0000-000000000000"
	lifeFile := filepath.Join(logDir, ".ottla_life")
	var life struct{ Boot string }
	check(t, json.Unmarshal(readFile(t, lifeFile), &life))
	if life.Boot == "" {
		return
	}
	writeFile(t, lifeFile, strings.ReplaceAll(string(readFile(t, lifeFile)), life.Boot, otherBoot))

	durableFile := filepath.Join(logDir, ".ottla_durable")
	extents, _, _ := bytes.Cut(readFile(t, durableFile), []byte("crc "))
	extents = bytes.ReplaceAll(extents, []byte(life.Boot), []byte(otherBoot))
	sum := crc32.Checksum(extents, crc32.MakeTable(crc32.Castagnoli))
	writeFile(t, durableFile, fmt.Sprintf("%scrc %08x\n", extents, sum))
}
