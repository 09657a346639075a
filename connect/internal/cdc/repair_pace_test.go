package cdc

import (
	"testing"
	"time"
)

func TestRecurringFaultIsRepairedEverMoreRarely(t *testing.T) {
	start := time.Unix(1e9, 0)
	var p pace
	passes := 0
	j := &job{firstFault: start}
	for now := start; now.Sub(start) < 24*time.Hour; now = now.Add(time.Second) {
		j.lastFault = now
		if j.due(p, now) {
			passes++
			p = p.after(now, now.Add(time.Second))
			j.firstFault = now
		}
	}
	if passes < 24 || passes > 40 {
		t.Errorf("got %d passes in a day", passes)
	}

	later := p.next.Add(2 * maxPause)
	if p = p.after(later, later.Add(time.Minute)); p.next.Sub(later) != (1+restFactor)*time.Minute {
		t.Errorf("after a quiet time, the next pass may start after %v", p.next.Sub(later))
	}
	j.Wanted.Requested = true
	if !j.due(p, later) {
		t.Error("a request must not wait")
	}
}
