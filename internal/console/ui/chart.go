package ui

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// The size of a chart in SVG units. It is stretched to the size of its box.
const (
	chartWidth  = 600
	chartHeight = 100
)

const (
	seriesColours = 6   // the classes series0 to series5 of console.css
	maxTooltips   = 300 // a chart with more points has none
)

// Point is a value at a time.
type Point struct {
	At    time.Time
	Value float64
}

// Series is a line of a Chart. Its points are in the order of time.
type Series struct {
	Name   string
	Points []Point
}

// Chart is a line chart over time, with up to six colours.
type Chart struct {
	Label  string
	Series []Series
	Format func(float64) string // the default is Short
}

// extent is the range of the axes.
type extent struct {
	from, to  time.Time
	low, high float64
}

// extentOf returns axes that hold all points. The axis of values includes 0, ends at round numbers,
// and is never empty.
func extentOf(series ...Series) (e extent) {
	for _, s := range series {
		for _, p := range s.Points {
			if e.from.IsZero() || p.At.Before(e.from) {
				e.from = p.At
			}
			if e.to.IsZero() || p.At.After(e.to) {
				e.to = p.At
			}
			if finite(p.Value) {
				e.low = min(e.low, p.Value)
				e.high = max(e.high, p.Value)
			}
		}
	}
	e.low = -roundUp(-e.low)
	e.high = roundUp(e.high)
	if e.low == e.high {
		e.high = 1
	}
	return e
}

func finite(v float64) bool { return !math.IsNaN(v) && !math.IsInf(v, 0) }

// roundUp returns a round number of at least v, whose half is also round.
func roundUp(v float64) float64 {
	if v <= 0 {
		return 0
	}
	unit := math.Pow(10, math.Floor(math.Log10(v)))
	for _, step := range []float64{1, 1.5, 2, 3, 4, 6, 8} {
		if v <= step*unit {
			return step * unit
		}
	}
	return 10 * unit
}

func (e extent) x(t time.Time) float64 {
	return chartWidth * float64(t.Sub(e.from)) / float64(max(e.to.Sub(e.from), 1))
}

func (e extent) y(v float64) float64 { return chartHeight * (e.high - v) / (e.high - e.low) }

func (e extent) line(points []Point, colour int) Node {
	var d strings.Builder
	for _, p := range points {
		if finite(p.Value) {
			fmt.Fprintf(&d, "L%.1f %.1f", e.x(p.At), e.y(p.Value))
		}
	}
	if d.Len() == 0 {
		return nil
	}

	// d has only L commands. The area starts and ends on the zero line; the line turns the first L
	// into an M.
	area := fmt.Sprintf("M%.1f %.1f%sV%.1[2]fZ", e.x(points[0].At), e.y(0), d.String())
	return E("g", colourOf(colour), E("path.area", A("d", area)), E("path.line", A("d", "M"+d.String()[1:])))
}

func colourOf(i int) Attr { return A("class", "series"+strconv.Itoa(i%seriesColours)) }

func canvas(selector, label string) *Element {
	return E(
		selector,
		A("viewBox", fmt.Sprintf("0 0 %d %d", chartWidth, chartHeight)),
		A("preserveAspectRatio", "none"),
		A("role", "img"),
		A("aria-label", label),
	)
}

// Node renders the chart.
func (c Chart) Node() Node {
	if c.Format == nil {
		c.Format = Short
	}
	e := extentOf(c.Series...)
	if !e.to.After(e.from) {
		return E(".chart.waiting", E("p.loading", "Collecting data…"))
	}

	plot := canvas("svg", c.Label).Add(E("path.rule", A("d", "M0 0H600M0 50H600M0 100H600")))
	legend := E("ul.legend")
	for i, s := range c.Series {
		if len(s.Points) > 0 {
			plot.Add(e.line(s.Points, i))
			legend.Add(E("li", colourOf(i), s.Name, E("b", c.Format(s.Points[len(s.Points)-1].Value))))
		}
	}

	layout := "15:04:05"
	zone := "clock"
	if e.to.Sub(e.from) > 12*time.Hour {
		layout = "2006-01-02 15:04"
		zone = "day"
	}
	clock := func(t time.Time) Node {
		return E("time", A("datetime", t.UTC().Format(time.RFC3339)), A("data-zone", zone), t.UTC().Format(layout))
	}

	// Adding 0 turns the -0 of extentOf into 0, which is shown without a sign.
	return E(".chart",
		legend,
		E(".y", E("span", c.Format(e.high)), E("span", c.Format((e.high+e.low)/2)), E("span", c.Format(e.low+0))),
		plot.Add(c.tooltips(e)),
		E(".x", clock(e.from), clock(e.from.Add(e.to.Sub(e.from)/2)), clock(e.to)),
	)
}

// tooltips returns a strip with the values at each point of the first series.
func (c Chart) tooltips(e extent) (strips []Node) {
	points := c.Series[0].Points
	if len(points) > maxTooltips {
		return nil
	}
	width := chartWidth / float64(max(len(points)-1, 1))
	for i, p := range points {
		text := p.At.UTC().Format("15:04:05 UTC")
		for _, s := range c.Series {
			if i < len(s.Points) && s.Points[i].At.Equal(p.At) {
				text += "\n" + s.Name + ": " + c.Format(s.Points[i].Value)
			}
		}
		left := max(e.x(p.At)-width/2, 0)
		strips = append(strips, E(
			"rect", A("x", int(left)), A("width", int(min(e.x(p.At)+width/2, chartWidth)-left)),
			A("height", chartHeight), E("title", text),
		))
	}
	return strips
}

// Spark is a small chart without axes, for a table cell.
func Spark(label string, points []Point) Node {
	return If(len(points) > 1, canvas("svg.spark", label).Add(extentOf(Series{Points: points}).line(points, 0)))
}

// Bar is a line of Bars.
type Bar struct {
	Label, Text Node
	Fraction    float64
	Tone        Tone
}

// Bars is a horizontal bar chart.
func Bars(label string, bars ...Bar) Node {
	return E(".bars", Map(bars, func(b Bar) Node {
		return []Node{E("span.name", b.Label), Meter(label, b.Fraction, b.Tone), E("span.number", b.Text)}
	}))
}
