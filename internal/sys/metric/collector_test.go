package metric

import (
	"strconv"
	"strings"
	"testing"
)

func TestCollectorsEmitAtScrapeTime(t *testing.T) {
	r := New()
	values := map[string]float64{"a": 1, "\xff": 2}
	for _, part := range []string{"x", "y"} {
		collector := r.NewCollector("part", part)
		size := collector.Gauge("ottla_size_bytes", "Size.", "topic")
		total := collector.Counter("ottla_seen_total", "Seen.")
		collector.Register(func(s Scrape) {
			for name, v := range values {
				size(s, v, name)
			}
			total(s, 7)
		})
	}
	mustShow(t, scrape(t, r),
		`ottla_size_bytes{part="x",topic="a"} 1`, `ottla_size_bytes{part="y",topic="a"} 1`,
		"ottla_size_bytes{part=\"x\",topic=\"\uFFFD\"} 2", `ottla_seen_total{part="y"} 7`)
	clear(values)
	if page := scrape(t, r); strings.Contains(page, "ottla_size_bytes{") {
		t.Errorf("what is gone is still told: %s", page)
	}
}

func TestTheLargestHaveSeriesAndTheRestIsSummed(t *testing.T) {
	r := New()
	r.SetBound(2)
	collector := r.NewCollector()
	lag := collector.Gauge("ottla_lag", "Lag.", "group")
	n := 0
	collector.Register(func(s Scrape) {
		l := r.Largest()
		for i := range n {
			l.Add(float64(i), strconv.Itoa(i))
		}
		l.Emit(s, lag)
	})
	for _, c := range []struct {
		n    int
		want []string
	}{
		{0, nil},
		{2, []string{`{group="0"} 0`, `{group="1"} 1`}},
		{3, []string{`{group="1"} 1`, `{group="2"} 2`, `{group="(other)"} 0`}},
		{100, []string{`{group="98"} 98`, `{group="99"} 99`, `{group="(other)"} 4753`}},
	} {
		n = c.n
		page := scrape(t, r)
		if got := strings.Count(page, "\nottla_lag{"); got != len(c.want) {
			t.Errorf("%d values have %d series, want %d", n, got, len(c.want))
		}
		for _, w := range c.want {
			mustShow(t, page, "ottla_lag"+w)
		}
	}
}

// A real group may be named "(other)", which is also the label value for aggregated series.
func TestAGroupNamedOtherIsAggregated(t *testing.T) {
	r := New()
	collector := r.NewCollector()
	lag := collector.Gauge("ottla_lag", "Lag.", "group", "topic")
	collector.Register(func(s Scrape) {
		l := r.Largest()
		l.Add(2, Other, "a")
		l.Add(3, Other, "b")
		l.Add(1, "g", "a")
		l.Emit(s, lag)
	})
	mustShow(t, scrape(t, r), `ottla_lag{group="(other)",topic="(other)"} 5`, `ottla_lag{group="g",topic="a"} 1`)
}
