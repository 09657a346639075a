package destructive_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A run is a Recorder whose writes are counted.
type run struct {
	*destructive.Recorder
	log    bytes.Buffer
	writes int
	full   bool
}

func newFile(t *testing.T) destructive.File {
	disk := vfs.NewMem()
	if err := disk.MkdirAll("/data", 0o755); err != nil {
		t.Fatal(err)
	}
	return destructive.File{FS: disk, Dir: "/data", Cluster: "c"}
}

func start(f destructive.File, cleanStop bool) *run {
	r := new(run)
	r.Recorder = destructive.NewRecorder(slog.New(slog.NewTextHandler(&r.log, nil)), time.Now)
	f.CleanStop = cleanStop
	f.Usable = func() error {
		if r.full {
			return errors.New("full")
		}
		r.writes++
		return nil
	}
	r.Open(f)
	synctest.Wait()
	return r
}

func (r *run) kinds() string {
	var kinds []string
	for _, x := range r.Entries() {
		kinds = append(kinds, string(x.Kind))
	}
	return strings.Join(kinds, " ")
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestRecorderFoldsTheLinesAndSyncsOfRoutineEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(newFile(t), false)
		r.writes = 0
		for partition := range int32(10_000) {
			r.Record(event(destructive.Retention, "t", partition, 5, 10))
		}
		pass(time.Hour)
		lines := strings.Split(strings.TrimSpace(r.log.String()), "\n")
		if len(lines) != 21 || r.writes != 1 {
			t.Fatalf("one check of retention has caused %d lines and %d writes", len(lines), r.writes)
		}
		if !strings.HasSuffix(lines[0], "partition=t-0 first_offset=5 last_offset=9 bytes=1000") ||
			!strings.HasSuffix(lines[20], "further_events=9980 bytes=9980000") {
			t.Errorf("the lines are\n%s\n%s", lines[0], lines[20])
		}
	})
}

func TestRecorderTellsCrashesFromOtherStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFile(t)
		want := func(when string, r *run, kinds string) {
			t.Helper()
			if r.kinds() != kinds {
				t.Errorf("%s, the history is %q, want %q", when, r.kinds(), kinds)
			}
		}
		r := start(f, false)
		want("in a new directory", r, "")
		r.Close()
		start(f, true).Close()
		r = start(f, true)
		r.Close()
		if r.writes > 0 {
			t.Errorf("an ordinary restart has caused %d writes", r.writes)
		}

		start(f, true).Record(event(destructive.Retention, "t", 0, 0, 1))
		pass(10 * time.Second)
		r = start(f, false)
		want("after a crash", r, "retention unclean_stop")
		if !strings.Contains(r.log.String(), `level=WARN msg="the node did not stop cleanly"`) {
			t.Errorf("after a crash, the log is %q", r.log.String())
		}
		r.Close()
		want("after a stop that left logs to recover", start(f, false), "retention unclean_stop")

		f.Cluster = "other"
		want("in another cluster", start(f, false), "")
	})
}

func TestRecorderSavesOnceTheDiskHasSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFile(t)
		r := start(f, true)
		r.full = true
		r.Record(event(destructive.ErasedEarly, "t", 0, 0, 1))
		pass(time.Hour)
		r.full = false
		pass(time.Minute)
		if kinds := start(f, true).kinds(); kinds != "erased_early" {
			t.Errorf("the saved history is %q", kinds)
		}
	})
}

func TestRecorderReadsVersion1AndSurvivesOtherContent(t *testing.T) {
	const version1 = `{"version":1,"cluster":"c","running":false,"entries":[{"kind":"delete_records","by":"User:anna",` +
		`"topic":"orders","first":"2027-01-05T12:00:00Z","last":"2027-01-05T12:00:00Z","count":1,"bytes":7,` +
		`"ranges":[{"partition":2,"from":100,"to":200}]}]}`
	for content, want := range map[string]string{version1: "User:anna orders 2:100-199", "{": "", `{"version":2}`: ""} {
		synctest.Test(t, func(t *testing.T) {
			f := newFile(t)
			if err := vfs.WriteFileSync(f.FS, "/data/.ottla_events", []byte(content), 0o644); err != nil {
				t.Fatal(err)
			}
			got := ""
			for _, x := range start(f, false).Entries() {
				got += x.By + " " + x.Topic + " " + x.Offsets(1)
			}
			if got != want {
				t.Errorf("%s is read as %q, want %q", content, got, want)
			}
		})
	}
}

func TestRecorderTakesOverTheEventsOfCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFile(t)
		other := newFile(t)
		start(f, true)
		err := errors.Join(
			f.Append(noon, event(destructive.LossAccepted, "t", 0, 0, 1)),
			other.Append(noon, event(destructive.TornTail, "t", 0, 0, 1)))
		if err != nil {
			t.Fatal(err)
		}
		for _, cleanStop := range []bool{false, true} {
			r := start(f, cleanStop)
			r.Absorb(other)
			if r.kinds() != "unclean_stop loss_accepted torn_tail" { // the test's clock starts in 2000
				t.Errorf("the history is %q", r.kinds())
			}
		}
	})
}
