package cdc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/text/human"
)

// This file connects repairs with their users. It handles two kinds of requests that arrive through the worker, and
// produces the texts of the status.
//
// `ottla connect snapshot` requests a repair. The request's ID is stored in the offset before the status confirms it,
// so a restart neither loses an accepted request nor runs it twice. A verification requests a "visit": the table is
// read as for a repair, but the rows go to the verification, and nothing is stored.

// maxRequests is how many requests an offset remembers. It exceeds the number that can be waiting in a worker, so a
// waiting request is never taken for a new one.
const maxRequests = 8

// takeRequests accepts or rejects the new requests for snapshots. The status shows that only after a commit.
func (r *Repairs) takeRequests(ctx context.Context, db Database) error {
	if r.worker == nil {
		return nil
	}
	for _, call := range r.worker.Calls() {
		call(ctx, verifySource{r, db})
	}
	requests := r.worker.Requests()
	if err := r.takeStarts(ctx, db, requests); err != nil {
		return err
	}
	for _, request := range requests {
		isAnswer := func(a connectstatus.Request) bool { return a.ID == request.ID }
		if request.Start || slices.ContainsFunc(r.state.Requests, isAnswer) {
			continue
		}
		known, err := r.tables(ctx, db)
		if err != nil {
			return err
		}
		known = slices.DeleteFunc(known, r.Skipped)
		// Repairing a dropped table deletes all keys of its topic, so that is done only if the request names the table.
		if len(request.Tables) > 0 {
			known = r.withWarnedTables(append(known, r.SkippedTables()...))
		}
		earlier := r.state.Requests[max(0, len(r.state.Requests)-maxRequests+1):]
		r.state.Requests = append(slices.Clone(earlier), r.accept(request, known))
		r.changed()
		if err := r.commit(ctx, db); err != nil {
			return err
		}
		r.answered = r.state.Requests
		r.report()
	}
	return nil
}

// withWarnedTables appends the tables that have a warning or a repair but are not in known, such as dropped tables.
func (r *Repairs) withWarnedTables(known []TableID) []TableID {
	var warned []TableID
	for _, w := range r.emitter.Warnings.list {
		warned = append(warned, w.id())
	}
	for _, j := range r.state.Jobs {
		warned = append(warned, j.id())
	}
	for _, id := range warned {
		if id.Name != "" && !slices.Contains(known, id) {
			known = append(known, id)
		}
	}
	return known
}

// accept schedules the repairs of a request, either all or none, and returns the response.
func (r *Repairs) accept(request repair.Request, known []TableID) connectstatus.Request {
	answer := connectstatus.Request{ID: request.ID}
	tables, err := resolve(r.currentNames(request.Tables, known), known)
	// Reading an outbox table sends its messages again, so a request for all tables leaves it out.
	if err == nil && len(request.Tables) == 0 {
		if tables = slices.DeleteFunc(tables, r.IsOutbox); len(tables) == 0 {
			err = errors.New("the connector captures only outbox tables; to repeat the messages in one, name it")
		}
	}
	if i := slices.IndexFunc(tables, r.Skipped); i >= 0 {
		err = errors.New(r.skippedStatus(tables[i]).String())
	}
	added := slices.DeleteFunc(slices.Clone(tables), func(id TableID) bool { return r.jobs[id] != nil })
	if err == nil && len(r.jobs)+len(added) > maxJobs {
		err = fmt.Errorf("more than %d tables would wait; name fewer at a time", maxJobs)
	}
	if err != nil {
		answer.Reject(err)
		return answer
	}
	for _, id := range tables {
		r.want(id, need{Requested: true})
		if len(request.Tables) > 0 {
			answer.Tables = append(answer.Tables, id.String())
		}
	}
	return answer
}

// currentNames replaces the names that tables have in their events. After a cut-over of MySQL, these have the former
// database, and a sink's advice knows no other name.
func (r *Repairs) currentNames(names []string, known []TableID) []string {
	current := slices.Clone(names)
	for _, id := range known {
		if i := slices.Index(names, r.emitter.settings.Recorded(id).String()); i >= 0 {
			current[i] = id.String()
		}
	}
	return current
}

// resolve returns the tables with the given names, which may omit the namespace. An empty list selects all tables.
func resolve(names []string, known []TableID) (tables []TableID, _ error) {
	if len(known) == 0 {
		return nil, errcode.Errorf(errcode.NotCaptured, "the connector captures no tables")
	}
	if len(names) == 0 {
		return known, nil
	}
	for _, name := range names {
		found := slices.DeleteFunc(slices.Clone(known), func(id TableID) bool { return id.String() != name })
		if len(found) == 0 {
			found = slices.DeleteFunc(slices.Clone(known), func(id TableID) bool { return id.Name != name })
		}
		switch {
		case len(found) == 0:
			return nil, errcode.Errorf(errcode.NotCaptured, "the connector captures no table %.200q; it has %s",
				name, someOf(known))
		case len(found) > 1:
			return nil, fmt.Errorf("the name %.200q is ambiguous: it can be %s", name, someOf(found))
		case !slices.Contains(tables, found[0]):
			tables = append(tables, found[0])
		}
	}
	return tables, nil
}

func someOf(tables []TableID) string {
	const most = 10
	var names []string
	for _, id := range tables[:min(len(tables), most)] {
		names = append(names, id.String())
	}
	if len(tables) > most {
		names = append(names, fmt.Sprintf("and %d more", len(tables)-most))
	}
	return strings.Join(names, ", ")
}

// verifySource implements repair.Source for the duration of one Poll.
type verifySource struct {
	r  *Repairs
	db Database
}

