package directory

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/connect"
)

// neighbor returns another connector on the same directories.
func (r *rig) neighbor() *rig {
	return &rig{
		T: r.T, name: "other", class: r.class, root: r.root, config: r.config,
		stored: map[connect.SourcePartition]string{},
	}
}

// stopAfterOneRecord leaves a.txt half read.
func (r *rig) stopAfterOneRecord() {
	r.write("a.txt", "1\n2\n")
	r.onEmit = func() error {
		if len(r.records) == 1 {
			return errors.New("stopped")
		}
		return nil
	}
	r.equal(r.run(), `"1" error: stopped`)
	r.onEmit = nil
	r.equal(r.files(), "[in/a.txt in/a.txt.PROCESSING]")
}

func TestAFileThatIsBeingReadIsLeftToItsConnector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, spoolLines, "empty.poll.wait.ms", "60000")
		r.write("a.txt", "1\n")
		r.write("b.txt", "2\n")
		other := r.neighbor()
		r.onEmit = func() error {
			other.rescans = 2 * int(markerTimeout/time.Minute)
			r.equal(other.run(), `"2"`)
			return nil
		}
		r.equal(r.run(), `"1"`)
		r.equal(r.files(), "[done/a.txt done/b.txt]")
	})
}

func TestAConnectorContinuesTheFileThatItHasStarted(t *testing.T) {
	r := newRig(t, spoolLines)
	r.stopAfterOneRecord()
	other := r.neighbor()
	r.equal(other.run(), "")
	r.contains(other.Progress().Warnings, "a.txt.PROCESSING: the connector test has started it")
	r.equal(r.run(), `"2"`)
	r.equal(r.files(), "[done/a.txt]")
}

func TestAnAbandonedMarkerBlocksNoFileForGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, spoolLines, "empty.poll.wait.ms", "60000")
		r.stopAfterOneRecord()
		r.write("java.txt", "3\n")
		r.write("java.txt.PROCESSING", "")
		other := r.neighbor()
		other.rescans = int(markerTimeout/time.Minute) - 1
		r.equal(other.run(), "")
		other.rescans = int(markerTimeout / time.Minute)
		r.equal(other.run(), `"1" "2" "3"`)
		r.contains(other.Progress().Warnings, "connector test has not finished", "Java connector has not finished")
		r.equal(r.files(), "[done/a.txt done/java.txt]")
	})
}

func TestOnlyMarkersAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, spoolLines, "empty.poll.wait.ms", "60000")
		r.stopAfterOneRecord()
		r.check(os.Remove(filepath.Join(r.root, "in/a.txt")))
		r.write("b.txt", "1\n")
		r.write("b.txt.PROCESSING", "data")
		r.write("c.txt.PROCESSING", "data")
		r.rescans = 2 * int(markerTimeout/time.Minute)
		r.equal(r.run(), "")
		r.contains(r.Progress().Warnings, "b.txt.PROCESSING: it has content")
		r.equal(r.files(), "[in/b.txt in/b.txt.PROCESSING in/c.txt.PROCESSING]")
	})
}

func TestConnectorsThatKeepTheirFilesEachReadThem(t *testing.T) {
	r := newRig(t, spoolLines, "cleanup.policy", "NONE", "processing.file.extension", ".busy")
	r.write("a.txt", "1\n")
	r.onEmit = func() error {
		r.equal(r.files(), "[in/a.txt in/a.txt.busy]")
		return nil
	}
	r.equal(r.run(), `"1"`)
	r.equal(r.neighbor().run(), `"1"`)
	r.equal(r.files(), "[in/a.txt]")
}
