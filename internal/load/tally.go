package load

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/prometheus/procfs"
)

// tally counts what a load brings. Its times are since the beginning. Requests count for
// the throughput if they are answered between from and to, and for the latency if they
// were due then.
type tally struct {
	load     *Load
	began    time.Time
	from, to time.Duration

	mu      sync.Mutex
	total   got
	answers int64
	owing   int64 // were due and never answered
	latency *hdrhistogram.Histogram
	series  []got // a second each, from the beginning on
}

func newTally(l *Load) *tally {
	return &tally{load: l, from: l.Warm, to: l.Warm + l.Time, latency: newHistogram(), series: make([]got, int((l.Warm+l.Time)/time.Second)+1)}
}

// newHistogram is one of microseconds up to an hour, to three digits.
func newHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, time.Hour.Microseconds(), 3) }

func (t *tally) now() time.Duration { return time.Since(t.began) }

// add counts an answer that came at a time, to what was due at another.
func (t *tally) add(due, at time.Duration, worth got) {
	if worth.records == 0 {
		return // a consumer has waited in vain
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := int(at / time.Second); i < len(t.series) {
		t.series[i].records += worth.records
		t.series[i].bytes += worth.bytes
	}
	if at >= t.from && at < t.to {
		t.answers++
		t.total.records += worth.records
		t.total.bytes += worth.bytes
	}
	if t.load.Kind != Latency {
		t.timeLocked(due, at)
	}
}

// took counts a latency that is not that of an answer.
func (t *tally) took(due, at time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timeLocked(due, at)
}

func (t *tally) timeLocked(due, at time.Duration) {
	if due >= t.from && due < t.to {
		_ = t.latency.RecordValue(min((at - due).Microseconds(), t.latency.HighestTrackableValue()))
	}
}

// owe counts a request that was due and has no answer by now.
func (t *tally) owe(due time.Duration) {
	if due < t.from || due >= t.to {
		return
	}
	t.took(due, t.now())
	t.mu.Lock()
	t.owing++
	t.mu.Unlock()
}

// Usage is what processes took of the machine while a load was measured.
type Usage struct {
	CPU    time.Duration `json:"-"`
	Memory int64         `json:"memory_bytes"` // resident, the most of any second
}

// watch looks at a load from outside until its time is over: first of all this process,
// then the brokers.
func (t *tally) watch(ctx context.Context, w Watch) (usage [2]Usage, err error) {
	var before [2]Usage
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	measuring := false
	for {
		now := t.now()
		if !measuring && now >= t.from {
			measuring = true
			if before, err = w.look(); err != nil {
				return usage, err
			}
		}
		next := t.to
		if !measuring {
			next = t.from
		}
		wait := time.NewTimer(next - now)
		select {
		case <-ctx.Done():
			wait.Stop()
			return usage, nil
		case <-tick.C:
			if w.Progress != nil {
				w.Progress(t.progress())
			}
		case <-wait.C:
		}
		wait.Stop()
		if !measuring {
			continue
		}
		after, err := w.look()
		if err != nil {
			return usage, err
		}
		for i, u := range after {
			usage[i] = Usage{CPU: u.CPU - before[i].CPU, Memory: max(usage[i].Memory, u.Memory)}
		}
		if t.now() >= t.to {
			return usage, nil
		}
	}
}

// look is what this process and the brokers have taken so far. Only those need a host
// that tells.
func (w *Watch) look() (u [2]Usage, err error) {
	u[0], _ = Processes(os.Getpid())
	u[1], err = Processes(w.Processes...)
	return u, err
}

// progress tells of the last whole second.
func (t *tally) progress() Progress {
	now := t.now()
	p := Progress{At: now, Total: t.to, Warming: now < t.from}
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := int(now/time.Second) - 1; i >= 0 && i < len(t.series) {
		p.Records, p.Bytes = t.series[i].records, t.series[i].bytes
	}
	return p
}

// Processes is what processes of this machine have taken so far, together.
func Processes(pids ...int) (sum Usage, err error) {
	for _, pid := range pids {
		p, err := procfs.NewProc(pid)
		if err != nil {
			return sum, fmt.Errorf("process %d: %w", pid, err)
		}
		s, err := p.Stat()
		if err != nil {
			return sum, fmt.Errorf("process %d: %w", pid, err)
		}
		cpu, err := cpuTime(pid)
		if err != nil {
			return sum, fmt.Errorf("CPU time of process %d: %w", pid, err)
		}
		sum.CPU += cpu
		sum.Memory += int64(s.ResidentMemory())
	}
	return sum, nil
}
