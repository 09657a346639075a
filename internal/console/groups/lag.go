package groups

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
)

const (
	// maxSamples is about the number of record batches that a page reads to find the lag in time.
	maxSamples = 200
	// trendWindow is the time over which a trend is fitted: many commit intervals, which make lag a sawtooth.
	trendWindow = time.Minute
	// minGroupSamples is how many partitions of a group are read, however many groups the page has.
	minGroupSamples = 3
	// minCorrelation is the Pearson correlation of lag and time below which the lag counts as steady.
	minCorrelation = 0.8
)

// ages holds the age of the first unconsumed record at committed offsets.
type ages map[admin.Position]time.Duration

func position(c inventory.Commit) admin.Position {
	return admin.Position{Topic: c.Topic, Partition: c.Partition, Offset: c.Offset}
}

// delay is the lag in time of a group.
type delay struct {
	longest time.Duration // among the sampled partitions, so it is a lower bound if sampled < behind
	sampled int           // the partitions whose first unconsumed record was read
	behind  int           // the partitions whose lag is positive or unknown
}

// readDelays returns the delay of each group, given as its commits. Where a group has more lagging
// partitions than its share of maxSamples, those with the most records are read.
func readDelays(ctx context.Context, a *admin.Client, groups map[string][]inventory.Commit) (map[string]delay, ages) {
	var positions []admin.Position
	seen := map[admin.Position]bool{}
	for _, commits := range groups {
		commits = slices.Clone(commits)
		slices.SortStableFunc(commits, func(a, b inventory.Commit) int { return cmp.Compare(b.Lag, a.Lag) })
		for _, c := range commits[:min(len(commits), max(minGroupSamples, maxSamples/len(groups)))] {
			if p := position(c); c.Lag > 0 && !seen[p] {
				seen[p] = true
				positions = append(positions, p)
			}
		}
	}

	found := ages{}
	now := time.Now()
	for p, t := range a.RecordTimes(ctx, positions) {
		found[p] = 0 // a zero time means that only transaction markers follow
		if !t.IsZero() {
			found[p] = max(0, now.Sub(t))
		}
	}

	delays := make(map[string]delay, len(groups))
	for name, commits := range groups {
		var d delay
		for _, c := range commits {
			if c.Lag != 0 {
				d.behind++
			}
			if age, ok := found[position(c)]; ok && c.Lag > 0 {
				d.longest = max(d.longest, age)
				d.sampled++
			}
		}
		delays[name] = d
	}
	return delays, found
}

const unreadable = "The first unconsumed record has not been read; that requires READ on the topic"

// showPartial is show for a lag that may leave out partitions, so that 0 does not mean up to date.
func (d delay) showPartial(lag int64, partial bool) ui.Node {
	if partial && lag == 0 {
		return ui.Missing(partialLag)
	}
	return d.show(lag)
}

const partialLag = "The lag leaves out partitions whose offsets are unknown"

// show formats the delay of a group whose lag in records is known.
func (d delay) show(lag int64) ui.Node {
	switch {
	case lag == 0:
		return "0 s"
	case d.sampled == 0:
		return ui.Missing(unreadable)
	case d.sampled < d.behind:
		return ui.E("span",
			ui.A("title", "From "+ui.Int(d.sampled)+" of "+ui.Int(d.behind)+" partitions with lag"),
			"≥ ",
			age(d.longest),
		)
	}
	return age(d.longest)
}

func age(d time.Duration) string {
	if d < time.Second {
		return "< 1 s"
	}
	return ui.Duration(d.Round(time.Second))
}

// growth returns by how many records per second the lag changes: the slope of a least-squares line
// through the recent points. It is 0 unless the change is larger than the scatter around that line.
func growth(points []ui.Point) (perSecond float64, known bool) {
	if len(points) < 3 {
		return 0, false
	}
	last := points[len(points)-1].At
	for len(points) > 3 && last.Sub(points[0].At) > trendWindow {
		points = points[1:]
	}

	// t is the time and v the lag, both relative to their means; tt, tv and vv are the sums of their
	// products.
	var meanT, meanV, tt, tv, vv float64
	for _, p := range points {
		meanT += p.At.Sub(last).Seconds() / float64(len(points))
		meanV += (p.Value - points[0].Value) / float64(len(points))
	}
	for _, p := range points {
		t := p.At.Sub(last).Seconds() - meanT
		v := p.Value - points[0].Value - meanV
		tt += t * t
		tv += t * v
		vv += v * v
	}
	if tt == 0 || vv == 0 || math.Abs(tv) < minCorrelation*math.Sqrt(tt*vv) {
		return 0, true
	}
	return tv / tt, true
}

// trend describes the direction of the lag.
func trend(points []ui.Point) (ui.Tone, ui.Node) {
	switch rate, known := growth(points); {
	case !known:
		return ui.Neutral, ui.Missing("Collecting data")
	case rate > 0:
		return ui.Warn, "Growing " + ui.Rate(rate)
	case rate < 0:
		return ui.Good, "Shrinking " + ui.Rate(-rate)
	}
	return ui.Neutral, "Steady"
}
