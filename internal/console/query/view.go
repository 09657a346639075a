package query

import (
	"math"
	"slices"

	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/data/value"
)

const (
	maxSeries = 6
	maxBars   = 30
	// longCell is the number of bytes above which a value is folded.
	longCell = 40
)

func text(v value.Value) string { return string(value.AppendText(nil, v)) }

func cell(v value.Value) ui.Node {
	switch {
	case v.IsNull():
		return ui.E("i.muted", "NULL")
	case v.Kind == value.Timestamp && v == value.Time(v.N): // the browser has no microseconds
		return ui.Time(v.Time())
	case len(v.S) > longCell && !v.IsNumber():
		return ui.E("details.long", ui.E("summary", text(v)))
	}
	return text(v)
}

// classOf returns the class of a column's values: value.Bigint for numbers, and value.Text if they differ.
func classOf(rows []value.Row, column int) value.Kind {
	class := value.Null
	for _, r := range rows {
		if v := r[column]; class == value.Null {
			class = v.Class()
		} else if !v.IsNull() && v.Class() != class {
			return value.Text
		}
	}
	return class
}

// table shows the rows. Of a live result that only appends, it shows the newest first.
func table(names []string, rows []value.Row, live, retracts bool) ui.Node {
	if live && !retracts {
		rows = slices.Clone(rows)
		slices.Reverse(rows)
	}
	if live {
		rows = rows[:min(len(rows), maxLiveRows)]
	}
	t := ui.Table[value.Row]{Label: "rows", Rows: rows}
	for i, name := range names {
		if name == "" {
			name = `""`
		}
		t.Columns = append(t.Columns, ui.Column[value.Row]{
			Title:  name,
			Number: classOf(rows, i) == value.Bigint,
			Cell:   func(r value.Row) ui.Node { return cell(r[i]) },
		})
	}
	return t
}

// chart shows a result with a time as lines, and any other as bars.
func chart(names []string, rows []value.Row) ui.Node {
	var times, numbers, labels []int
	for i := range names {
		switch class := classOf(rows, i); {
		case class == value.Timestamp:
			times = append(times, i)
		case class == value.Bigint:
			numbers = append(numbers, i)
		case class != value.Null:
			labels = append(labels, i)
		}
	}
	if len(numbers) == 0 {
		return ui.Empty("overview",
			"Nothing to chart",
			ui.E("p",
				"A chart needs a column of numbers. With a timestamp it has lines, and otherwise a bar for each row.",
			),
		)
	}

	// Lines need at least two different times.
	if len(times) > 0 && slices.ContainsFunc(rows, func(r value.Row) bool { return r[times[0]] != rows[0][times[0]] }) {
		return lines(names, rows, times[0], numbers, labels)
	}

	// A grouped query usually has its key first and its aggregate last.
	label := slices.Concat(labels, times, numbers)[0]
	measure := numbers[len(numbers)-1]
	shown := rows[:min(len(rows), maxBars)]
	largest := 0.0
	size := func(r value.Row) float64 {
		if !r[measure].IsNumber() {
			return 0
		}
		return min(math.Abs(r[measure].Float()), math.MaxFloat64) // a numeric can be larger
	}
	for _, r := range shown {
		largest = max(largest, size(r))
	}
	var bars []ui.Bar
	for _, r := range shown {
		bars = append(bars, ui.Bar{Label: cell(r[label]), Text: cell(r[measure]), Fraction: size(r) / largest})
	}
	return ui.Card(
		names[measure]+" by "+names[label],
		ui.If(len(shown) < len(rows), ui.Muted("The first ", maxBars, " rows")),
		ui.Bars(names[measure], bars...),
	)
}

// lines draws a line for each column of numbers or, if there is a column of labels, the last column of
// numbers for each label.
func lines(names []string, rows []value.Row, at int, numbers, labels []int) ui.Node {
	rows = slices.SortedStableFunc(slices.Values(rows), ui.By(func(r value.Row) int64 { return r[at].N }))
	title := "Over " + names[at]
	omitted := false
	if len(labels) > 0 {
		numbers = numbers[len(numbers)-1:]
		title = names[numbers[0]] + " by " + names[labels[0]] + ", over " + names[at]
	}
	var series []ui.Series
	for _, r := range rows {
		for _, column := range numbers {
			name := names[column]
			if len(labels) > 0 {
				name = text(r[labels[0]])
			}
			i := slices.IndexFunc(series, func(s ui.Series) bool { return s.Name == name })
			switch {
			case r[at].IsNull() || r[column].IsNull():
			case i >= 0:
				series[i].Points = append(series[i].Points, ui.Point{At: r[at].Time(), Value: r[column].Float()})
			case len(series) < maxSeries:
				series = append(series, ui.Series{
					Name:   name,
					Points: []ui.Point{{At: r[at].Time(), Value: r[column].Float()}},
				})
			default:
				omitted = true
			}
		}
	}
	slices.SortFunc(series, ui.By(func(s ui.Series) string { return s.Name }))
	return ui.Card(
		title, ui.If(omitted, ui.Muted("The first ", maxSeries, " lines")), ui.Chart{Label: title, Series: series},
	)
}
