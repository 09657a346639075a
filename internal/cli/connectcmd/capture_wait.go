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
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker"
)

// missingRowsAfter is how long a connector may only stream while a table's rows are not in its topic.
const missingRowsAfter = 40 * time.Second

// A snapshotWait waits until a connector has copied the rows of its tables.
type snapshotWait struct {
	*captureCommand
	progress  *StatusPrinter
	started   time.Time
	streaming time.Time     // since when the connector has read no table; zero while it does
	stuck     []string      // the tables that need an operator
	copied    bool          // at the last poll
	status    worker.Status // at the last poll
}

func (c *captureCommand) newSnapshotWait() *snapshotWait {
	printer := &StatusPrinter{Line: output.NewProgress(c.h.Err), Now: time.Now}
	return &snapshotWait{captureCommand: c, progress: printer, started: time.Now()}
}

func (c *captureCommand) awaitSnapshot(ctx context.Context) error {
	w := c.newSnapshotWait()
	defer w.progress.Line.Clear()
	for range retry.Every(BackfillPoll).Loop(ctx) {
		if done, err := w.poll(ctx); ctx.Err() == nil && (done || err != nil) {
			return err
		}
	}
	return fmt.Errorf("interrupted; connector %s continues to copy the tables", c.name)
}

func (w *snapshotWait) poll(ctx context.Context) (done bool, _ error) {
	// The offsets come first. Once a table's topic has records, the status is no longer that from before its snapshot.
	ends, err := w.endOffsets(ctx)
	settling := time.Since(w.started) < StatusDelay
	if errclass.Retriable(err) && settling { // the topics are new
		return false, nil
	}
	if err != nil {
		return false, err
	}
	status, err := w.worker.Connect().Status(ctx, w.name)
	if restclient.IsNotFound(err) && settling {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := w.checkRunning(status, settling); err != nil {
		return false, err
	}
	w.status = status
	if w.sink == nil { // or else the line is about the whole copy
		w.show(status)
	}

	if !onlyStreams(status) {
		w.streaming = time.Time{}
	} else if w.streaming.IsZero() {
		w.streaming = time.Now()
	}
	lacking := slices.IndexFunc(w.tables, func(t worker.CapturedTable) bool {
		return !t.Empty && ends[t.Topic] == 0 && !slices.Contains(w.stuck, t.Name)
	})
	if skipsRows := slices.Contains([]string{"no_data", "never"}, w.config["snapshot.mode"]); skipsRows {
		lacking = -1
	}
	if lacking >= 0 && !w.streaming.IsZero() && time.Since(w.streaming) > missingRowsAfter {
		t := w.tables[lacking]
		return false, fmt.Errorf(
			"the connector has not copied the rows of %s to topic %s; run `%s connect snapshot %s %s`",
			output.Escape(t.Name), t.Topic, w.h.Name(), w.name, output.Escape(human.ShellWord(t.Name)))
	}
	// The last rows may still be on their way to the topic, unless this was already so at the poll before.
	copied := lacking < 0 && !w.streaming.IsZero() && (len(w.stuck) == 0 || !settling)
	done = copied && w.copied
	w.copied = copied
	return done, nil
}

// checkRunning returns an error if the connector will not finish the snapshot by itself. While it is settling, the status
// may be that of an earlier config.
func (w *snapshotWait) checkRunning(status worker.Status, settling bool) error {
	w.stuck = nil
	if failure := FailureOf(status); failure != nil && (w.existing == nil || !settling) {
		return errors.New(
			rest.EscapeLines(failure.Error()) + "\nThe topics are incomplete. The connector tries again by " +
				"itself; to change it, repeat this command with --set")
	}
	if err := w.checkNotPaused(status, settling); err != nil {
		return err
	}
	for _, task := range status.Tasks {
		for _, t := range task.Details.Tables {
			hasName := func(named worker.CapturedTable) bool { return named.Name == t.Table }
			if !t.Stuck() || !slices.ContainsFunc(w.tables, hasName) {
				continue
			}
			if !settling && w.sink == nil { // finishCopy reports the table after the others have reached the target
				return errors.New(rest.EscapeLines(t.String()))
			}
			w.stuck = append(w.stuck, t.Table)
		}
	}
	return nil
}

func (w *snapshotWait) checkNotPaused(status worker.Status, settling bool) error {
	if state := status.Connector.State; state == "PAUSED" || (state == "STOPPED" && !settling) {
		return fmt.Errorf("connector %s is %s; continue with `%s connect resume %[1]s`",
			status.Name, strings.ToLower(state), w.h.Name())
	}
	return nil
}

// show leaves out the warnings that the validation has already printed.
func (w *snapshotWait) show(status worker.Status) {
	isPrinted := func(warning string) bool {
		return slices.ContainsFunc(w.warnings, func(printed string) bool { return strings.HasSuffix(warning, printed) })
	}
	status.Connector.Details.Warnings = slices.DeleteFunc(status.Connector.Details.Warnings, isPrinted)
	for i := range status.Tasks {
		details := &status.Tasks[i].Details
		details.Warnings = slices.DeleteFunc(details.Warnings, isPrinted)
	}
	w.progress.Show(status)
}

// onlyStreams reports whether the task of a connector follows the database's log, or has finished, and reads no table.
func onlyStreams(status worker.Status) bool {
	if !follows(status) {
		return false
	}
	details := status.Tasks[0].Details
	return details.Finished || !slices.ContainsFunc(details.Tables, connectstatus.Table.BeingRead)
}
