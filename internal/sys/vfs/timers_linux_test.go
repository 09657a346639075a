package vfs

import (
	"regexp"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ottla.dev/ottla/internal/test/wait"
)

// A goroutine in a system call keeps its processor, which delays the other goroutines.
func TestAPreciseSleepWaitsInThePoller(t *testing.T) {
	var ts Timers
	defer ts.Close()
	ts.Sleep(time.Microsecond)
	if len(ts.free) != 1 {
		t.Fatalf("%d timers after one sleep", len(ts.free))
	}
	reused := ts.free[0]
	done := make(chan struct{})
	go func() {
		defer close(done)
		ts.Sleep(time.Hour)
	}()
	waiting := regexp.MustCompile(`\[IO wait.*\n(.+\n)+.*\(\*Timers\)\.Sleep`)
	stacks := make([]byte, 4<<20)
	wait.Until(t, "the sleeping goroutine to wait in the poller", func() bool {
		return waiting.Match(stacks[:runtime.Stack(stacks, true)])
	})
	if err := unix.TimerfdSettime(reused.fd, 0, &unix.ItimerSpec{Value: unix.Timespec{Nsec: 1}}, nil); err != nil {
		t.Fatal(err)
	}
	<-done
}
