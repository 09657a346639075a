package integrity

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

func TestSurplus(t *testing.T) {
	one := [][2]int64{{0, 0}}
	two := [][2]int64{{0, 0}, {1, 50}}
	hole := [][2]model.Offset{{20, 30}}
	for name, c := range map[string]struct {
		chosen, other Report
		want          model.Offset
	}{
		"lagging":              {Report{End: 90}, Report{End: 80}, 0},
		"after a hole":         {Report{End: 20}, Report{End: 36, Lost: hole}, 6},
		"within a hole":        {Report{End: 90, Lost: hole}, Report{Start: 21, End: 25}, 4},
		"the same hole":        {Report{End: 90, Lost: hole}, Report{End: 90, Lost: hole}, 0},
		"not refilled":         {Report{End: 20, Lost: hole}, Report{End: 30}, 10},
		"overwritten":          {Report{End: 60, Epochs: two}, Report{End: 200, Epochs: one}, 0},
		"the chosen one forks": {Report{End: 200, Epochs: one}, Report{End: 60, Epochs: two}, 10},
	} {
		if got := Surplus([]Report{c.chosen, c.other}, 0); got[0] != 0 || got[1] != c.want {
			t.Errorf("%s: %v, want [0 %d]", name, got, c.want)
		}
	}
}

func TestMostComplete(t *testing.T) {
	one := [][2]int64{{0, 0}}
	two := [][2]int64{{0, 0}, {1, 50}}
	for name, c := range map[string]struct {
		replicas []Report
		want     int
	}{
		"a small hole beats a lag": {
			[]Report{{End: 90, Epochs: one}, {End: 100, Epochs: one, Lost: [][2]model.Offset{{5, 6}}}}, 1,
		},
		"a lag beats a large hole": {
			[]Report{{End: 100, Epochs: one, Lost: [][2]model.Offset{{0, 100}}}, {End: 90, Epochs: one}}, 1,
		},
		"overwritten records do not count": {[]Report{{End: 200, Epochs: one}, {End: 60, Epochs: two}}, 1},
		"offsets to refill are not there": {
			[]Report{{End: 10, Epochs: one, Lost: [][2]model.Offset{{10, 100}}}, {End: 9, Epochs: one}}, 0,
		},
	} {
		if got := MostComplete(c.replicas); got != c.want {
			t.Errorf("%s: replica %d, want %d", name, got, c.want)
		}
	}
}
