package storage

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

var tuningPath = filepath.Join(testRoot, format.TuningFile)

// restarted returns a rig with a new tuner that knows only what r's has learned.
func (r *tunerRig) restarted() *tunerRig {
	next := newTunerRig(r.write, r.top)
	next.now = r.now
	next.restore(r.now, r.learned)
	return next
}

func TestTheFasterWayReturnsAfterTwoSecondsOfOverload(t *testing.T) {
	r := newTunerRig(16<<10, map[int64]int64{lowLimit: 95 * mbPerSecond, usualLimit: 62 * mbPerSecond})
	r.run(overload, time.Hour)
	r.run(20*mbPerSecond, time.Minute)
	for when, r := range map[string]*tunerRig{"after a quiet minute": r, "after a restart": r.restarted()} {
		if seconds := r.run(overload, 2*time.Minute); seconds[usualLimit] != 2 {
			t.Errorf("%s, seconds by limit = %v", when, seconds)
		}
	}
}

func TestARestartDoesNotRepeatTheTrialsThatTheJournalHasWon(t *testing.T) {
	r := newTunerRig(16<<10, map[int64]int64{lowLimit: 140 * mbPerSecond, usualLimit: 250 * mbPerSecond})
	r.run(overload, time.Hour)
	if seconds := r.restarted().run(overload, 2*time.Minute); seconds[lowLimit] != 0 {
		t.Errorf("seconds by limit = %v", seconds)
	}
}

func TestARememberedWayIsGivenUpOnAnUpgradedVolume(t *testing.T) {
	r := newTunerRig(16<<10, map[int64]int64{lowLimit: 95 * mbPerSecond, usualLimit: 62 * mbPerSecond})
	r.run(overload, time.Hour)
	r.top = map[int64]int64{lowLimit: 140 * mbPerSecond, usualLimit: 250 * mbPerSecond}
	r.run(20*mbPerSecond, time.Minute)
	for when, r := range map[string]*tunerRig{"after a quiet minute": r, "after a restart": r.restarted()} {
		if seconds := r.run(overload, 2*time.Minute); seconds[lowLimit] > 10 {
			t.Errorf("%s, seconds by limit = %v", when, seconds)
		}
	}
}

func TestALoadThatTheJournalCanTakeKeepsTheRememberedWay(t *testing.T) {
	r := newTunerRig(16<<10, map[int64]int64{lowLimit: 95 * mbPerSecond, usualLimit: 62 * mbPerSecond})
	r.run(overload, time.Hour)
	r = r.restarted()
	r.run(overload, time.Second) // the backlog of a stall
	if seconds := r.run(30*mbPerSecond, time.Minute); seconds[lowLimit] != 0 || r.winner != lowLimit {
		t.Errorf("seconds by limit = %v, and the winner is %d", seconds, r.winner)
	}
}

func TestALogDirectoryStartsWithTheWayThatItsFileNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, _ := newSlowRig(t, 4*mbPerSecond, 100*time.Microsecond)
		first.saturate(16<<10, 15*time.Second)
		text, err := vfs.ReadFile(first.mem.CrashClone(nil), tuningPath, format.MaxMeta)
		first.must(err)

		time.Sleep(time.Until(time.Now().Add(firstPause).Truncate(firstPause)))
		second, _ := newSlowRig(t, 5*mbPerSecond, 100*time.Microsecond) // well above stallRatio of the first
		second.must(vfs.WriteFileSync(second.mem, tuningPath, text, 0o644))
		second.saturate(16<<10, 3200*time.Millisecond) // a first trial would wait for a multiple of firstPause
		if limit := second.f.disk.meter.limit.Load(); limit != lowLimit {
			t.Errorf("with %s, limit = %d", text, limit)
		}
	})
}

func TestOnlyAValidTuningFileIsUsed(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	for text, want := range map[string]learned{
		`{"version":1,"limit":4096,"usualRate":62000000,"pauseSeconds":80}`: {lowLimit, 62e6, winnerPause},
		`{"version":2,"limit":4096,"usualRate":62000000,"pauseSeconds":80}`: {},
		`{"version":1,"limit":1234,"usualRate":62000000,"pauseSeconds":80}`: {},
		`{"version":1,"limit":4096,"usualRate":62000000,"pauseSeconds":0}`:  {},
		`{"version":1,"lim`: {},
	} {
		r.must(vfs.WriteFileSync(r.mem, tuningPath, []byte(text), 0o644))
		if got := r.f.disk.readTuning(); got != want {
			t.Errorf("%s: got %+v, want %+v", text, got, want)
		}
	}
}
