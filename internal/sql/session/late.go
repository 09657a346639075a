package session

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// A view that has dropped a row as too late keeps running, but differs from its query for good. So does the topic of an
// INSERT with --follow, and a view that has skipped a broken record. This file rejects the queries that may read the
// affected rows, also through other views, until a user accepts the loss.

// A LateLoss is a persistent query with the drops whose loss has not been accepted.
type LateLoss struct {
	Kind  catalog.Kind `json:"kind"`
	Name  string       `json:"name"`
	ID    string       `json:"id"`
	Drops sql.Drops    `json:"drops"`

	// record is the sql.Drop.Record that Drops lacks. It can quote the query's input, so a broker must not send it to a
	// user who may only read the result.
	record string
}

// LateLoss returns the query's own drops.
func (q Query) LateLoss() LateLoss {
	l := LateLoss{Kind: q.Kind, Name: q.Name, ID: q.ID}
	for _, d := range q.Drops {
		l.record = cmp.Or(d.Record, l.record)
		d.Record = ""
		l.Drops = append(l.Drops, d)
	}
	return l
}

// LacksLateRows reports whether the query has dropped late rows whose loss is not yet accepted. The stored state of an
// earlier release has only the number of such rows, so these have no Drops, and fail no reader.
func (q Query) LacksLateRows() bool { return q.Drops.HasLate() || q.Late > 0 && q.AcceptedLoss == 0 }

// Cause returns a clause that names the query.
func (l LateLoss) Cause() string {
	var causes []string
	if l.Drops.HasLate() {
		causes = append(causes, "dropped rows that came too late")
	}
	if l.Drops.HasBroken() {
		causes = append(causes, "skipped broken records")
	}
	return noun(l.Kind) + " " + l.Name + " has " + strings.Join(causes, " and ")
}

// AcceptStatement returns the statement that accepts the loss.
func (l LateLoss) AcceptStatement() string {
	return "ALTER " + strings.ToUpper(noun(l.Kind)) + " " + syntax.Quote(l.Name) + " ACCEPT LOSS"
}

// noteLossesOfInputs sets InputLoss for each query that reads the result of a query with drops, also through other
// queries.
func noteLossesOfInputs(all []Query) {
	var pending []Query // those whose readers have yet to be marked
	for _, q := range all {
		if len(q.Drops) > 0 {
			q.InputLoss = new(q.LateLoss())
			pending = append(pending, q)
		}
	}
	for ; len(pending) > 0; pending = pending[1:] {
		for i := range all {
			if q := &all[i]; q.InputLoss == nil && slices.Contains(q.Inputs, pending[0].Table.Topic) {
				q.InputLoss = pending[0].InputLoss
				pending = append(pending, *q)
			}
		}
	}
}

// addLateLosses completes the states of the topics that the queries write.
func addLateLosses(states map[string]InputState, queries []Query) {
	for _, q := range queries {
		if len(q.Drops) == 0 && q.InputLoss == nil {
			continue
		}
		state := states[q.Table.Topic]
		if len(q.Drops) > 0 {
			state.Losses = append(state.Losses, q.LateLoss())
		}
		state.inputLoss = cmp.Or(state.inputLoss, q.InputLoss)
		state.HasInputLoss = state.inputLoss != nil
		states[q.Table.Topic] = state
	}
}

// lateFault returns an error if a query may read rows of a topic that dropped rows have affected. q may be nil.
func (c *call) lateFault(ctx context.Context, q *sql.Query, topic string, state InputState) error {
	for _, loss := range state.Losses {
		for _, d := range loss.Drops {
			if q == nil || q.MayRead(topic, d) {
				return c.withOwnRights(ctx, topic, loss).fault(describeRows(topic, d))
			}
		}
	}
	if !state.HasInputLoss {
		return nil
	}
	// Read the state again as the user, who may not be allowed to see what the topic depends on.
	if loss := c.inputStates(ctx, time.Time{}).byName[topic].inputLoss; loss != nil {
		return loss.fault(describeRows(topic, sql.Drop{}))
	}
	return outdated(describeRows(topic, sql.Drop{}) + " may be wrong or missing, because a query on which it depends " +
		"has dropped late rows or broken records; SHOW QUERIES shows an administrator which")
}

// withOwnRights returns a loss that describes its broken record only if the user could read the runners' reports. The
// observer may have more rights than the user.
func (c *call) withOwnRights(ctx context.Context, topic string, loss LateLoss) LateLoss {
	if c.Observer == nil || loss.record == "" {
		return loss
	}
	loss.record = ""
	for _, own := range c.inputStates(ctx, time.Now()).byName[topic].Losses {
		if own.ID == loss.ID {
			loss.record = own.record
		}
	}
	return loss
}

