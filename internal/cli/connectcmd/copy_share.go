package connectcmd

import (
	"cmp"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/text/human"
)

// This file decides how much of a copy is written. The offsets of the topics cannot show that: a topic of 900,000 old
// records would make a new table or a repair look half done at its start. So the share is that of the rows which are
// being copied, and is left out if their number is unknown.

// A tableReading is the progress of a source with the rows of a table.
type tableReading struct {
	state       string // as in connectstatus.Table, or "" if the table is not being read again
	isSnapshot  bool   // the source reads tables instead of streaming, and the counts are those of all of them
	done, total int64  // total is an estimate, or 0
}

func (s copyState) readingOf(table string) tableReading {
	if s.source == nil || len(s.source.Tasks) == 0 {
		return tableReading{}
	}
	details := s.source.Tasks[0].Details
	if !follows(*s.source) {
		if details.Unit != "rows" { // MongoDB counts one collection, and MySQL first counts definitions
			return tableReading{isSnapshot: true}
		}
		return tableReading{isSnapshot: true, done: details.Done, total: details.Total}
	}
	for _, t := range details.Tables {
		if t.Table == table {
			return tableReading{state: t.State, done: t.Rows, total: t.Total}
		}
	}
	return tableReading{}
}

// describeShare returns the end of the summary, such as "; about 85% written", or "". Outside a snapshot, it is about
// the table that is being read again, or else about the table with the highest lag.
func describeShare(rows []progressRow) string {
	if len(rows) == 0 {
		return ""
	}
	var lag int64 // of the slowest sink
	lags := map[string]int64{}
	for _, row := range rows {
		lags[row.Sink] += row.Lag
		lag = max(lag, lags[row.Sink])
	}
	rank := func(r progressRow) int {
		return slices.Index([]string{connectstatus.TableWaiting, "", connectstatus.TableReading}, r.reading.state)
	}
	row := slices.MaxFunc(rows, func(a, b progressRow) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Lag, b.Lag))
	})
	subject := ""
	if !row.reading.isSnapshot && slices.ContainsFunc(rows, func(r progressRow) bool { return r.Table != row.Table }) {
		subject = output.Escape(row.Table) + " is "
	}
	if row.reading.isSnapshot {
		row.Lag = lag
	}
	written, total := row.share()
	switch {
	case total > 0:
		const percent = 100
		return fmt.Sprintf("; %sabout %d%% written", subject, percent*written/total)
	case lag > 0:
		return "; a lag of " + human.Count(lag, "record", "records")
	}
	return ""
}

// share returns how many of the rows that are being copied are written. total is 0 if that is unknown, or if nothing is
// left to write.
func (r progressRow) share() (written, total int64) {
	switch reading := r.reading; {
	case reading.isSnapshot, reading.state == connectstatus.TableReading:
		if reading.done >= reading.total { // the estimate was too low
			return 0, 0
		}
		return max(0, reading.done-r.Lag), reading.total
	case reading.state == connectstatus.TableWaiting, r.Lag == 0:
		return 0, 0
	}
	// Each record that the sink lacks may be another row.
	total = min(r.Rows, r.Records)
	if r.Lag > total {
		return 0, 0
	}
	return total - r.Lag, total
}
