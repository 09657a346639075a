package plot_test

import (
	"encoding/xml"
	"errors"
	"io"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/text/plot"
)

// texts parses an SVG image as XML and returns its text nodes.
func texts(t interface{ Fatalf(string, ...any) }, svg []byte) (all []string) {
	d := xml.NewDecoder(strings.NewReader(string(svg)))
	for {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			t.Fatalf("not well-formed: %v\n%s", err, svg)
		}
		if s, ok := token.(xml.CharData); ok && strings.TrimSpace(string(s)) != "" {
			all = append(all, string(s))
		}
	}
}

func TestChartLabels(t *testing.T) {
	got := strings.Join(texts(t, plot.SVG(
		plot.Chart{
			Title: "a < b & c",
			X:     "seconds",
			Y:     "MB/s",
			Lines: []plot.Line{
				{"one", []float64{0, 1, 2}, []float64{0, 30, 17}}, {"two", []float64{0, 2}, []float64{5, 5}},
			},
		},
		plot.Chart{
			Title: "latency",
			Y:     "ms",
			LogY:  true,
			Ticks: []plot.Tick{{1, "p90"}},
			Lines: []plot.Line{{"one", []float64{0, 1}, []float64{0.3, 45}}},
		},
	)), "|")
	want := "a < b & c|seconds|MB/s|0|5|10|15|20|25|30|0|0.5|1|1.5|2|one|two|latency|ms|0.1|1|10|100|p90|one"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

var points = regexp.MustCompile(`(-?[0-9.]+|NaN|[+-]Inf),(-?[0-9.]+|NaN|[+-]Inf) `)

// For any data, all points lie inside the image.
func TestPointsStayInsideImage(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		ys := rapid.SliceOfN(rapid.Float64Range(0, 1e12), 0, 9).Draw(t, "y")
		xs := make([]float64, len(ys))
		for i := range xs {
			xs[i] = float64(i)
		}
		svg := plot.SVG(plot.Chart{LogY: rapid.Bool().Draw(t, "log"), Lines: []plot.Line{{"", xs, ys}}})
		texts(t, svg)
		found := points.FindAllStringSubmatch(string(svg), -1)
		if len(found) != len(ys) {
			t.Fatalf("%d points of %d", len(found), len(ys))
		}
		for _, p := range found {
			x, _ := strconv.ParseFloat(p[1], 64)
			y, _ := strconv.ParseFloat(p[2], 64)
			if !(x >= 0 && x <= 760 && y >= 0 && y <= 300) {
				t.Fatalf("a point at %s", p[0])
			}
		}
	})
}

func TestRangesHaveTicksOnlyWithinTheirAxis(t *testing.T) {
	got := string(plot.Ranges("title", plot.Range{Name: "ratio", Low: 1.5, Mid: 2, High: 9}))
	if strings.Contains(got, ">0.1<") || !strings.Contains(got, ">0.5<") || !strings.Contains(got, ">5<") {
		t.Errorf("got the ticks of\n%s", got)
	}
}
