package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

func TestReadsAreVerifiedWithinABudgetAndWhenTheyRepeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c readChecks
		p := &Partition{Topic: new(Topic)}
		verified := 0
		for offset := range model.Offset(1000) {
			if c.selects(p, &Read{Offset: offset}, 1<<20) {
				verified++
			}
		}
		if verified != verifyRate>>20 {
			t.Errorf("%d of 1,000 reads of 1 MiB were verified at once", verified)
		}
		if c.selects(p, &Read{Offset: 999, Again: true}, 1<<20) {
			t.Error("a parked fetch that reads again counts as a stuck consumer")
		}
		if !c.selects(p, &Read{Offset: 999}, 1<<20) {
			t.Error("a repeated offset is not verified")
		}
		time.Sleep(time.Second)
		if !c.selects(p, &Read{Offset: 5000}, 1<<20) {
			t.Error("the budget does not come back")
		}
	})
}

func TestSurplus(t *testing.T) {
	one := [][2]int64{{0, 0}}
	two := [][2]int64{{0, 0}, {1, 50}}
	hole := [][2]model.Offset{{20, 30}}
	for name, c := range map[string]struct {
		chosen, other Integrity
		want          model.Offset
	}{
		"lagging":              {Integrity{End: 90}, Integrity{End: 80}, 0},
		"after a hole":         {Integrity{End: 20}, Integrity{End: 36, Lost: hole}, 6},
		"within a hole":        {Integrity{End: 90, Lost: hole}, Integrity{Start: 21, End: 25}, 4},
		"the same hole":        {Integrity{End: 90, Lost: hole}, Integrity{End: 90, Lost: hole}, 0},
		"not refilled":         {Integrity{End: 20, Lost: hole}, Integrity{End: 30}, 10},
		"overwritten":          {Integrity{End: 60, Epochs: two}, Integrity{End: 200, Epochs: one}, 0},
		"the chosen one forks": {Integrity{End: 200, Epochs: one}, Integrity{End: 60, Epochs: two}, 10},
	} {
		if got := Surplus([]Integrity{c.chosen, c.other}, 0); got[0] != 0 || got[1] != c.want {
			t.Errorf("%s: %v, want [0 %d]", name, got, c.want)
		}
	}
}

func TestMostComplete(t *testing.T) {
	one := [][2]int64{{0, 0}}
	two := [][2]int64{{0, 0}, {1, 50}}
	for name, c := range map[string]struct {
		replicas []Integrity
		want     int
	}{
		"a small hole beats a lag": {
			[]Integrity{{End: 90, Epochs: one}, {End: 100, Epochs: one, Lost: [][2]model.Offset{{5, 6}}}}, 1,
		},
		"a lag beats a large hole": {
			[]Integrity{{End: 100, Epochs: one, Lost: [][2]model.Offset{{0, 100}}}, {End: 90, Epochs: one}}, 1,
		},
		"overwritten records do not count": {[]Integrity{{End: 200, Epochs: one}, {End: 60, Epochs: two}}, 1},
		"offsets to refill are not there": {
			[]Integrity{{End: 10, Epochs: one, Lost: [][2]model.Offset{{10, 100}}}, {End: 9, Epochs: one}}, 0,
		},
	} {
		if got := MostComplete(c.replicas); got != c.want {
			t.Errorf("%s: replica %d, want %d", name, got, c.want)
		}
	}
}
