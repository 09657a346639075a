package sql

import (
	"encoding/binary"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/text/human"
)

// taskGaps are reasons why the results of a task, which runs one partition of a view, are incomplete or wrong. Say a
// view skips a row of 2 MB, which fits into no record, and is reported as failed. After a restart the task does not
// read that row again, so the view would look healthy while it still lacks the row. The task's state stores have no
// trace of these failures, so it saves them with its committed offsets.
type taskGaps struct {
	// omitted is the number of rows that do not fit into a record. A broker would reject them at every attempt.
	omitted int64
	failing failingRows
	// loss describes records that the task has read, and that their topic has lost since. Unlike the counts above, it
	// is never cleared.
	loss string
	// drops describes the late rows and broken records. It is never cleared either; readers know what has been accepted.
	drops Drops
}

// dropsMark separates the last error from the drops in the saved form. The drops cannot be a part of their own at the
// end of that form, because the description of a log truncation has no length.
const dropsMark = "\x00"

// failingRows are the errors that the current rows of a task or a live query have raised.
type failingRows struct {
	errors int64
	last   string // the latest error of an added row, as a task saves it
	cause  error  // the same in full, for a live query
}

// failure returns an error while there are such rows. f may be nil.
func (f *failingRows) failure() error {
	if f == nil || f.errors == 0 {
		return nil
	}
	return f.cause
}

func (f *failingRows) count(errors int64, retract bool, cause error) {
	if retract {
		f.errors = max(f.errors-errors, 0) // stored state may have the row without its count
	} else {
		f.errors += errors
		f.cause = cause
		f.last = savedText(syntax.Printable(cause.Error()))
	}
}

// savedText shortens a text, so that two fit into topology.MaxSaved.
func savedText(text string) string {
	const longest = 280
	return human.Clip(text, longest)
}

// encode returns the saved form, which is never empty. So each task commits at least once, even without input. That
// commit shows the runner, the server that runs the view, that the task has written its initial results, such as a
// count(*) of 0.
func (g *taskGaps) encode(columns []TableColumn) []byte {
	data := binary.AppendVarint(nil, g.omitted)
	if g.failing.errors == 0 && g.loss == "" && len(g.drops) == 0 {
		return data
	}
	last := strings.ReplaceAll(g.failing.last, dropsMark, "")
	if len(g.drops) > 0 {
		last += dropsMark + string(g.drops.encode(columns))
	}
	data = binary.AppendVarint(data, g.failing.errors)
	data = binary.AppendVarint(data, int64(len(last)))
	return append(append(data, last...), g.loss...)
}

// decodeTaskGaps reads the result of encode. Fields that are missing at the end of data are zero.
func decodeTaskGaps(data varints, columns []TableColumn) (g taskGaps) {
	g.omitted = data.next()
	g.failing.errors = data.next()
	last, drops, _ := strings.Cut(data.nextText(), dropsMark)
	g.failing.last = last
	g.drops = decodeDrops(varints(drops), columns)
	g.loss = string(data)
	return g
}

// varints is saved data that starts with zigzag varints.
type varints []byte

// next removes the first number. If there is none, it removes the rest, and returns 0.
func (data *varints) next() int64 {
	v, n := binary.Varint(*data)
	if n <= 0 {
		n = len(*data)
	}
	*data = (*data)[n:]
	return v
}

// nextText removes a length, and as many bytes.
func (data *varints) nextText() string {
	length := data.next()
	length = min(max(length, 0), int64(len(*data)))
	text := string((*data)[:length])
	*data = (*data)[length:]
	return text
}

// skipBroken notes a broken record that no later record can replace. The view goes on without it, and its readers fail
// until a user accepts the loss.
func (t *task) skipBroken(description string) {
	t.drops = t.drops.With(BrokenDrop(t.ctx.Now(), description))
	t.hasSkipped = true
}

// omit counts a row that is too large to be written. The row's retraction is just as large, and undoes the count.
func (t *task) omit(c Change, size int) {
	if c.Retract {
		t.omitted = max(t.omitted-1, 0) // stored state may lack the count of a skipped row
		return
	}
	t.omitted++
	t.ctx.Bad(fmt.Errorf("row too large: %d bytes; the limit is %d, so it was skipped", size, MaxRecordBytes))
}

// Lost implements topology.LossObserver.
func (t *task) Lost(cause string) {
	t.loss = savedText(cause)
	if t.onLoss != nil {
		t.onLoss(t.loss)
	}
}

// FailingRowCause starts the error of a persistent query that has a row with an error.
const FailingRowCause = "a row has an error"

// remedyForRow says how a view with a failing row can recover. Only an input with a key can retract the row.
func (t *task) remedyForRow() string {
	hasKey := func(s *scan) bool { return s.upserts || s.table != nil }
	remedy := "Correct or delete the row, or create the view again"
	switch {
	case !t.plan.hasScan(hasKey):
		remedy = "An input without a key keeps its rows, so create the view again with a query that avoids the error"
	case t.plan.hasScan(func(s *scan) bool { return !hasKey(s) }):
		remedy = "Correct or delete the row if its input has a key, or create the view again"
	}
	// The cause is not saved, so after a restart it may have been a mix, for which the option is no remedy.
	if t.failing.cause == nil || isMix(t.failing.cause) {
		return remedy
	}
	return remedy + "; for NULL instead, create it WITH (" + nullOnErrorOption + " = true)"
}

// firstGap returns why the task's results are incomplete, or nil. Lost input is not included, because Lost reports it
// through its own callback.
func (t *task) firstGap() error {
	if t.omitted > 0 {
		return fmt.Errorf("the result lacks a row or a group that has more than the %d bytes of a record; make it "+
			"smaller, or create the query again without its large values", MaxRecordBytes)
	}
	// A table of change events may lack a value, such as a large value that an update has omitted. That is reported
	// before a row's error, because the NULL in its place may have caused that error.
	if gap := t.run.firstGap(); gap != nil {
		return gap
	}
	if t.failing.errors > 0 {
		return errcode.Errorf(errcode.FailingRow, "%s, most recently: %s. %s",
			FailingRowCause, t.failing.last, t.remedyForRow())
	}
	// The function is set if the task has the step that notices several rows with the same key, of which the view can
	// show only one.
	if t.duplicateKeyError == nil {
		return nil
	}
	return t.duplicateKeyError()
}
