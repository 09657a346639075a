package replication

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestQuotaIsExceededUntilTheRateDrops(t *testing.T) {
	at := func(s float64) time.Time { return time.Unix(1000, 0).Add(time.Duration(s * float64(time.Second))) }
	q := NewQuota(11, time.Second)
	q.Record(10<<20, at(0))
	if q.Exceeded(at(0)) {
		t.Fatal("a quota without a bound is exceeded")
	}
	q.Set(1 << 20)
	for _, c := range []struct {
		at   float64
		want bool
	}{{0, true}, {1, true}, {9.9, true}, {10, false}} {
		if got := q.Exceeded(at(c.at)); got != c.want {
			t.Errorf("10 MiB at 1 MiB/s: exceeded after %v s: %v", c.at, got)
		}
	}
	q.Record(1<<20, at(10))
	if !q.Exceeded(at(10)) { // 11 MiB in 10 s
		t.Error("not exceeded by what came on top")
	}
	if q.Exceeded(at(11)) { // the first window has expired
		t.Error("exceeded by what is 11 windows old")
	}
	q.Set(0)
	if !q.Exceeded(at(11)) || q.Exceeded(at(30)) {
		t.Error("a bound of 0 forbids what is more than nothing, and nothing is not")
	}
}

// A sender that sends only while the quota is not exceeded stays within the limit over any long
// period, plus one response.
func TestQuotaBoundsTheRate(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		bound := rapid.Int64Range(1, 1<<30).Draw(t, "bound")
		largest := rapid.Int64Range(1, 10*bound).Draw(t, "largest response")
		q := NewQuota(11, time.Second)
		q.Set(bound)
		now := time.Unix(1000, 0)
		sent := int64(0)
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.IntRange(0, 2000).Draw(t, "ms")) * time.Millisecond)
			if q.Exceeded(now) {
				continue
			}
			n := rapid.Int64Range(1, largest).Draw(t, "bytes")
			q.Record(n, now)
			sent += n
			if len(q.windows) > 12 {
				t.Fatalf("%d windows are kept", len(q.windows))
			}
			// Check the bytes in the retained windows.
			if limit := float64(bound)*11 + float64(largest); q.total > limit {
				t.Fatalf("%v bytes in 11 s, limit %v", q.total, limit)
			}
		}
	})
}
