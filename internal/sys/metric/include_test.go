package metric

import (
	"strings"
	"testing"
)

func TestPartAddsItsSeriesAndReplacesThePreviousPart(t *testing.T) {
	r := New()
	r.Gauge("ottla_shared", "Shared.", "of").WithLabelValues("node").Set(1)
	r.NewPart("guest").Gauge("ottla_old", "Old.").WithLabelValues().Set(1)

	part := r.NewPart("guest")
	shared := part.Gauge("ottla_shared", "Shared.", "of")
	shared.WithLabelValues("node").Set(2)
	shared.WithLabelValues("part").Set(3)
	part.Gauge("ottla_own", "Own.").WithLabelValues().Set(4)

	page := scrape(t, r)
	mustShow(t, page, `ottla_shared{of="node"} 1`, `ottla_shared{of="part"} 3`, "ottla_own 4")
	for _, absent := range []string{"ottla_old", `ottla_shared{of="node"} 2`} {
		if strings.Contains(page, absent) {
			t.Errorf("the page has %s:\n%s", absent, page)
		}
	}
}
