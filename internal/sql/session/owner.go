package session

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// takeOver makes the session's user the owner of a materialized view or persistent query, as is needed after the
// deletion of its owner. The entry keeps its key, so the query goes on with its state and its offsets.
func (c *call) takeOver(ctx context.Context, s syntax.Statement) (string, error) {
	entries, err := c.administer(ctx)
	if err != nil {
		return "", err
	}
	e, found := resolve(entries, s.Name)
	switch {
	case !found:
		return missing(s, catalog.Insert)
	case !e.IsQuery():
		return "", syntax.CodedErrorf(sqlstate.WrongObjectType, s.Source, s.Name.Span,
			"%q is a %s, which has no owner", e.Name, noun(e.Kind))
	case e.Dropping:
		return exists(s, e)
	case e.Version > catalog.Version: // writing the entry again would drop the members that this release lacks
		return "", fmt.Errorf("%s has the unknown version %d; upgrade this program", e.Name, e.Version)
	}
	plan, err := sql.DecodePlan(e.Plan)
	if err != nil {
		return "", err
	}
	e.Ownership = catalog.Ownership{}
	if err := catalog.Sign(ctx, c.client, c.Timeout, &e); err != nil {
		return "", fmt.Errorf("cannot record the owner of %s: %w", e.Name, err)
	}
	if e.Ownership.Signature == "" {
		return "", syntax.CodedErrorf(sqlstate.ObjectNotInPrerequisiteState, s.Source, s.Name.Span,
			"the queries of this cluster have no owners; they run with the credentials of their runner")
	}
	if _, err := c.write(ctx, e, false); err != nil {
		return "", err
	}
	return fmt.Sprintf("The %s %s reads %s with your rights.", noun(e.Kind), e.Name, inputsOf(plan)), nil
}

// inputsOf lists the topics that a plan reads. They come from the plan, because that is what a runner executes.
func inputsOf(plan *sql.Plan) string {
	var topics []string
	for _, sub := range plan.Topology(sql.TaskOptions{}).Subtopologies {
		for _, input := range sub.Inputs {
			if !input.Internal {
				topics = append(topics, input.Topic)
			}
		}
	}
	slices.Sort(topics)
	return strings.Join(topics, ", ")
}
