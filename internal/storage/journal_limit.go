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

	// A known winner returns after recallPeriods saturated periods. One alone could be the backlog of a short stall.
	recallPeriods = 2

	// The journal lacks bandwidth if it is writing for busyShare of the time, in frames of at least largeFrame on
	// average. Smaller frames take the time of a sync, whatever their size.
	busyShare  = 0.6
	largeFrame = 256 << 10

	// The disk lacks syncs if at least busySyncs are running on average.
	busySyncs = 4

	// A trial's rate is compared with the rate before it. Another limit must reach winningRatio to replace usualLimit,
	// so that noise does not decide, and usualLimit returns at tieRatio. A trial below losingRatio ends early.
	winningRatio = 1.1
	tieRatio     = 0.95
	losingRatio  = 0.9

	// A saturated disk that delivers less than stallRatio of its known rate counts as stalled.
	stallRatio = 0.75

	// The pause after a trial that changes nothing starts at firstPause, because a hiccup may have decided it, and
	// grows by pauseGrowth each time. A limit that has won is challenged after winnerPause. Each pause is a multiple
	// of the shorter ones; see tuner.due.
	firstPause   = 5 * time.Second
	pauseGrowth  = 4
	winnerPause  = 16 * firstPause
	longestPause = 16 * winnerPause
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

// rate returns the disk's progress in bytes per second. The journal defers half of its work to a checkpoint. If it
// lacks bandwidth, that would make it look fast, and the direct syncs that later do the work slow. A byte then
// counts half when it is appended, and half when its segment is synced.
func (p diskPeriod) rate() float64 {
	bytes := p.appended
	if p.lacksBandwidth() || p.synced > p.appended {
		bytes = (p.appended + p.synced) / 2
	}
	return float64(bytes) / p.length.Seconds()
}

func (p diskPeriod) lacksBandwidth() bool {
	busy := p.frameTime.Seconds() >= busyShare*p.length.Seconds()
	return busy && p.frameBytes >= largeFrame*p.frames
}

func (p diskPeriod) lacksSyncs() bool { return p.syncTime >= busySyncs*p.length }

// alternative returns the limit that might have been better in this period, or the given one if there is none.
func (p diskPeriod) alternative(limit int64) int64 {
	switch {
	case limit != usualLimit: // even if the disk keeps up, because a passing backlog may have let that limit win
		return usualLimit
	case p.lacksBandwidth() && 2*p.medium > p.appended:
		return lowLimit
	case p.lacksSyncs() && 2*p.large > p.appended:
		return highLimit
	}
	return limit
}

// tuner chooses the size of the largest write that is journaled. It does no I/O and reads no clock.
type tuner struct {
	limit  int64
	recent []diskPeriod // the last ratePeriods periods under limit
	trial  *trial       // nil unless limit is being tried

	learned
	nextTrial time.Time
}

// learned is the result of a tuner's trials. It outlasts a fall of the load, and a restart (journal_tuning.go).
type learned struct {
	winner    int64         // the limit that won the latest trial, or 0 before the first
	usualRate float64       // what usualLimit achieved before another limit replaced it
	pause     time.Duration // after the latest trial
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
		t.evaluateTrial(p.end)
	case t.shouldRetryWinner():
		t.trial = &trial{from: usualLimit, rate: max(t.usualRate, p.rate())}
		t.use(t.winner)
	case len(t.recent) < ratePeriods:
	case t.limit != usualLimit && t.rate() < t.usualRate:
		t.reset(p.end) // the load has fallen to what usualLimit can take
	case t.due(p.end):
		t.try()
	}
	return t.limit
}

// shouldRetryWinner reports whether the latest periods look like the saturation that the winner has relieved before, as when a
// nightly import starts again. The winner then returns without waiting for nextTrial. It does so on trial, because the
// volume may have been upgraded. A disk that is busy far below usualRate has stalled, which no limit would help.
func (t *tuner) shouldRetryWinner() bool {
	if t.limit != usualLimit || t.winner == usualLimit || len(t.recent) < recallPeriods {
		return false
	}
	var sum float64
	for _, p := range t.recent[len(t.recent)-recallPeriods:] {
		if p.alternative(usualLimit) != t.winner {
			return false
		}
		sum += p.rate()
	}
	return sum/recallPeriods >= stallRatio*t.usualRate
}

// due reports whether a trial may start now. With replication, the slowest node sets the rate, so a trial gains
// nothing unless the other nodes run theirs too. Trials therefore start at multiples of their pause on the wall
// clock, which brings nodes into step without a message.
func (t *tuner) due(now time.Time) bool {
	now = now.Round(tuningPeriod)
	return !now.Before(t.nextTrial) && now.Truncate(firstPause).Equal(now)
}

// delayTrial delays the next trial until the next multiple of a pause.
func (t *tuner) delayTrial(now time.Time, pause time.Duration) {
	t.pause = pause
	t.nextTrial = now.Add(pause).Truncate(pause)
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

// evaluateTrial ends the trial if its result is known. Producers pay for a slower way, so one period is enough to lose.
func (t *tuner) evaluateTrial(now time.Time) {
	rate := t.rate()
	goal := t.trial.rate * winningRatio
	if t.limit == usualLimit {
		goal = t.trial.rate * tieRatio
	}
	undecided := len(t.recent) < ratePeriods && rate >= losingRatio*t.trial.rate
	switch {
	case undecided:
		return
	case rate < goal:
		t.use(t.trial.from)
	case t.limit != usualLimit:
		t.usualRate = t.trial.rate
	}
	t.delayTrial(now, t.pauseAfterTrial())
	t.winner = t.limit
	t.trial = nil
}

// pauseAfterTrial returns the pause after the trial that has just left t.limit in use.
func (t *tuner) pauseAfterTrial() time.Duration {
	switch {
	case t.limit == t.winner: // the same result again
		return min(pauseGrowth*t.pause, longestPause)
	case t.limit != t.trial.from:
		return winnerPause
	}
	return firstPause
}

// reset returns to usualLimit after the load has fallen.
func (t *tuner) reset(now time.Time) {
	if t.limit != usualLimit {
		// A long pause spared producers the trials of usualLimit. It must not delay the way back.
		t.nextTrial = now
	}
	t.trial = nil
	t.use(usualLimit)
}

// restore continues with what an earlier process has learned.
func (t *tuner) restore(now time.Time, l learned) {
	t.learned = l
	if l.winner == usualLimit {
		t.delayTrial(now, l.pause)
	}
}

func (t *tuner) use(limit int64) {
	t.limit = limit
	t.recent = nil
}
