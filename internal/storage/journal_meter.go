package storage

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// meter measures a log directory's disk for the tuner (journal_limit.go), and publishes the limit that it chooses.
// It has a timer only while there are writes whose way the limit decides.
// A nil meter ignores syncs, and saves no bandwidth.
type meter struct {
	disk  *Syncer
	limit atomic.Int64 // size of the largest write that is journaled
	gauge prometheus.Gauge

	// These are the sums of the current diskPeriod.
	appended, synced, medium, large atomic.Int64
	frames, frameBytes              atomic.Int64
	frameTime, syncTime             atomic.Int64

	// running means that a call of endPeriod is scheduled, which owns the fields below.
	running  atomic.Bool
	began    time.Time
	tuner    tuner
	restored bool // .ottla_tuning has been read
}

func newMeter(disk *Syncer, gauge prometheus.Gauge) *meter {
	m := &meter{disk: disk, gauge: gauge, tuner: newTuner()}
	m.setLimit(usualLimit)
	return m
}

func (m *meter) setLimit(limit int64) {
	m.limit.Store(limit)
	m.gauge.Set(float64(limit))
}

// savesBandwidth reports whether writes of this size bypass the journal because the disk lacks bandwidth.
func (m *meter) savesBandwidth(size int64) bool {
	return m != nil && size <= usualLimit && size > m.limit.Load()
}

// noteAppend counts a write to a segment. size is what is compared with the limit, or 0 if no limit would journal it.
func (m *meter) noteAppend(bytes, size int64) {
	m.appended.Add(bytes)
	switch {
	case size <= lowLimit || size > highLimit:
		return
	case size <= usualLimit:
		m.medium.Add(bytes)
	default:
		m.large.Add(bytes)
	}
	if m.running.CompareAndSwap(false, true) {
		m.takePeriod() // the sums cover an unknown time
		m.scheduleEnd()
	}
}

// scheduleEnd schedules the end of the period. Periods end at whole seconds, on all nodes at once; see tuner.due.
func (m *meter) scheduleEnd() {
	end := time.Now().Add(tuningPeriod).Round(tuningPeriod)
	m.disk.scheduler.afterAsync(time.Until(end), m.endPeriod)
}

// noteFrame counts a write and sync of the journal.
func (m *meter) noteFrame(bytes int64, took time.Duration) {
	m.frames.Add(1)
	m.frameBytes.Add(bytes)
	m.frameTime.Add(int64(took))
}

// noteSync counts a sync job.
func (m *meter) noteSync(took time.Duration) {
	if m != nil {
		m.syncTime.Add(int64(took))
	}
}

// noteSynced counts bytes of a segment that have become durable.
func (m *meter) noteSynced(bytes int64) {
	if m != nil {
		m.synced.Add(bytes)
	}
}

// takePeriod returns the current period, and begins the next.
func (m *meter) takePeriod() diskPeriod {
	now := time.Now()
	p := diskPeriod{
		end:        now,
		length:     now.Sub(m.began),
		appended:   m.appended.Swap(0),
		synced:     m.synced.Swap(0),
		medium:     m.medium.Swap(0),
		large:      m.large.Swap(0),
		frames:     m.frames.Swap(0),
		frameBytes: m.frameBytes.Swap(0),
		frameTime:  time.Duration(m.frameTime.Swap(0)),
		syncTime:   time.Duration(m.syncTime.Swap(0)),
	}
	m.began = now
	return p
}

func (m *meter) endPeriod() {
	p := m.takePeriod()
	// Producers may all be waiting while the first direct syncs write back what the journal had deferred.
	if idle := p.medium+p.large == 0 && !p.lacksSyncs(); idle {
		m.tuner.reset(p.end)
		m.setLimit(usualLimit)
		m.running.Store(false)
		return
	}
	if !m.restored {
		m.restored = true
		m.tuner.restore(p.end, m.disk.readTuning())
	}
	before := m.tuner.learned
	m.setLimit(m.tuner.next(p))
	if m.tuner.learned != before {
		m.disk.writeTuning(m.tuner.learned)
	}
	m.scheduleEnd()
}
