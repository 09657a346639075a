package balance

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/suite"
)

// watched runs a Meter and a Watch on a cluster, minute by minute. Moves take effect at once.
type watched struct {
	*loaded
	meter  Meter
	watch  Watch
	policy LoadPolicy
	minute int
	// longest is the longest time that a plan has taken.
	longest time.Duration
}

func newWatched(c *loaded) *watched {
	policy := LoadPolicy{Enabled: true, LeaderDelay: 10 * time.Minute, ReplicaDelay: time.Hour}
	return &watched{loaded: c, policy: policy}
}

func (w *watched) now() time.Time { return time.Unix(int64(w.minute)*60, 0) }

// step passes a minute in which partition i has the load that of returns. One broker reports all partitions.
func (w *watched) step(of func(i int) Load) []Move {
	w.minute++
	sample := &Sample{Topics: map[string][]Sampled{}}
	all := make([]Sampled, len(w.parts))
	for i := range w.parts {
		l := of(i)
		part := &w.parts[i]
		all[i] = Sampled{int64(part.Partition), int64(l.In), int64(l.Out), l.Size}
		if i == len(all)-1 || w.parts[i+1].Partition == 0 {
			sample.Topics[part.Topic] = all[i-int(part.Partition) : i+1]
		}
	}
	partitions := func(topic string) int { return len(sample.Topics[topic]) }
	w.meter.Add(0, sample, slices.Values([]model.NodeID{0}), partitions)
	w.meter.Fill(w.parts, Recent)
	w.watch.Observe(w.now(), w.loads())
	start := time.Now()
	moves := w.watch.Plan(w.now(), w.policy, &w.meter, w.brokers, w.parts, w.disks)
	w.longest = max(w.longest, time.Since(start))
	if len(moves) > 0 {
		w.parts = Moved(w.parts, moves)
	}
	return moves
}

// run passes minutes in which the partitions that broker 0 has led at first have heat times the traffic of the rest.
func (w *watched) run(minutes int, heat float32) (moves []Move) {
	for range minutes {
		moves = append(moves, w.step(func(i int) Load {
			if i%len(w.brokers) == 0 {
				return Load{In: 1e5 * heat}
			}
			return Load{In: 1e5}
		})...)
	}
	return moves
}

func TestOnlyALastingOverloadCausesMoves(t *testing.T) {
	w := newWatched(newLoaded(6, 1, 120, 120, 2))
	w.run(24*60, 1)
	if moves := append(w.run(4, 8), w.run(30, 1)...); len(moves) > 0 {
		t.Fatalf("a burst of four minutes has caused the moves %v", moves)
	}
	if moves := w.run(90, 4); len(moves) == 0 || copies(moves) > 0 || w.spread(Led) > Tolerance {
		t.Fatalf("a peak of 90 minutes has caused the moves %v, and the loads are %v", moves, w.loads())
	}
	moves := w.run(24*60, 4)
	if left := Overloads(w.loads()); copies(moves) == 0 || len(left) > 0 {
		t.Fatalf("after a day, %d replicas were copied, and the overloads are %v", copies(moves), left)
	}
}

func TestAnOverloadIsReportedIfOnlyTheOperatorCanAllowTheMoves(t *testing.T) {
	for _, test := range []struct {
		enabled bool
		pin     Pin
	}{{false, Unpinned}, {false, Pinned}, {true, Inherited}, {true, Pinned}} {
		w := newWatched(newLoaded(6, 1, 120, 120, 3))
		w.policy.Enabled = test.enabled
		for i := range w.parts {
			w.parts[i].Pin = test.pin
		}
		w.run(9, 8)
		early := w.watch.Finding(w.now(), 0)
		moves := w.run(120, 8)
		f := w.watch.Finding(w.now(), 0)
		if early != nil || len(moves) > 0 || f == nil || f.Pin != test.pin || f.Lasted < 2*time.Hour {
			t.Fatalf("%+v: the findings are %+v and %+v, after the moves %v", test, early, f, moves)
		}
		w.run(RecentMinutes, 1)
		if w.watch.Finding(w.now(), 0) != nil {
			t.Errorf("%+v: the finding has outlasted the overload", test)
		}
	}
}

