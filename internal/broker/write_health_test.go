package broker

import (
	"testing"
	"time"
)

func TestWritesAreFailingOnlyWithoutProgress(t *testing.T) {
	for name, c := range map[string]struct {
		step func(*writeSample) // what happens between two samples
		want bool
	}{
		"idle": {func(*writeSample) {}, false},
		"always a write in flight": {func(s *writeSample) {
			s.high = s.end
			s.end++
		}, false},
		"a client that sends invalid batches": {func(s *writeSample) {
			s.finished = s.started
			s.started++
		}, false},
		"some writes are rejected": {func(s *writeSample) {
			s.rejected++
			s.succeeded++
		}, false},
		"a follower rejects clients with stale metadata": {func(s *writeSample) {
			s.leads = false
			s.rejected++
		}, false},
		"only acks=1 succeeds": {func(s *writeSample) {
			s.end++
			s.succeeded++
		}, true},
		"an append never completes": {func(s *writeSample) { s.started = 1 }, true},
		"all writes are rejected":   {func(s *writeSample) { s.rejected++ }, true},
		"the leader is blocked":     {func(s *writeSample) { s.blocked = true }, true},
	} {
		s := writeSample{at: time.UnixMilli(1_700_000_000_000), leads: true}
		var h writeHistory
		for elapsed := time.Duration(0); elapsed <= 2*failingAfter; elapsed += sampleEvery {
			c.step(&s)
			s.at = s.at.Add(sampleEvery)
			h = h.add(s)
			if want := c.want && elapsed >= failingAfter; h.failing() != want {
				t.Errorf("%s: failing is %v after %v", name, !want, elapsed)
			}
		}

		s.blocked = false
		s.high = s.end
		s.finished = s.started
		s.succeeded++
		if h.add(s).failing() {
			t.Errorf("%s: still failing after a successful write", name)
		}
	}
}

func TestRareRejectionsAddUpUntilTheWritesStop(t *testing.T) {
	s := writeSample{at: time.UnixMilli(1_700_000_000_000), leads: true}
	var h writeHistory
	for range 2 {
		s.at = s.at.Add(30 * time.Second)
		s.rejected++
		h = h.add(s)
	}
	if !h.failing() {
		t.Error("a partition that rejects a write every 30 seconds is not failing")
	}
	s.at = s.at.Add(forgetAfter + sampleEvery)
	if h.add(s).failing() {
		t.Error("the rejections are never forgotten")
	}
}
