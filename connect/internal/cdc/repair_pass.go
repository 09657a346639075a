package cdc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
)

// This file takes a job through its states: waiting, reading, removing, and back or out.

const (
	// pollInterval is the least time between two polls that do anything, unless a step has just ended.
	pollInterval = 100 * time.Millisecond
	// shortSweep is how long a poll waits for a new sweep, because an idle source may not poll again for a second.
	shortSweep = 50 * time.Millisecond
	// blockedRetry is the time between two checks of an obstacle.
	blockedRetry = 10 * time.Second
	// A reading or a sweep that fails is attempted maxAttempts times, with pauses that double from firstRetry.
	maxAttempts = 4
	firstRetry  = time.Second
)

type runningSweep struct {
	job    *job
	result <-chan repair.Swept
	cancel context.CancelFunc
}

// Poll takes requests and moves the repairs on. A source calls it between transactions, and each second while it
// is idle. Afterwards, Reading may have changed.
func (r *Repairs) Poll(ctx context.Context, db Database) error {
	now := r.now()
	if now.Sub(r.polled) < pollInterval {
		return nil
	}
	r.polled = now
	r.streaming = true
	if err := r.takeRequests(ctx, db); err != nil {
		return err
	}
	if err := r.continueVisits(ctx, db); err != nil {
		return err
	}
	if err := r.continueSweeps(ctx, db); err != nil {
		return err
	}
	for _, j := range slices.Clone(r.state.Jobs) {
		waits := j.State == connectstatus.TableWaiting || j.State == connectstatus.TableBlocked
		if waits && r.Reading().ID == 0 && j.due(r.paces[j.id()], now) {
			if err := r.start(ctx, db, j); err != nil {
				return err
			}
		}
	}
	if err := r.markStaleTopics(ctx, db); err != nil {
		return err
	}
	if r.unsaved {
		r.unsaved = false
		r.emitter.task.Advance(db.Position())
	}
	return nil
}

// commit stores the state before the task acts on it.
func (r *Repairs) commit(ctx context.Context, db Database) error {
	r.emitter.task.Advance(db.Position())
	return r.emitter.task.Commit(ctx)
}

// obstacle returns why a table cannot be read for a need, or "".
func (r *Repairs) obstacle(id TableID, facts TableFacts, n need) string {
	s := r.emitter.settings
	limit := s.cfg.Int(MaxRowsProperty)
	switch {
	case r.Skipped(id):
		return "it is not captured: " + r.skippedStatus(id).Detail
	case facts.Obstacle != "":
		return facts.Obstacle
	case s.SelectOverride(id) != "":
		return "it has a statement in snapshot.select.statement.overrides, which only the initial snapshot runs"
	case n.Requested:
		return ""
	case !r.repairsWithoutRequest(n.Customary):
		return repair.ModeProperty + " is not auto"
	case facts.Reload != nil:
		return "it has no key to be read by, so only a request replaces its rows, with a truncate event and a snapshot"
	case facts.ChangesOnly || !s.SnapshotTables.Match(id.String()):
		return "the connector's snapshots leave out its rows"
	case limit > 0 && facts.Rows > limit:
		return fmt.Sprintf("it has more rows than %s, which is %d", MaxRowsProperty, limit)
	}
	return ""
}

// start starts the reading of a job, or notes why it cannot.
func (r *Repairs) start(ctx context.Context, db Database, j *job) error {
	id := j.id()
	facts, err := db.Inspect(ctx, id)
	if err != nil {
		return err
	}
	switch obstacle := r.obstacle(id, facts, j.need()); {
	case obstacle != "":
		r.block(j, obstacle)
	case facts.Later:
	case j.Pass.Reloading:
		r.endReload(j)
	case facts.Reload != nil:
		r.beginPass(j)
		j.Pass.Reloading = true
		r.changed()
		facts.Reload()
	default:
		return r.startReading(ctx, db, j, facts)
	}
	return nil
}

// beginPass makes all that is wanted the need of a job's pass.
func (r *Repairs) beginPass(j *job) {
	if j.Pass.Need == (need{}) {
		j.started = r.now()
	} else if j.Wanted.Stale || j.Wanted.Requested { // what the pass has removed so far does not cover that
		j.Pass.Reshaped = false
		j.Pass.Swept = false
	}
	j.Pass.Need = j.need()
	j.Wanted = need{}
	j.firstFault = time.Time{}
	r.emitter.Warnings.beginRepair(j.id())
	r.log.Info("reading a table again", "table", j.id().String())
}

// endReload follows the snapshot of TableFacts.Reload.
func (r *Repairs) endReload(j *job) {
	if j.Pass.Truncated {
		r.endPass(j)
		return
	}
	j.Wanted = j.Wanted.and(need{Faulty: true, Stale: true})
	r.stop(j, connectstatus.TableFailed, "it has no key, and no truncate event could be written before its rows")
}

