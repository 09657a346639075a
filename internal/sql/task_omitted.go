package sql

import (
	"encoding/binary"
	"fmt"
)

// A task leaves out a row that does not fit into a record, because a broker would reject that at every attempt. It counts
// such rows with its offsets, and has a gap until they have been retracted.

// omit counts a change that is too large.
func (t *task) omit(c Change, size int) {
	if c.Retract {
		t.omitted = max(t.omitted-1, 0) // an earlier release did not count
		return
	}
	t.omitted++
	t.ctx.Bad(fmt.Errorf("row too large: %d bytes; the limit is %d, so it was skipped", size, MaxRecordBytes))
}

// loadOmitted reads what saveOmitted has stored, which is 0 at first.
func (t *task) loadOmitted() { t.omitted, _ = binary.Varint(t.ctx.Saved()) }

func (t *task) saveOmitted() error {
	if t.omitted == 0 {
		return t.ctx.Save(nil)
	}
	return t.ctx.Save(binary.AppendVarint(nil, t.omitted))
}

// firstGap returns why the task's results are incomplete, or nil.
func (t *task) firstGap() error {
	if t.omitted > 0 {
		return fmt.Errorf("the result lacks a row or a group that has more than the %d bytes of a record; make it "+
			"smaller, or create the query again without its large values", MaxRecordBytes)
	}
	if gap := t.run.firstGap(); gap != nil || t.hiddenRows == nil {
		return gap
	}
	return t.hiddenRows()
}
