package connectcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker"
)

// copyPatience is how long an error may last before the command stops waiting for the target. A first copy can take
// hours, and its connectors go on by themselves after a restart of a node or a database.
const copyPatience = 30 * time.Second

// A targetWait waits until the target has the first copy: first for the source to write it to the topics, and then for
// the sink to commit the offsets that the topics had at that moment.
type targetWait struct {
	*snapshotWait
	goal map[string]int64 // the end offsets of the first copy; nil until the source has written it
	// written counts the records that the sink has committed below the goal, and writtenAt is when it last grew.
	written   int64
	writtenAt time.Time
	stuckRows []progressRow // at the last poll
}

// finishCopy waits for the first copy, and prints the result. A table that needs an operator is an error, but only
// after the other tables have been copied.
func (c *captureCommand) finishCopy(ctx context.Context) error {
	w := &targetWait{snapshotWait: c.newSnapshotWait()}
	if !c.noWait {
		if err := w.run(ctx); err != nil {
			return err
		}
	}
	var copied, stuck []string
	for _, t := range c.tables {
		i := slices.IndexFunc(w.stuckRows, func(row progressRow) bool { return row.Table == t.Name })
		switch {
		case c.sink.unfit[t.Topic]:
			stuck = append(stuck, t.Name+": see the warning above")
		case i >= 0:
			stuck = append(stuck, t.Name+": "+w.stuckRows[i].Detail)
		default:
			copied = append(copied, t.Name)
		}
	}
	state := "%s has the rows of %s, and follows their changes\n"
	if c.noWait {
		state = "%s is getting the rows of %s\n"
	}
	fmt.Fprintf(c.h.Out, state, output.Escape(c.sink.String()), listTables(copied))
	c.printSkipped()
	fmt.Fprintf(c.h.Out, "\nTry:\n  %s connect progress %s\n  %[1]s connect verify %[2]s\n", c.h.Name(), c.name)
	if len(stuck) == 0 {
		return nil
	}
	return fmt.Errorf("%s not copied completely:\n%s",
		human.Count(len(stuck), "table is", "tables are"), rest.EscapeLines(strings.Join(stuck, "\n")))
}

func (w *targetWait) run(ctx context.Context) error {
	defer w.progress.Line.Clear()
	var failures retry.Streak
	for range retry.Every(BackfillPoll).Loop(ctx) {
		done, err := w.poll(ctx)
		switch {
		case ctx.Err() != nil: // the loop ends
		case done:
			return nil
		case err == nil:
			failures.Reset()
		case !failures.Failing():
			failures.Fail(time.Now())
			fmt.Fprintf(w.progress.Line, "ottla: warning: still waiting, although %s\n", rest.EscapeLines(err.Error()))
		case failures.Fail(time.Now()) > copyPatience:
			return err
		}
	}
	return fmt.Errorf("interrupted; the copy continues, see `%s connect progress %s`", w.h.Name(), w.name)
}

func (w *targetWait) poll(ctx context.Context) (done bool, err error) {
	isRead := w.goal != nil || w.view != ""
	if !isRead {
		if isRead, err = w.snapshotWait.poll(ctx); err != nil {
			return false, err
		}
	}
	state := copyState{tables: w.tables, ends: w.goal}
	if w.view == "" {
		state.source = &w.status
	}
	if w.goal == nil {
		if state.ends, err = w.endOffsets(ctx); err != nil {
			return false, err
		}
		w.writtenAt = time.Now()
	}
	if isRead {
		w.goal = state.ends
	}
	sink, err := w.readSink(ctx, w.sink.name, w.sink.config)
	if err != nil {
		return false, err
	}
	state.sinks = []sinkState{sink}
	rows := state.rows()
	w.showCopy(sink.status, rows)
	if w.hasEnded(rows) && isRead {
		err := sink.checkNoRowsWait()
		return err == nil, err
	}
	return false, w.checkSinkRuns(sink.status)
}

// hasEnded reports whether each table is copied or needs an operator. A row that waits for the row that it refers to
// looks stuck too, so a stuck table counts only after the sink has written nothing for a while.
func (w *targetWait) hasEnded(rows []progressRow) bool {
	w.stuckRows = nil
	isBusy := false
	mayRecover := false
	var written int64
	for _, row := range rows {
		written += row.Records - row.Lag
		switch {
		case w.sink.unfit[row.Topic]:
		case !row.isInOrder() && !row.ofConnector:
			w.stuckRows = append(w.stuckRows, row)
			mayRecover = true
		case row.State != stateCurrent && row.State != statePending:
			isBusy = true
		}
	}
	if written != w.written {
		w.written = written
		w.writtenAt = time.Now()
	}
	return !isBusy && (!mayRecover || time.Since(w.writtenAt) > StatusDelay)
}

func (w *targetWait) checkSinkRuns(status worker.Status) error {
	if failure := FailureOf(status); failure != nil {
		return errors.New(
			rest.EscapeLines(failure.Error()) + "\nThe target is incomplete. The connector tries again by " +
				"itself; to change it, repeat this command with --set-target")
	}
	return w.checkNotPaused(status, time.Since(w.started) < StatusDelay)
}

// showCopy shows both connectors in one status line.
func (w *targetWait) showCopy(sink worker.Status, rows []progressRow) {
	sink.Connector.Details.Activity = summarize(rows)
	sink.Connector.Details.Warnings = slices.Concat(sink.Connector.Details.Warnings, w.status.Total().Warnings)
	w.show(sink)
}
