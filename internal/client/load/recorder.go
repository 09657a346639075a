package load

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/prometheus/procfs"

	"ottla.dev/ottla/internal/sys/vfs"
)

// recorder collects the measurements of a run. Times are relative to the start of the run. A
// request counts toward throughput if it completes between from and to, and toward latency if it
// was scheduled in that interval.
type recorder struct {
	load     *Load
	started  time.Time
	from, to time.Duration
	timers   vfs.Timers

	mu         sync.Mutex
	total      counts
	responses  int64
	unanswered int64 // requests that were scheduled but got no response
	latency    *hdrhistogram.Histogram
	series     []counts // one entry per second since the start
}

func newRecorder(l *Load) *recorder {
	return &recorder{
		load:    l,
		from:    l.Warm,
		to:      l.Warm + l.Time,
		latency: newHistogram(),
		series:  make([]counts, int((l.Warm+l.Time)/time.Second)+1),
	}
}

// newHistogram returns a histogram of microseconds, up to one hour, with three significant digits.
func newHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, time.Hour.Microseconds(), 3) }

func (t *recorder) now() time.Duration { return time.Since(t.started) }

// add records a response that arrived at time at, for a request scheduled at time due.
func (t *recorder) add(due, at time.Duration, transferred counts) {
	if transferred.records == 0 {
		return // an empty fetch response
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := int(at / time.Second); i < len(t.series) {
		t.series[i].records += transferred.records
		t.series[i].bytes += transferred.bytes
	}
	if at >= t.from && at < t.to {
		t.responses++
		t.total.records += transferred.records
		t.total.bytes += transferred.bytes
	}
	if t.load.Kind != Latency {
		t.timeLocked(due, at)
	}
}

// recordLatency records a latency without counting a response.
func (t *recorder) recordLatency(due, at time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timeLocked(due, at)
}

func (t *recorder) timeLocked(due, at time.Duration) {
	if due >= t.from && due < t.to {
		_ = t.latency.RecordValue(min((at - due).Microseconds(), t.latency.HighestTrackableValue()))
	}
}

// recordUnanswered records a scheduled request that has no response, with the time since it was due
// as its latency.
func (t *recorder) recordUnanswered(due time.Duration) {
	if due < t.from || due >= t.to {
		return
	}
	t.recordLatency(due, t.now())
	t.mu.Lock()
	t.unanswered++
	t.mu.Unlock()
}

// Usage is the CPU time and memory of a set of processes.
type Usage struct {
	CPU    time.Duration `json:"-"`
	Memory int64         `json:"memory_bytes"` // resident memory; for a run, the peak of one sample per second
}

// watch reports progress and samples resource usage until the run ends. It returns the usage of
// this process and that of the brokers, in that order.
func (t *recorder) watch(ctx context.Context, w Watch) (usage [2]Usage, err error) {
	var before [2]Usage
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	measuring := false
	for {
		now := t.now()
		if !measuring && now >= t.from {
			measuring = true
			if before, err = w.sample(); err != nil {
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
		after, err := w.sample()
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

// sample returns the current usage of this process and of the brokers. Only a failure to measure
// the brokers is an error.
func (w *Watch) sample() (u [2]Usage, err error) {
	u[0], _ = Processes(os.Getpid())
	u[1], err = Processes(w.Processes...)
	return u, err
}

// progress returns the progress as of the last complete second.
func (t *recorder) progress() Progress {
	now := t.now()
	p := Progress{At: now, Total: t.to, Warming: now < t.from}
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := int(now/time.Second) - 1; i >= 0 && i < len(t.series) {
		p.Records = t.series[i].records
		p.Bytes = t.series[i].bytes
	}
	return p
}

// Processes returns the total CPU time and resident memory of the given local processes.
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