func TestAnOverloadThatNoMoveHelpsIsNotReported(t *testing.T) {
	w := newWatched(newLoaded(6, 1, 6, 6, 3))
	w.policy.Enabled = false
	for range 120 {
		w.step(func(i int) Load { return []Load{{In: 1e7}, {In: 1e3}}[min(i, 1)] })
	}
	if f := w.watch.Finding(w.now(), 0); f != nil {
		t.Errorf("the finding is %+v", f)
	}
}

func TestAMinuteCountsOnlyIfEveryBrokerHasMeasuredIt(t *testing.T) {
	var m Meter
	add := func(id model.NodeID, in int64, partial bool) bool {
		s := &Sample{Topics: map[string][]Sampled{"t": {{0, in, 0, in}, {7, in, 0, 0}}}, Partial: partial}
		return m.Add(id, s, slices.Values([]model.NodeID{1, 2}), func(string) int { return 1 })
	}
	if add(1, 800, false) || add(1, 900, false) || add(2, 900, true) {
		t.Fatal("a minute counts without the whole sample of broker 2")
	}
	// The leader changes in this minute.
	if add(2, 30, false) || !add(1, 70, false) || !slices.Equal(m.Loads()["t"], []Load{{In: 100, Size: 70}}) {
		t.Fatalf("the loads are %v", m.Loads())
	}
}

func TestMovesStopInAWeekOfPeaksAndNoise(t *testing.T) {
	simulateWeek(t, 10, 1000)
}

func TestMovesStopInAWeekOfALargeCluster(t *testing.T) {
	suite.Slow(t)
	simulateWeek(t, 100, 100_000)
}

// simulateWeek starts with a tenth of the brokers leading partitions that are eight times as busy as the rest. The
// topics' rates span orders of magnitude. Each topic has its peak at another time of day, with seven times the traffic
// of its trough. In each minute, a topic and each of its partitions are off by up to 30% more.
func simulateWeek(t *testing.T, brokers, partitions int) {
	const perTopic = 50
	w := newWatched(newLoaded(brokers, 5, partitions, perTopic, 3))
	random := rand.New(rand.NewPCG(1, 2))
	noise := func() float32 { return 0.7 + 0.6*random.Float32() }
	type topic struct{ rate, peak, readers, now float32 }
	topics := make([]topic, partitions/perTopic)
	for i := range topics {
		rate := 1e4 * math.Exp(1.5*random.NormFloat64())
		topics[i] = topic{rate: float32(rate), peak: random.Float32(), readers: float32(random.IntN(4))}
	}
	rates := make([]float32, partitions)
	for i := range rates {
		rates[i] = topics[i/perTopic].rate * float32(math.Exp(0.5*random.NormFloat64()))
		if i%brokers < brokers/10 {
			rates[i] *= 8
		}
	}
	for day := range 7 {
		var moves []Move
		for minute := range minutesPerDay {
			for i := range topics {
				angle := 2 * math.Pi * (float64(minute)/minutesPerDay - float64(topics[i].peak))
				topics[i].now = float32(1+0.75*math.Cos(angle)) * noise()
			}
			moves = append(moves, w.step(func(i int) Load {
				of := &topics[i/perTopic]
				in := rates[i] * of.now * noise()
				return Load{In: in, Out: in * of.readers, Size: int64(rates[i]) * 86400}
			})...)
		}
		w.meter.Fill(w.parts, Daily)
		overloads := Overloads(w.loads())
		t.Logf("day %d: %d moves, %d copies; the longest plan so far took %v",
			day+1, len(moves), copies(moves), w.longest)
		if len(overloads) > 0 || day == 0 && len(moves) == 0 || day >= 3 && len(moves) > 0 {
			t.Errorf("day %d has %d moves, and its average has the overloads %v", day+1, len(moves), overloads)
		}
	}
}
