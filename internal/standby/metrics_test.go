package standby_test

import (
	"fmt"
	"maps"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
)

func metricsOf(n *memcluster.Node) map[string]float64 {
	families, err := n.Metrics().Gather()
	must(n.Cluster.T, err)
	values := map[string]float64{}
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "ottla_standby") {
			values[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return values
}

func TestMetricsAreThoseOfTheManual(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		p.Cut(true)
		pass(time.Minute)
		served := metricsOf(p.B.Node(1))
		equal(t, "the lag is unknown", math.IsNaN(served["ottla_standby_lag"]), true)
		equal(t, "the checkpoint is old", served["ottla_standby_checkpoint_age_seconds"] >= 60, true)

		var documented []string
		for _, page := range []string{"metrics.md", "monitoring/alerts.yml"} {
			text, err := os.ReadFile("../../docs/users/" + page)
			must(t, err)
			documented = append(documented,
				regexp.MustCompile(`\bottla_standby_\w+`).FindAllString(string(text), -1)...)
		}
		slices.Sort(documented)
		equal(t, "metrics", fmt.Sprint(slices.Sorted(maps.Keys(served))), fmt.Sprint(slices.Compact(documented)))
	})
}
