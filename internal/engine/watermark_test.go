package engine

import "testing"

func TestClockCountsOnlyConfirmedSilence(t *testing.T) {
	const second = 1000
	c := NewClock(0, 10*second)
	now := int64(0)
	pass := func(seconds int, atEnd bool) int64 {
		for range seconds {
			now += second
			c.Report(0, now, false, atEnd)
		}
		return c.Watermark(now)
	}
	if got := pass(15, true); got != Start {
		t.Errorf("without any record: got %d", got)
	}
	c.Report(0, now, true, true)
	c.Observe(0, 5)
	pass(15, false)
	if got := pass(9, true); got != 5 {
		t.Errorf("soon after an outage: got %d", got)
	}
	if got := pass(1, true); got != now {
		t.Errorf("after the idle time: got %d, want %d", got, now)
	}
}