func (r *Repairs) startReading(ctx context.Context, db Database, j *job, facts TableFacts) error {
	id := j.id()
	// A table that has had no record yet needs its topic before the mark.
	if !facts.Dropped {
		if err := r.emitter.claimTopic(id); err != nil || r.Suspended(id) {
			return err
		}
	}
	mark, err := r.mark(ctx, id)
	// A topic without deletes is meant to keep the rows that are gone.
	keysUnknown := r.worker == nil || mark.Expired && r.writesDeletes(id)
	if err == nil && keysUnknown && j.need().Stale && !j.Pass.Truncated {
		if err := r.noteUnknownKeys(ctx, db, j); err != nil {
			return err
		}
	}
	if err == nil && j.Pass.Truncate && !j.Pass.Truncated {
		if err := r.truncate(ctx, db, j); err != nil {
			return err
		}
		mark, err = r.mark(ctx, id)
	}
	if err != nil {
		r.retry(j, connectstatus.TableWaiting, fmt.Errorf("cannot list the offsets of its topic: %w", err))
		return ctx.Err()
	}

	r.beginPass(j)
	j.Pass.Reading = r.newID()
	j.Pass.Mark = mark
	j.Pass.Rows = 0
	j.Pass.Skipped = false
	j.Pass.Scattered = r.worker != nil && r.route(id).Scattered
	j.total = facts.Rows
	r.moveTo(j, connectstatus.TableReading, "")
	r.reading = j
	if facts.Dropped {
		r.endReading(j)
	}
	return nil
}

// noteUnknownKeys asks for a truncate event before the reading. If other tables may write to the topic, a consumer
// would lose their rows too, so the sweep decides: it sees their records.
func (r *Repairs) noteUnknownKeys(ctx context.Context, db Database, j *job) error {
	j.Pass.Unremoved = cmp.Or(j.Pass.Unremoved, "its topic has expired records, whose keys are unknown")
	if r.worker == nil {
		j.Pass.Truncate = true
		return nil
	}
	o, err := r.ownerOf(ctx, db, j.id())
	j.Pass.Truncate = j.Pass.Truncate || !o.routed && !o.shared && !r.route(j.id()).Scattered
	return err
}

// block notes an obstacle. It is checked again if the repair could then start by itself.
func (r *Repairs) block(j *job, obstacle string) {
	j.retryAt = r.now().Add(blockedRetry)
	switch {
	case j.State == connectstatus.TableBlocked && j.Detail == obstacle:
	case j.need().Faulty:
		r.stop(j, connectstatus.TableBlocked, obstacle)
	default:
		r.stop(j, connectstatus.TableFailed, obstacle)
	}
}

// retry repeats a step that has failed, or gives up.
func (r *Repairs) retry(j *job, state string, cause error) {
	if j.failures++; j.failures >= maxAttempts {
		r.stop(j, connectstatus.TableFailed, cause.Error())
		return
	}
	r.log.Warn("a repair failed, and is attempted again", "table", j.id().String(), "error", cause)
	j.retryAt = r.now().Add(firstRetry << (j.failures - 1))
	r.moveTo(j, state, "")
}

func (r *Repairs) newID() int64 {
	r.lastID = max(r.lastID+1, r.now().UnixMicro()) // the time keeps it apart from those of earlier runs
	return r.lastID
}

func (r *Repairs) mark(ctx context.Context, id TableID) (repair.Mark, error) {
	if r.worker == nil {
		return repair.Mark{}, nil
	}
	return r.worker.Mark(ctx, r.route(id).Topic)
}

// truncate writes a truncate event for what no delete can remove.
func (r *Repairs) truncate(ctx context.Context, db Database, j *job) error {
	id := j.id()
	r.truncated = false
	if !r.emitter.settings.Skips(Truncate) {
		// After a crash, the topic must not be empty without a job.
		j.Wanted.Faulty = true
		r.changed()
		if err := r.commit(ctx, db); err != nil {
			return err
		}
		r.truncating = true
		err := db.Truncate(ctx, id)
		r.truncating = false
		if err != nil {
			return err
		}
	}
	j.Pass.Truncated = true
	if r.truncated {
		j.Pass.Unremoved = ""
		message := fmt.Sprintf("the topic of %s lacks its rows since the truncate event of a repair", id)
		r.emitter.Warnings.record(Warning{Fault: MissingRows, Table: id, Message: message}, true)
	}
	return nil
}

// endReading follows the last row of a job's reading.
func (r *Repairs) endReading(j *job) {
	p := &j.Pass
	j.failures = 0
	r.polled = time.Time{}
	// A topic may keep rows on purpose, as with skipped truncate events, so only a reason removes any.
	sweeps := (p.Need.Stale || p.Need.Requested) && !p.Swept && r.worker != nil && !r.IsOutbox(j.id())
	switch {
	case p.Skipped:
		r.stop(j, connectstatus.TableFailed, skippedRows)
	case !sweeps:
		r.endPass(j)
	case p.Scattered:
		r.stop(j, connectstatus.TableFailed, readOnly+scatteredRows)
	default:
		r.moveTo(j, connectstatus.TableRemoving, "")
	}
}

// The reasons why a pass fails after its reading.
const (
	skippedRows   = "some of its rows cannot be written; the worker's log has the cause"
	readOnly      = "its rows were read again, but the keys that it has lost were not removed, because "
	scatteredRows = "the transforms choose a topic by the content or the time of a record"
	anonymousRows = "its topic may be shared, and has records that do not name their table"
)

