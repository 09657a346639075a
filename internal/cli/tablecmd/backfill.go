package tablecmd

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/connectcmd"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/topictable"
)

// A backfill waits until a connector has written the records that its topic had at the start.
type backfill struct {
	*tableCommand
	source  *topictable.Source
	updated bool // the connector's config has just been changed

	progress *connectcmd.StatusPrinter
	started  time.Time
}

func (b *backfill) run(ctx context.Context) error {
	b.started = time.Now()
	b.progress = &connectcmd.StatusPrinter{Line: output.NewProgress(b.h.Err), Now: time.Now}
	defer b.progress.Line.Clear()
	for range retry.Every(connectcmd.BackfillPoll).Loop(ctx) {
		status, done, err := b.poll(ctx)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return err
		}
		if done {
			return b.checkComplete(ctx, status)
		}
	}
	return fmt.Errorf("interrupted; connector %s continues to write the table", b.connector)
}

// poll shows the progress, and reports whether the connector runs and has committed the end offsets.
func (b *backfill) poll(ctx context.Context) (status worker.Status, done bool, _ error) {
	offsets, err := b.offsets(ctx)
	if err != nil {
		return status, false, err
	}
	settling := time.Since(b.started) < connectcmd.StatusDelay
	status, err = b.worker.Connect().Status(ctx, b.connector)
	if restclient.IsNotFound(err) && settling {
		return status, false, nil
	}
	if err != nil {
		return status, false, err
	}
	failure := connectcmd.FailureOf(status)
	state := status.Connector.State
	b.updated = b.updated && settling && failure != nil
	switch {
	case failure != nil && !b.updated:
		return status, false, explainFailure(failure, status)
	case state == "PAUSED" || state == "STOPPED" && !settling:
		return status, false, fmt.Errorf("connector %s is %s; continue with `%s connect resume %s`",
			b.connector, strings.ToLower(state), b.h.Name(), human.ShellWord(b.connector))
	}
	var written int64
	for _, p := range b.source.Partitions {
		written += b.source.Gaps[p.Partition].Count(p.Start, min(offsets[p.Partition], p.End))
	}
	total := status.Total()
	done = written == b.source.Size() && len(status.Tasks) > 0 && total.Running == len(status.Tasks)
	if !done && failure == nil && state != "STOPPED" {
		b.show(status, written)
	}
	return status, done, nil
}

func explainFailure(failure error, status worker.Status) error {
	remedy := "The table is incomplete. The connector tries again by itself; to change it, repeat this command with --set"
	if slices.ContainsFunc(status.Tasks, func(t worker.TaskStatus) bool { return t.Details.FailedRecord != "" }) {
		remedy += ". --set errors.tolerance=all skips such records"
	}
	return errors.New(rest.EscapeLines(failure.Error()) + "\n" + remedy)
}

// show adds the share of the topic that is in the table to the connector's status line.
func (b *backfill) show(status worker.Status, written int64) {
	const percent = 100
	share := fmt.Sprintf("%d%% of %s in the table", percent*written/max(b.source.Size(), 1),
		human.Count(b.source.Size(), "offset", "offsets"))
	if detail := status.Total().Detail; detail != "" {
		share += "; " + detail
	}
	status.Connector.Details.Activity = share
	b.progress.Show(status)
}

// marks returns how far the table has each partition of the topic, and the table.
func (b *backfill) marks(ctx context.Context) (map[int32]catalog.Source, catalog.TableReport, error) {
	report, err := b.report(ctx)
	table, _ := b.tableIn(report)
	if err == nil && table.Error != "" {
		err = errors.New(rest.EscapeLines(table.Error))
	}
	id := b.source.Topic.Metadata().ID
	marks := map[int32]catalog.Source{}
	for _, s := range table.Sources {
		if s.Connector == b.connector && s.TopicID == base64.RawURLEncoding.EncodeToString(id[:]) {
			marks[s.Partition] = s
		}
	}
	return marks, table, err
}

// checkNothingExpired fails if retention has deleted records that the connector has yet to read. Once the connector
// has noticed that, the table says so.
func (b *backfill) checkNothingExpired(offsets map[int32]int64, marks map[int32]catalog.Source) error {
	for _, p := range b.source.Partitions {
		mark, written := marks[p.Partition]
		_, committed := offsets[p.Partition]
		next := max(mark.Next, offsets[p.Partition])
		if (written || committed) && next < p.Start {
			return fmt.Errorf("table %s lacks offsets %d to %d of %s-%d, which were deleted before the connector "+
				"read them\n%s", b.table, next, p.Start-1, b.topic, p.Partition, b.reloadRemedy())
		}
	}
	return nil
}

func (b *backfill) reloadRemedy() string {
	return fmt.Sprintf("To load the topic again, drop the table, run `%s connect delete %s`, and repeat this command",
		b.h.Name(), human.ShellWord(b.connector))
}

