package sql

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// Rounds keep a row from briefly vanishing from a materialized view while it is updated. Say a view joins orders with
// customers, and order 1 moves from customer 7 to customer 8. The retraction of the old row and its replacement pass
// through different tasks, and reach the view's last step in different commits. If the retraction comes first, that
// step cannot tell an update from a delete. It must wait, and must know when to stop waiting.
//
// So a task that sends a retraction without its replacement opens a round: it writes a notice to all partitions before
// the retraction, and an end notice at the end of its commit. The tasks after it pass the notices on in the same way.
// Each notice has the number of ways, or paths through the tasks, over which it travels. When the last step has an end
// from every way, it has all results of that commit; see engine.Unique.

// maxWays limits the number of ways through the tasks of a plan, so that it cannot overflow. Beyond it, notices are
// not passed on.
const maxWays = 1 << 48

var errCorruptNotice = errors.New("corrupt notice in a repartition topic")

// appendNotice encodes a notice as an entry of a repartition record, where it takes the place of a row.
func appendNotice(dst []byte, notice engine.Round) []byte {
	dst = append(dst, roundNotice)
	dst = value.Append(dst, value.String(notice.ID))
	dst = value.Append(dst, value.Int(int64(notice.Ends)))
	return value.Append(dst, value.Int(int64(notice.Ways)))
}

// readNotice decodes a notice whose first byte has been read, and passes it to the last step of the task.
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
	// No step of this task waits for rounds or passes them on.
	if r.task.onRoundNotice == nil {
		return data, nil
	}
	notice := engine.Round{ID: strings.Clone(id.S), Ends: uint64(ends.N), Ways: uint64(ways.N)}
	return data, r.task.onRoundNotice(notice)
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

// open starts a round for the task's current commit, unless that commit has a round already.
func (w *roundWriter) open() error {
	if w.own {
		return nil
	}
	w.own = true
	w.opened++
	ctx := w.writer.task.ctx
	// The counter starts again when a task is reopened, so the ID also has the time.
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

// forward announces a round at once. It holds back the round's ends until the commit, so that they follow all rows that
// the task writes for that round.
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

// end writes the ends that forward has held back. The task calls it when it commits.
func (w *roundWriter) end() error {
	// A relayed round has no ends yet if this task has read only its opening notice.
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
