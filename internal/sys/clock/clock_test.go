package clock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/clock"
)

const (
	day     = 24 * time.Hour
	month   = 30 * day
	maxWait = day
)

// fixture is a Clock whose wall clock is off by shift. The bubble's time is the true time.
type fixture struct {
	*clock.Clock
	t     *testing.T
	shift time.Duration
	state clock.State
}

func run(t *testing.T, test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t}
		f.Clock = clock.New(f.wall)
		f.pass(0)
		test(f)
	})
}

func (f *fixture) wall() time.Time { return time.Now().Add(f.shift) }

// pass lets time pass and then checks the clock.
func (f *fixture) pass(d time.Duration) {
	time.Sleep(d)
	f.state = f.Check(maxWait)
}

func (f *fixture) jump(shift time.Duration) {
	f.shift = shift
	f.pass(0)
}

// restart replaces the Clock after some downtime, as a new process does.
func (f *fixture) restart(downtime time.Duration) {
	time.Sleep(downtime)
	f.Clock = clock.New(f.wall)
	f.Resume(clock.State{Expected: f.state.Expected, Pending: f.state.Pending, Waited: f.state.Waited})
	f.pass(0)
}

// want checks the errors of a Reading against the true time.
func (f *fixture) want(earliest, latest, steady time.Duration) {
	f.t.Helper()
	r := f.Read()
	got := [...]time.Duration{time.Until(r.Earliest), time.Until(r.Latest), time.Until(r.Steady)}
	if want := [...]time.Duration{earliest, latest, steady}; got != want {
		f.t.Fatalf("earliest, latest and steady are off by %v, want %v", got, want)
	}
}

func (f *fixture) wantJump(want clock.Jump) {
	f.t.Helper()
	if got, ok := f.Jump(); got != want || ok != (want != clock.Jump{}) {
		f.t.Fatalf("jump %+v, %t; want %+v", got, ok, want)
	}
}

func TestAJumpThatIsCorrectedLeavesNoTrace(t *testing.T) {
	for _, shift := range []time.Duration{month, -month} {
		run(t, func(f *fixture) {
			f.shift = shift
			f.want(min(shift, 0), max(shift, 0), 0) // even before the next check
			f.pass(time.Second)
			f.pass(time.Hour)
			f.wantJump(clock.Jump{Lead: shift, Remaining: 23 * time.Hour})
			f.jump(0)
			f.want(0, 0, 0)
			f.wantJump(clock.Jump{})
		})
	}
}

func TestAJumpIsAcceptedAfterTheWait(t *testing.T) {
	for shift, wait := range map[time.Duration]time.Duration{month: day, -month: day, time.Hour: time.Hour} {
		run(t, func(f *fixture) {
			f.jump(shift)
			f.pass(wait - time.Second)
			f.want(min(shift, 0), max(shift, 0), 0)
			f.pass(time.Second)
			f.want(shift, shift, shift)
			f.wantJump(clock.Jump{})
		})
	}
}

func TestASmallJumpOrNoWaitIsAcceptedAtOnce(t *testing.T) {
	run(t, func(f *fixture) {
		f.jump(time.Second)
		f.want(time.Second, time.Second, time.Second)
		f.jump(month)
		f.Check(0)
		f.want(month, month, month)
	})
}

// Even a minute would delete all records of a topic with a short retention.
func TestAUsualStepWaitsWithoutAnAlarm(t *testing.T) {
	run(t, func(f *fixture) {
		f.jump(time.Minute)
		f.want(0, time.Minute, 0)
		f.wantJump(clock.Jump{})
		f.pass(time.Minute)
		f.want(time.Minute, time.Minute, time.Minute)
	})
}

func TestASecondJumpGetsItsOwnWait(t *testing.T) {
	run(t, func(f *fixture) {
		f.jump(time.Hour)
		f.pass(59 * time.Minute)
		f.jump(month)
		f.wantJump(clock.Jump{Lead: month, Remaining: day + time.Minute})
		f.pass(time.Minute)
		f.want(time.Hour, month, time.Hour)
	})
}

func TestDowntimeDelaysExpiryWithoutAnAlarm(t *testing.T) {
	run(t, func(f *fixture) {
		f.restart(time.Minute)
		f.want(0, 0, 0)
		f.restart(8 * time.Hour)
		f.want(-8*time.Hour, 0, 0)
		f.wantJump(clock.Jump{})
		f.jump(time.Hour)
		f.wantJump(clock.Jump{Lead: 9 * time.Hour, Remaining: 9 * time.Hour})
		f.jump(0)
		f.pass(8 * time.Hour)
		f.want(0, 0, 0)
	})
}

// A restart neither ends the wait nor starts it again.
func TestTheWaitContinuesAcrossRestarts(t *testing.T) {
	run(t, func(f *fixture) {
		f.shift = month
		f.restart(0)
		f.pass(20 * time.Hour)
		f.restart(0)
		f.wantJump(clock.Jump{Lead: month, Remaining: 4 * time.Hour, AtStart: true})
		f.pass(4 * time.Hour)
		f.want(month, month, month)
	})
}
