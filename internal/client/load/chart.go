package load

import (
	"math"

	"ottla.dev/ottla/internal/text/plot"
)

// Named is a result with the name that labels it in a chart.
type Named struct {
	Name string
	*Result
}

// Charts returns two charts that compare results of the same workload: latency by percentile, and
// throughput over time.
func Charts(title string, results ...Named) []plot.Chart {
	latency := plot.Chart{Title: "Latency: " + title, X: "percentile", Y: "ms", LogY: true}
	rate := plot.Chart{Title: "Throughput: " + title, X: "seconds", Y: "MB/s"}
	// The percentile axis is logarithmic: 0 to 90 is as wide as 90 to 99, and so on.
	place := func(percentile float64) float64 { return -math.Log10(1 - percentile/100) }
	for _, t := range []plot.Tick{
		{At: 0, Name: "0"},
		{At: 50, Name: "50"},
		{At: 90, Name: "90"},
		{At: 99, Name: "99"},
		{At: 99.9, Name: "99.9"},
		{At: 99.99, Name: "99.99"},
	} {
		latency.Ticks = append(latency.Ticks, plot.Tick{At: place(t.At), Name: t.Name})
	}
	var percentiles, places []float64
	for x := 0.0; x <= place(99.99)+1e-9; x += 0.05 {
		places = append(places, x)
		percentiles = append(percentiles, 100*(1-math.Pow(10, -x)))
	}
	for _, r := range results {
		if r.Latency.Count > 0 {
			latency.Lines = append(latency.Lines, plot.Line{Name: r.Name, X: places, Y: r.Curve(percentiles)})
		}
		line := plot.Line{Name: r.Name}
		for i, s := range r.Series {
			line.X = append(line.X, float64(i+1))
			line.Y = append(line.Y, float64(s.Bytes)/1e6)
		}
		rate.Lines = append(rate.Lines, line)
	}
	return []plot.Chart{latency, rate}
}