func (s verifySource) Resolve(ctx context.Context, names []string) (tables []repair.Table, _ error) {
	known, err := s.r.tables(ctx, s.db)
	if err != nil {
		return nil, err
	}
	ids, err := resolve(names, known)
	for _, id := range ids {
		tables = append(tables, repair.Table(id))
	}
	return tables, err
}

func (s verifySource) Visit(v *repair.Visit) { s.r.visits = append(s.r.visits, &visit{Visit: v}) }

type visit struct {
	*repair.Visit
	pass  pass // has an ID once the visit has started
	ended bool
	err   error
}

// visited returns the visit whose table is being read, or nil.
func (r *Repairs) visited() *visit {
	if len(r.visits) == 0 || r.visits[0].pass.Reading == 0 || r.visits[0].ended {
		return nil
	}
	return r.visits[0]
}

// continueVisits ends a finished visit, and starts the next. Visits go ahead of waiting repairs, because a user is
// waiting for the result.
func (r *Repairs) continueVisits(ctx context.Context, db Database) error {
	for len(r.visits) > 0 {
		v := r.visits[0]
		switch {
		case v.ended, v.Canceled():
			// Visit.End promises that all earlier records are committed.
			if err := r.commit(ctx, db); err != nil {
				return err
			}
			r.visits = r.visits[1:]
			v.end()
		case v.pass.Reading != 0, r.reading != nil: // a reading in progress is not interrupted
			return nil
		default:
			if err := r.startVisit(ctx, db, v); err != nil || v.pass.Reading == 0 {
				return err
			}
		}
	}
	return nil
}

func (v *visit) end() {
	unreliable := ""
	switch {
	case !v.ended:
		v.err = context.Canceled
	case v.pass.Skipped:
		unreliable = skippedRows
	case v.pass.Scattered:
		unreliable = scatteredRows
	}
	v.End(unreliable, v.err)
}

func (r *Repairs) startVisit(ctx context.Context, db Database, v *visit) error {
	id := TableID(v.Table)
	facts, err := r.inspect(ctx, db, id)
	if err != nil || facts.Later && facts.Obstacle == "" {
		return err
	}
	plan, err := r.planSweep(ctx, db, id)
	if err != nil {
		return err
	}
	switch obstacle := r.obstacle(id, facts, need{Requested: true}); {
	case r.Suspended(id):
		v.err = fmt.Errorf("the table is suspended: %s", r.jobs[id].Detail)
	case obstacle != "":
		v.err = errors.New(obstacle)
	case facts.Reload != nil:
		v.err = errors.New("it has no primary key")
	default:
		v.err = v.Start(ctx, plan, facts.Rows)
	}
	v.ended = v.err != nil || facts.Dropped
	v.pass = pass{Reading: r.newID(), Mark: repair.Mark{Topic: plan.Route.Topic}}
	return nil
}

// report shows the jobs in the task's status.
func (r *Repairs) report() {
	if r.worker == nil {
		return
	}
	var tables []connectstatus.Table
	for _, j := range r.state.Jobs {
		status := j.status()
		if j.need().Faulty && !r.isDisplaced(j.id()) {
			status.Topic = r.copyTopic(j.id())
		}
		tables = append(tables, status)
	}
	for _, id := range r.SkippedTables() {
		tables = append(tables, r.skippedStatus(id))
	}
	tables = slices.Concat(tables, r.marks.repaired, r.endedStatus(), r.aliasStatus())
	r.worker.Report(tables, slices.Concat(r.answered, r.starts.answered))
}

func (j *job) status() connectstatus.Table {
	return connectstatus.Table{
		Table:     j.id().String(),
		State:     j.State,
		Detail:    j.Detail,
		Rows:      j.Pass.Rows,
		Total:     j.total,
		Requested: j.need().Requested,
	}
}

// command returns the command that reads tables again.
func (r *Repairs) command(tables ...TableID) string {
	words := []string{"ottla connect snapshot", human.ShellWord(cmp.Or(r.connector, "NAME"))}
	for _, id := range tables {
		words = append(words, human.ShellWord(id.String()))
	}
	return "`" + strings.Join(words, " ") + "`"
}

// remedy returns two parts of a warning's text: why the table is not being repaired, and how the warning ends.
func (r *Repairs) remedy(w storedWarning) (obstacle, end string) {
	id := w.id()
	j := r.jobs[id]
	switch {
	case w.Table == "":
		return "", "a rebuild (delete the topic and the connector's offsets)"
	case j != nil && j.underWay() && w.curable():
		return "", "the repair that is under way"
	case j != nil && !j.underWay():
		obstacle = "; " + j.status().String()
	}
	end = "a new snapshot of the table (" + r.command(id) + ")"
	if r.IsOutbox(id) {
		end += ", which repeats the messages that this outbox still has"
	}
	return obstacle, end
}

// unlisted returns one summary warning for the tables that need a repair but did not fit into the list of warnings.
func (r *Repairs) unlisted(listed []storedWarning) []string {
	var tables []TableID
	for _, j := range r.state.Jobs {
		isListed := slices.ContainsFunc(listed, func(w storedWarning) bool { return w.concerns(j.id()) })
		if j.need().Faulty && !isListed {
			tables = append(tables, j.id())
		}
	}
	switch len(tables) {
	case 0:
		return nil
	case 1:
		status := r.jobs[tables[0]].status()
		return []string{
			fmt.Sprintf("the topic of %s may differ from the table; %s. This warning ends with a repair (%s)",
				tables[0], status, r.command(tables[0])),
		}
	}
	return []string{
		fmt.Sprintf("the topics of %s may differ from their tables. This warning ends with their repair (%s)",
			someOf(tables), r.command()),
	}
}