// checkComplete looks for records that the connector has passed without writing them.
func (b *backfill) checkComplete(ctx context.Context, status worker.Status) error {
	for _, task := range status.Tasks {
		if task.Details.Skipped > 0 {
			return fmt.Errorf("table %s lacks %s that the connector has skipped; the last error was: %s", b.table,
				human.Count(status.Total().Skipped, "record", "records"), rest.EscapeLines(task.Details.LastError))
		}
	}
	// The offsets come first, because the sink marks a table before they pass its gap.
	offsets, err := b.offsets(ctx)
	if err != nil {
		return err
	}
	marks, table, err := b.marks(ctx)
	if err != nil {
		return err
	}
	if err := b.checkNothingExpired(offsets, marks); err != nil {
		return err
	}
	if !b.usesOwnCatalog() {
		return b.checkWarnings(status)
	}
	if err := b.checkMarked(table, marks); err != nil || b.mayFilter() {
		return err
	}
	for _, p := range b.source.Partitions {
		if err := b.checkOutside(ctx, p, marks[p.Partition]); err != nil {
			return err
		}
	}
	if strings.EqualFold(b.config["errors.tolerance"], "all") {
		return b.checkTolerated(ctx, table)
	}
	return nil
}

// checkMarked fails if the table's metadata shows that it lacks records.
func (b *backfill) checkMarked(table catalog.TableReport, marks map[int32]catalog.Source) error {
	writer := b.connector
	if branch := b.config[topictable.BranchProperty]; branch != "" && branch != "main" {
		writer += "/" + branch
	}
	if causes := table.Incomplete[writer]; len(causes) > 0 {
		return fmt.Errorf("table %s is marked, because %s", b.table, rest.EscapeLines(strings.Join(causes, "\nAlso, ")))
	}
	for _, p := range b.source.Partitions {
		if marks[p.Partition].RolledBack {
			return fmt.Errorf("table %s was rolled back, and lacks records of %s-%d; to write them again, run "+
				"`%s connect delete %s`, and repeat this command",
				b.table, b.topic, p.Partition, b.h.Name(), human.ShellWord(b.connector))
		}
	}
	return nil
}

// checkWarnings is for a catalog that only the sink can read.
func (b *backfill) checkWarnings(status worker.Status) error {
	for _, task := range status.Tasks {
		if warning := lossWarning(task.Details); warning != "" {
			return errors.New(rest.EscapeLines(warning))
		}
	}
	return nil
}

// lossWarning returns a task's warning that the table lacks records, or "".
func lossWarning(d worker.Details) string {
	for _, f := range d.Findings {
		if f.Kind == iceberg.Incomplete || f.Kind == iceberg.RolledBack {
			return iceberg.TableWarning(f)
		}
	}
	return ""
}

// mayFilter reports whether the user has added properties that leave records out, or that hide the table's offsets.
func (b *backfill) mayFilter() bool {
	planned := slices.Contains([]string{"", "row", "doubles"}, b.config["transforms"])
	return !planned || b.config["iceberg.tables.route-field"]+b.config[topictable.BranchProperty] != ""
}

// checkOutside fails if a partition has a value before or after the offsets that the table has.
func (b *backfill) checkOutside(ctx context.Context, p topictable.Range, mark catalog.Source) error {
	for _, outside := range []topictable.Range{
		{Partition: p.Partition, Start: p.Start, End: min(mark.From, p.End)},
		{Partition: p.Partition, Start: max(mark.Next, p.Start), End: p.End},
	} {
		var missing *kgo.Record
		err := b.source.Read(ctx, outside, func(r *kgo.Record) bool {
			if b.makesRow(r) {
				missing = r
			}
			return missing == nil
		})
		if err != nil {
			return err
		}
		if missing != nil {
			return fmt.Errorf("table %s lacks the record at offset %d of %s-%d, which the connector has passed: it "+
				"was skipped, the table was dropped or renamed, or the offsets were changed\n%s",
				b.table, missing.Offset, b.topic, p.Partition, b.reloadRemedy())
		}
	}
	return nil
}

func (b *backfill) makesRow(r *kgo.Record) bool {
	p, _ := b.source.Decoder.Value(r) // a record that cannot be decoded has no members
	fields := new(decode.Values).Scan(p.Fields())
	return b.source.HasValue(r) &&
		(!connectcmd.IsTrue(b.config[topictable.UpsertProperty]) || topictable.RowOp(&p, &fields) == change.Upsert)
}

// checkTolerated counts the topic's values, because the sink has not always marked a table when it skipped a record.
func (b *backfill) checkTolerated(ctx context.Context, table catalog.TableReport) error {
	if connectcmd.IsTrue(b.config[topictable.UpsertProperty]) || table.Rows < 0 {
		b.h.Warn("with errors.tolerance=all, the table may lack records that were skipped before the last restart")
		return nil
	}
	if table.Rows >= b.source.Size() {
		return nil
	}
	var values int64
	for _, p := range b.source.Partitions {
		err := b.source.Read(ctx, p, func(r *kgo.Record) bool {
			if b.source.HasValue(r) {
				values++
			}
			return true
		})
		if err != nil {
			return err
		}
	}
	if values > table.Rows {
		return fmt.Errorf("table %s lacks records: it has %s, and the topic has %s", b.table,
			human.Count(table.Rows, "row", "rows"), human.Count(values, "value", "values"))
	}
	return nil
}
