package sql

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// Rounds keep a row from vanishing from a view while it is updated. If the update changes a column by which rows
// are repartitioned, its retraction and its replacement pass through different tasks, and reach the view's last
// step in different commits. That step must know when to stop waiting for a replacement.
//
// So a task that sends a retraction without its replacement opens a round: it writes a notice to all partitions
// before the retraction, and another at the end of its commit. The tasks after it pass the notices on in the same
// way. When the last step has the end from every way, it has all results of that commit; see engine.Unique.

// maxWays limits the number of ways through the tasks of a plan, so that it cannot overflow. Beyond it, notices are
// not passed on.
const maxWays = 1 << 48

var errCorruptNotice = errors.New("corrupt notice in a repartition topic")

// appendNotice appends an entry of a repartition record.
func appendNotice(dst []byte, notice engine.Round) []byte {
	dst = append(dst, roundNotice)
	dst = value.Append(dst, value.String(notice.ID))
	dst = value.Append(dst, value.Int(int64(notice.Ends)))
	return value.Append(dst, value.Int(int64(notice.Ways)))
}

// readNotice reads the entry after its first byte, and passes it to the step at the end of the task.
func (r *exchangeReader) readNotice(data string) (rest string, err error) {
	var id, ends, ways value.Value
	for _, v := range []*value.Value{&id, &ends, &ways} {
		if *v, data, err = value.Decode(data); err != nil {
			return "", err
		}
	}
	if ends.N < 0 || ways.N < 1 {
		return "", errCorruptNotice
	}
	if r.task.noticed == nil {
		return data, nil
	}
	notice := engine.Round{ID: strings.Clone(id.S), Ends: uint64(ends.N), Ways: uint64(ways.N)}
	return data, r.task.noticed(notice)
}

// roundWriter writes the notices of an exchangeWriter.
type roundWriter struct {
	writer  *exchangeWriter
	topic   string
	own     bool           // the task has opened a round in this commit
	opened  uint64         // the number of such rounds
	notices []engine.Round // the rounds that this commit has announced, with the ends to send when it is complete
	index   map[string]int // into notices, by ID
}

// broadcast adds a notice to the pending record of each partition.
func (w *roundWriter) broadcast(notice engine.Round) error {
	for p, pending := range w.writer.pending {
		w.writer.pending[p] = appendNotice(pending, notice)
		if len(w.writer.pending[p]) < w.writer.limit {
			continue
		}
		if err := w.writer.send(p); err != nil {
			return err
		}
	}
	return nil
}

// open opens the task's own round, which ends with the commit.
func (w *roundWriter) open() error {
	if w.own {
		return nil
	}
	w.own = true
	w.opened++
	ctx := w.writer.task.ctx
	id := fmt.Sprintf("%s/%d/%d/%d", w.topic, ctx.Partition(), ctx.Now(), w.opened)
	return w.forward(engine.Round{ID: id, Ends: 1, Ways: 1})
}

// relay passes on a notice that the task has read. So do all other tasks of its stage, which multiplies the ways.
func (w *roundWriter) relay(notice engine.Round) error {
	tasks := uint64(w.writer.task.stage.inputs[0].partitions)
	if notice.Ways > maxWays/tasks {
		return nil
	}
	notice.Ways *= tasks
	return w.forward(notice)
}

// forward opens a round at once, and keeps its ends until the rows of the commit have been written.
func (w *roundWriter) forward(notice engine.Round) error {
	i, announced := w.index[notice.ID]
	if announced {
		w.notices[i].Ends += notice.Ends
		return nil
	}
	w.index[notice.ID] = len(w.notices)
	w.notices = append(w.notices, notice)
	notice.Ends = 0
	return w.broadcast(notice)
}

// end writes the ends of the commit.
func (w *roundWriter) end() error {
	ended := slices.DeleteFunc(w.notices, func(notice engine.Round) bool { return notice.Ends == 0 })
	for _, notice := range ended {
		if err := w.broadcast(notice); err != nil {
			return err
		}
	}
	w.own = false
	w.notices = w.notices[:0]
	clear(w.index)
	return nil
}
