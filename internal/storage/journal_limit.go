package storage

import "time"

// The journal writes a batch twice to save a sync. Whether that pays depends on the disk: it does where syncs are
// the limit, and not where bandwidth is. A volume's limits do not show until they are reached, so no measurement at
// a low load can tell. While the current way is saturated, a log directory therefore tries the other for a few
// seconds, and keeps the faster. This file makes that decision; journal_meter.go measures for it.

// The size of the largest write that is journaled is one of these limits.
const (
	// lowLimit is for a disk that lacks bandwidth. A sync rewrites at least a page, so it saves nothing below that.
	lowLimit = 4 << 10

	// usualLimit is about the size at which both ways cost the same on a local SSD.
	usualLimit = 40 << 10

	// highLimit is for a disk that lacks syncs. Cloud volumes count a larger write as several operations.
	highLimit = 256 << 10
)

const (
	// tuningPeriod is the length of one measurement, and ratePeriods the number that a rate is the mean of.
	tuningPeriod = time.Second
	ratePeriods  = 3

	// The journal lacks bandwidth if it is writing for busyShare of the time, in frames of at least largeFrame on
	// average. Smaller frames take the time of a sync, whatever their size.
	busyShare  = 0.6
	largeFrame = 256 << 10

	// The disk lacks syncs if at least busySyncs are running on average.
	busySyncs = 4

	// winningRatio is how much faster than usualLimit another limit must be, so that noise does not decide.
	winningRatio = 1.1

	// The pause after a trial starts at firstPause, and grows by pauseGrowth with each trial that changes nothing.
	firstPause   = 20 * time.Second
	longestPause = 20 * time.Minute
	pauseGrowth  = 4
)

// diskPeriod is what a log directory's disk did in about one tuningPeriod.
type diskPeriod struct {
	end    time.Time
	length time.Duration

	appended, synced int64 // bytes written to segments, and bytes of segments that became durable

	// medium and large are the appended bytes that lowLimit and highLimit would treat differently from usualLimit.
	medium, large int64

	frames, frameBytes  int64
	frameTime, syncTime time.Duration // total durations of the journal's writes, and of sync jobs
}

// rate returns the disk's progress in bytes per second. A byte counts half when it is appended, and half when its
// segment is synced. Otherwise the journal would look fast while it defers a checkpoint, and the direct syncs that
// then do this work would look slow.
func (p diskPeriod) rate() float64 { return float64(p.appended+p.synced) / 2 / p.length.Seconds() }

func (p diskPeriod) lacksBandwidth() bool {
	busy := p.frameTime.Seconds() >= busyShare*p.length.Seconds()
	return busy && p.frameBytes >= largeFrame*p.frames
}

func (p diskPeriod) lacksSyncs() bool { return p.syncTime >= busySyncs*p.length }

// alternative returns the limit that might have been faster in this period, or the given one if there is none.
func (p diskPeriod) alternative(limit int64) int64 {
	switch {
	case limit == lowLimit && p.lacksSyncs(), limit == highLimit && p.lacksBandwidth():
		return usualLimit
	case limit == usualLimit && p.lacksBandwidth() && 2*p.medium > p.appended:
		return lowLimit
	case limit == usualLimit && p.lacksSyncs() && 2*p.large > p.appended:
		return highLimit
	}
	return limit
}

// tuner chooses the size of the largest write that is journaled. It does no I/O and reads no clock.
type tuner struct {
	limit  int64
	recent []diskPeriod // the last ratePeriods periods under limit
	trial  *trial       // nil unless limit is being tried

	usualRate float64 // what usualLimit achieved before the current limit replaced it

	pause     time.Duration // after the latest trial
	nextTrial time.Time
}

// trial is an attempt to beat the rate of another limit.
type trial struct {
	from    int64
	rate    float64
	settled bool // its first period, which mixes both ways, has passed
}

func newTuner() tuner { return tuner{limit: usualLimit} }

// next takes the measurement of a period, and returns the limit for the next.
func (t *tuner) next(p diskPeriod) int64 {
	if t.trial != nil && !t.trial.settled {
		t.trial.settled = true
		return t.limit
	}
	t.recent = append(t.recent, p)
	if len(t.recent) > ratePeriods {
		t.recent = t.recent[1:]
	}

	switch {
	case t.trial != nil:
		t.judge(p.end)
	case len(t.recent) < ratePeriods:
	case t.limit != usualLimit && t.rate() < t.usualRate:
		t.reset(p.end) // the load has fallen to what usualLimit can take
	case !p.end.Before(t.nextTrial):
		t.try()
	}
	return t.limit
}

// rate returns the mean rate of the recent periods.
func (t *tuner) rate() float64 {
	var sum float64
	for _, p := range t.recent {
		sum += p.rate()
	}
	return sum / float64(len(t.recent))
}

// try starts a trial if all recent periods suggest the same other limit.
func (t *tuner) try() {
	other := t.recent[0].alternative(t.limit)
	for _, p := range t.recent {
		if other == t.limit || p.alternative(t.limit) != other {
			return
		}
	}
	t.trial = &trial{from: t.limit, rate: t.rate()}
	t.use(other)
}

// judge ends the trial if its result is known. Producers pay for a slower way, so one period is enough to lose.
func (t *tuner) judge(now time.Time) {
	rate := t.rate()
	goal := t.trial.rate * winningRatio
	if t.limit == usualLimit {
		goal = t.trial.rate
	}
	undecided := len(t.recent) < ratePeriods && rate >= t.trial.rate
	switch {
	case undecided:
		return
	case rate >= goal:
		t.usualRate = t.trial.rate
		t.pause = firstPause
	default:
		t.use(t.trial.from)
		t.pause = min(max(pauseGrowth*t.pause, firstPause), longestPause)
	}
	t.trial = nil
	t.nextTrial = now.Add(t.pause)
}

// reset returns to usualLimit after the load has fallen.
func (t *tuner) reset(now time.Time) {
	if t.limit != usualLimit {
		// A long pause spared producers the trials of usualLimit. It must not delay the way back.
		t.pause = 0
		t.nextTrial = now.Add(firstPause)
	}
	t.trial = nil
	t.use(usualLimit)
}

func (t *tuner) use(limit int64) {
	t.limit = limit
	t.recent = nil
}
