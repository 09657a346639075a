// Package plot renders line charts as SVG, such as latency by percentile and throughput over time.
//
// Charts are stacked vertically in one image, each with its legend at the top and round numbers on
// its axes. The output is deterministic: the same data produces the same bytes.
//
// The package is pure and has no state. internal/cli and the programs in bench use it.
package plot

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"math"
	"slices"
	"strconv"
)

// Chart is a line chart.
type Chart struct {
	Title string
	X, Y  string // axis labels, with units
	// LogY selects a logarithmic y axis.
	LogY bool
	// Ticks are the labelled positions on the x axis. If nil, round numbers are used.
	Ticks []Tick
	Lines []Line
}

// Tick is a labelled position on an axis.
type Tick struct {
	At   float64
	Name string
}

// Line is a series of points in ascending x order. X and Y must have the same length.
type Line struct {
	Name string
	X, Y []float64
}

// Dimensions, in pixels.
const (
	// size of one chart
	width  = 760
	height = 300
	// margins
	left   = 70
	right  = 20
	top    = 52
	bottom = 44
)

// colors is a palette that remains distinguishable with color blindness and in print.
var colors = [...]string{"#0b6e99", "#d1495b", "#2e933c", "#8a6d00", "#6a4c93", "#555555"}

// SVG renders the charts, stacked vertically, as one image.
func SVG(charts ...Chart) []byte {
	return picture(height*len(charts), func(b *bytes.Buffer) {
		for i, c := range charts {
			fmt.Fprintf(b, `<g transform="translate(0 %d)">`+"\n", i*height)
			c.draw(b)
			b.WriteString("</g>\n")
		}
	})
}

// picture returns an SVG document of the given height, with the content that draw writes.
func picture(height int, draw func(*bytes.Buffer)) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b,
		`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">`+"\n",
		width, height, width, height)
	fmt.Fprintf(&b, `<rect width="%d" height="%d" fill="#ffffff"/>`+"\n", width, height)
	draw(&b)
	b.WriteString("</svg>\n")
	return b.Bytes()
}

func (c *Chart) draw(b *bytes.Buffer) {
	x, y := c.axes()
	text(b, left, 18, `font-size="14" font-weight="bold"`, c.Title)
	text(b, (left+width-right)/2, height-8, `text-anchor="middle"`, c.X)
	text(b, 12, top-8, "", c.Y)
	for _, t := range y.ticks {
		at := y.place(t.At)
		fmt.Fprintf(b, `<line x1="%d" y1="%.1f" x2="%d" y2="%.1f" stroke="#dddddd"/>`+"\n", left, at, width-right, at)
		text(b, left-6, at+4, `text-anchor="end"`, t.Name)
	}
	for _, t := range x.ticks {
		at := x.place(t.At)
		fmt.Fprintf(b, `<line x1="%.1f" y1="%d" x2="%.1f" y2="%d" stroke="#dddddd"/>`+"\n", at, top, at, height-bottom)
		text(b, at, height-bottom+16, `text-anchor="middle"`, t.Name)
	}
	for i, l := range c.Lines {
		color := colors[i%len(colors)]
		fmt.Fprintf(b, `<polyline fill="none" stroke="%s" stroke-width="2" points="`, color)
		for j := range l.X {
			fmt.Fprintf(b, "%.1f,%.1f ", x.place(l.X[j]), y.place(l.Y[j]))
		}
		b.WriteString("\"/>\n")
		const each = 150
		at := left + 100 + i*each
		fmt.Fprintf(b, `<line x1="%d" y1="%d" x2="%d" y2="%d" stroke="%s" stroke-width="2"/>`+"\n",
			at, top-12, at+18, top-12, color)
		text(b, float64(at+24), top-8, "", l.Name)
	}
}

func text(b *bytes.Buffer, x, y float64, more, s string) {
	fmt.Fprintf(b, `<text x="%.1f" y="%.1f" %s>`, x, y, more)
	_ = xml.EscapeText(b, []byte(s)) // writing to a bytes.Buffer cannot fail
	b.WriteString("</text>\n")
}

// axis maps data values to pixel coordinates.
type axis struct {
	low, high float64 // value range; logarithms if log is set
	from, to  float64 // pixel range
	log       bool
	ticks     []Tick
}

func (a *axis) place(v float64) float64 {
	if a.log {
		v = math.Log10(max(v, math.Pow(10, a.low)))
	}
	return a.from + (v-a.low)/(a.high-a.low)*(a.to-a.from)
}

func (c *Chart) axes() (x, y axis) {
	var xs, ys []float64
	for _, l := range c.Lines {
		xs = append(xs, l.X...)
		ys = append(ys, l.Y...)
	}
	if len(xs) == 0 {
		xs = []float64{0, 1}
		ys = []float64{0, 1}
	}
	x = axis{low: slices.Min(xs), high: slices.Max(xs), from: left, to: width - right, ticks: c.Ticks}
	if x.high <= x.low {
		x.high = x.low + 1
	}
	if x.ticks == nil {
		x.ticks = round(x.low, x.high)
	}
	y = axis{high: slices.Max(ys), from: height - bottom, to: top, log: c.LogY}
	if !y.log {
		y.high = max(y.high, 1e-9)
		y.ticks = round(0, y.high)
		step := y.ticks[1].At
		y.high = math.Ceil(y.high/step-1e-9) * step
		y.ticks = round(0, y.high)
		return x, y
	}
	least := y.high
	for _, v := range ys {
		if v > 0 {
			least = min(least, v)
		}
	}
	y.low = math.Floor(math.Log10(max(least, 1e-9)))
	y.high = math.Ceil(math.Log10(max(y.high, 1e-8)))
	if y.high <= y.low {
		y.high = y.low + 1
	}
	for e := y.low; e <= y.high; e++ {
		y.ticks = append(y.ticks, tick(math.Pow(10, e)))
	}
	return x, y
}

// round returns four to ten ticks at round numbers between low and high.
func round(low, high float64) (ticks []Tick) {
	step := math.Pow(10, math.Floor(math.Log10(high-low)))
	for _, part := range []float64{1, 0.5, 0.2} {
		if (high-low)/(step*part) >= 4 {
			step *= part
			break
		}
	}
	for i := math.Ceil(low/step - 1e-9); i*step <= high+step*1e-9; i++ {
		ticks = append(ticks, tick(i*step+0)) // adding 0 turns -0 into 0
	}
	return ticks
}

func tick(v float64) Tick { return Tick{v, strconv.FormatFloat(v, 'g', 6, 64)} }