// endPass ends a pass that has done all it can.
func (r *Repairs) endPass(j *job) {
	id := j.id()
	r.notePace(j)
	if j.Pass.Unremoved != "" {
		j.Wanted = j.Wanted.and(need{Faulty: true, Stale: true})
		r.stop(j, connectstatus.TableFailed, "its rows were read again, but consumers may keep others, because "+
			j.Pass.Unremoved+", and no truncate event could be written")
		return
	}
	r.log.Info("a table was read again", "table", id.String(), "rows", j.Pass.Rows)
	r.emitter.Warnings.endRepair(id)
	if j.Wanted == (need{}) {
		r.remove(j)
		return
	}
	j.Pass = pass{}
	r.moveTo(j, connectstatus.TableWaiting, "")
}

// continueSweeps takes the result of a sweep, and starts the next. One runs at a time.
func (r *Repairs) continueSweeps(ctx context.Context, db Database) error {
	if err := r.awaitSweep(ctx, db, 0); err != nil || r.sweep.job != nil {
		return err
	}
	i := slices.IndexFunc(r.state.Jobs, func(j *job) bool {
		return j.State == connectstatus.TableRemoving && !r.now().Before(j.retryAt)
	})
	if i < 0 || r.worker == nil {
		return nil
	}
	j := r.state.Jobs[i]
	if !r.writesDeletes(j.id()) {
		r.withoutDeletes(j)
		return nil
	}
	plan, err := r.planSweep(ctx, db, j.id())
	if err != nil {
		return err
	}
	plan.Mark = j.Pass.Mark
	plan.Reshaped = j.Pass.Reshaped
	r.emitter.task.Advance(db.Position()) // Sweep commits it
	sweeping, cancel := context.WithCancel(ctx)
	r.sweep = runningSweep{job: j, result: r.worker.Sweep(sweeping, plan), cancel: cancel}
	return r.awaitSweep(ctx, db, shortSweep)
}

// withoutDeletes ends the pass of a connector whose topics are meant to keep deleted rows.
func (r *Repairs) withoutDeletes(j *job) {
	hadRecords := len(j.Pass.Mark.Ends) > 0
	if j.Pass.Need.Stale && hadRecords && !j.Pass.Truncated {
		r.stop(j, connectstatus.TableFailed, readOnly+"skipped.operations or a transform drops deletes")
		return
	}
	r.endPass(j)
}

// awaitSweep acts on the result of the running sweep, if that ends in time.
func (r *Repairs) awaitSweep(ctx context.Context, db Database, timeout time.Duration) error {
	if r.sweep.job == nil || timeout == 0 && len(r.sweep.result) == 0 {
		return nil
	}
	var swept repair.Swept
	select {
	case swept = <-r.sweep.result:
	case <-time.After(cmp.Or(timeout, shortSweep)):
		return nil
	}
	// The status must not show the end before consumers can read the deletes.
	if err := r.commit(ctx, db); err != nil {
		return err
	}
	r.endSweep(r.sweep.job, swept)
	r.polled = time.Time{}
	return nil
}

func (r *Repairs) endSweep(j *job, swept repair.Swept) {
	p := &j.Pass
	if swept.Deleted > 0 {
		r.log.Info("removed the keys that a table has lost", "table", j.id().String(), "keys", swept.Deleted)
	}
	switch {
	case swept.Permanent:
		r.stop(j, connectstatus.TableFailed, readOnly+swept.Err.Error())
	case swept.Err != nil:
		r.retry(j, connectstatus.TableRemoving, fmt.Errorf("%s%w", readOnly, swept.Err))
	case swept.Outdated:
		r.moveTo(j, connectstatus.TableWaiting, "")
	case p.Reshaped:
		p.Swept = true
		r.moveTo(j, connectstatus.TableWaiting, "")
	case swept.Unknown > 0:
		r.stop(j, connectstatus.TableFailed, readOnly+anonymousRows)
	default:
		r.followSweep(j, swept)
	}
}

// followSweep deals with the keys that a complete sweep has left.
func (r *Repairs) followSweep(j *job, swept repair.Swept) {
	p := &j.Pass
	if swept.Unremovable > 0 {
		p.Unremoved = "its topic has records without a key or with an earlier form of the key"
	}
	if p.Unremoved != "" && swept.Shared {
		p.Unremoved += ", and other tables share that topic"
	}
	// Without a row, only a truncate event shows readers that the rest of an expired topic is complete.
	wantsTruncate := p.Unremoved != "" || p.Mark.Expired && p.Rows == 0
	switch {
	case wantsTruncate && !swept.Shared && !p.Truncated && !r.emitter.settings.Skips(Truncate):
		p.Truncate = true
		r.moveTo(j, connectstatus.TableWaiting, "")
	case swept.Reshaped > 0 && swept.Unremovable == 0:
		p.Reshaped = true
		p.Need.Faulty = true // the deletes may take rows from consumers
		r.moveTo(j, connectstatus.TableRemoving, "")
	default:
		r.endPass(j)
	}
}