// fault returns the error for a reader of the affected rows, with the remedies.
func (l LateLoss) fault(rows string) error {
	e := catalog.Entry{Name: l.Name, ID: l.ID}
	text := fmt.Sprintf("%s%s, so %s may be wrong or missing. ", l.Cause(), l.example(), rows)
	if l.Drops.HasLate() {
		text += "The topic " + sql.LateTopic(e.Application()) + " has the late rows. "
	}
	text += "To go on without them, run " + l.AcceptStatement()
	if l.Kind == catalog.View && l.Drops.HasLate() {
		text += "; to include late rows, create that view again"
	}
	return outdated(text)
}

// example returns what follows Cause to describe a broken record, or "".
func (l LateLoss) example() string {
	if l.record == "" {
		return ""
	}
	return " (" + l.record + ")"
}

// describeRows returns a phrase for the rows of a topic that a drop has affected.
func describeRows(topic string, d sql.Drop) string {
	if len(d.Ranges) == 0 {
		return "any row of " + topic
	}
	column := slices.Min(slices.Collect(maps.Keys(d.Ranges)))
	return "the rows of " + topic + " with " + syntax.Quote(column) + " " + describeRange(d.Ranges[column])
}

func describeRange(r sql.TimeRange) string {
	switch {
	case !value.ValidTime(r[0]) && !value.ValidTime(r[1]):
		return "at any time"
	case !value.ValidTime(r[0]):
		return "up to " + human.Time(r[1])
	case !value.ValidTime(r[1]):
		return "from " + human.Time(r[0]) + " on"
	case r[0] == r[1]:
		return "at " + human.Time(r[0])
	}
	return "from " + human.Time(r[0]) + " to " + human.Time(r[1])
}

// lateError returns what SHOW QUERIES shows for a query that drops have affected, or nil.
func (q Query) lateError() error {
	loss := q.InputLoss
	if len(q.Drops) > 0 {
		loss = new(q.LateLoss())
	}
	if loss == nil {
		return nil
	}
	return fmt.Errorf("%s%s; to go on without them, run %s", loss.Cause(), loss.example(), loss.AcceptStatement())
}

// acceptLoss accepts the drops that the runners have reported so far.
func (c *call) acceptLoss(ctx context.Context, s syntax.Statement) (string, error) {
	entries, err := c.administer(ctx)
	if err != nil {
		return "", err
	}
	e, found := resolve(entries, s.Name)
	switch {
	case !found:
		return missing(s, catalog.View)
	case !e.IsQuery():
		return "", syntax.CodedErrorf(sqlstate.WrongObjectType, s.Source, s.Name.Span,
			"%q is a %s, which drops no rows", e.Name, noun(e.Kind))
	case e.Dropping:
		return exists(s, e)
	}
	all, err := c.summarize(ctx, entries)
	if err != nil {
		return "", err
	}
	q := all[slices.IndexFunc(all, func(q Query) bool { return q.ID == e.ID })]
	hasLoss := len(q.Drops) > 0 || q.LacksLateRows()
	switch {
	case !hasLoss && q.InputLoss != nil:
		return "", syntax.CodedErrorf(sqlstate.ObjectNotInPrerequisiteState, s.Source, s.Name.Span,
			"the loss is in an input of %s: %v", e.Name, q.lateError())
	case !hasLoss && q.State == catalog.Failed:
		return "", syntax.CodedErrorf(sqlstate.ObjectNotInPrerequisiteState, s.Source, s.Name.Span,
			"%s has no dropped rows to accept, and stays failed: %s", e.Name, q.LastError)
	case !hasLoss:
		return fmt.Sprintf("The %s %s has no dropped rows to accept.", noun(e.Kind), e.Name), nil
	}
	// The time comes from the runners' clocks, so the client's clock does not matter. 0 would remove the record.
	e.AcceptedLoss = max(q.Drops.Last(), 1)
	if err := c.writeAcceptedLoss(ctx, e); err != nil {
		return "", err
	}
	done := fmt.Sprintf("Accepted the loss of the rows that %s has dropped so far.", e.Name)
	if q.State == catalog.Failed {
		done += " It stays failed, for a cause that cannot be accepted: " + q.LastError
	}
	return done, nil
}

// forgetAcceptedLoss removes the acceptance of an entry that is being dropped.
func (c *call) forgetAcceptedLoss(ctx context.Context, e catalog.Entry) error {
	if e.AcceptedLoss == 0 {
		return nil
	}
	e.AcceptedLoss = 0
	return c.writeAcceptedLoss(ctx, e)
}

func (c *call) writeAcceptedLoss(ctx context.Context, e catalog.Entry) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	err := catalog.WriteAcceptedLoss(ctx, c.Connect, e)
	if errclass.Denied(err) {
		return errNotAdministrator
	}
	return err
}
