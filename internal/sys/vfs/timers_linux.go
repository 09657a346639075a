package vfs

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Timers sleeps with a precision of tens of microseconds. The zero value is ready for use.
//
// It waits for a timerfd in Go's poller. A goroutine in nanosleep would keep its processor for up to
// 10 ms, so a few sleeping goroutines would delay all others.
type Timers struct {
	mu   sync.Mutex
	free []timer
}

type timer struct {
	fd   int
	file *os.File // owns fd
}

// Sleep waits for d, which must be positive. If the process is out of file descriptors, it has the
// precision of Go's timers.
func (ts *Timers) Sleep(d time.Duration) {
	t, err := ts.get()
	if err != nil {
		<-time.After(d)
		return
	}
	var expirations [8]byte
	if err = unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err == nil {
		_, err = t.file.Read(expirations[:])
	}
	if err != nil {
		<-time.After(d)
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.free = append(ts.free, t)
}

func (ts *Timers) get() (t timer, err error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if last := len(ts.free) - 1; last >= 0 {
		t = ts.free[last]
		ts.free = ts.free[:last]
	} else if t.fd, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC); err == nil {
		t.file = os.NewFile(uintptr(t.fd), "timerfd")
	}
	return t, err
}

// Close releases the file descriptors. No sleep may be in progress.
func (ts *Timers) Close() {
	for _, t := range ts.free {
		_ = t.file.Close() // nothing was written
	}
	ts.free = nil
}
