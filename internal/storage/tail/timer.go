package tail

import (
	"sync"
	"time"
)

// The tail of a busy log is written by the next sync of its segment. A quiet log may have no sync for half a minute, in
// which its tail would take memory from the busy logs. A Timer therefore visits the files that have a tail in rounds,
// and writes a tail that it finds for the second time.

const (
	// Round is the duration of a round. A tail is written after at most three rounds.
	Round = 2 * time.Second

	// A round has this many steps at most. Without steps, the tails of a topic's partitions would all be written at the
	// same moment, and the burst would delay the requests.
	steps = 50
)

// A Timer writes the old tails of the files on one disk. It has no goroutine or timer while there are no tails. Its
// exported fields must be set before the first Hold.
type Timer struct {
	Budget *Budget

	// After calls do after a delay, on a goroutine that may wait for the disk.
	After func(delay time.Duration, do func())

	// Failed is called with the error of a write. The Timer then leaves that file alone.
	Failed func(error)

	mu        sync.Mutex
	next      []*File // the files of the next round
	isRunning bool
}

// add lists a file for the next round.
func (t *Timer) add(f *File) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.next = append(t.next, f)
	if !t.isRunning {
		t.isRunning = true
		t.After(0, t.startRound)
	}
}

func (t *Timer) startRound() {
	t.mu.Lock()
	files := t.next
	t.next = nil
	t.isRunning = len(files) > 0
	t.mu.Unlock()
	if len(files) > 0 {
		n := min(len(files), steps)
		t.scheduleSteps(files, n, Round/time.Duration(n))
	}
}

// scheduleSteps visits files in n steps, with a pause before each step, and then starts the next round.
func (t *Timer) scheduleSteps(files []*File, n int, pause time.Duration) {
	if n == 0 {
		t.startRound()
		return
	}
	t.After(pause, func() {
		count := len(files) / n
		for _, f := range files[:count] {
			t.visit(f)
		}
		t.scheduleSteps(files[count:], n-1, pause)
	})
}

// visit writes a file's tail if it is old, and lists the file again if it still has a tail.
func (t *Timer) visit(f *File) {
	f.mu.Lock()
	isOld := f.isOld
	f.mu.Unlock()
	if isOld {
		if err := f.WriteOut(); err != nil {
			t.Failed(err)
			return
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isListed = f.from < f.to
	f.isOld = f.isListed
	if f.isListed {
		t.add(f)
	}
}
