package connectcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/text/human"
)

// This file verifies a copy from end to end: the database against its topics, and the topics against each target.

// A verifyStep is the verification of one connector. It ends with a result or an error.
type verifyStep struct {
	connector string
	isSource  bool                    // the later steps are its sinks
	reads     func(topic string) bool // nil if isSource is set
	id        string
	result    *connectstatus.Verification
	err       error
}

// verifySteps returns the steps for a name: its connector, unless it is a view, and then the sinks that copy it.
func verifySteps(ctx context.Context, c *rest.Client, name string) (steps []*verifyStep, _ error) {
	sinks, err := sinksOf(ctx, c, name)
	if err != nil && !restclient.IsNotFound(err) { // startStep explains a server that is no worker
		return nil, err
	}
	if _, isView := viewTopic(sinks); !isView {
		steps = append(steps, &verifyStep{connector: name, isSource: true})
	}
	for _, sink := range slices.Sorted(maps.Keys(sinks)) {
		steps = append(steps, &verifyStep{connector: sink, reads: subscriptionOf(sinks[sink])})
	}
	return steps, nil
}

func cancelSteps(ctx context.Context, c *rest.Client, steps []*verifyStep) (err error) {
	for _, step := range steps {
		err = errors.Join(err, c.Connect().CancelVerification(ctx, step.connector))
	}
	return err
}

// runSteps runs comparisons at the same time. Repairs run in order, because a sink is repaired from the topics.
// So do comparisons while the source is reading a table again, because a sink would be compared with a partial topic.
func runSteps(ctx context.Context, c *rest.Client, h command.Host, steps []*verifyStep, repair bool) {
	together := len(steps)
	if repair || len(steps) > 1 && isReadingAgain(ctx, c, steps[0].connector) {
		together = 1
	}
	var failed error
	for group := range slices.Chunk(steps, together) {
		if failed != nil {
			group[0].err = failed
			continue
		}
		for _, step := range group {
			startStep(ctx, c, step, repair)
		}
		for _, step := range group {
			finishStep(ctx, c, h, step)
		}
		// During the first copy, a sink's repair would delete the rows that the topics do not have yet.
		switch source := steps[0]; {
		case !repair:
		case source.err != nil:
			failed = fmt.Errorf("it was not repaired, because %s could not be verified", source.connector)
		case source.isSource && source.result.Missing > 0:
			failed = fmt.Errorf("it was not repaired, because the topics of %s still lack rows", source.connector)
		}
	}
	discountExtraRows(steps)
	addPendingTables(ctx, c, steps)
}

// addPendingTables adds the tables that `connect progress` calls pending to the sinks' results. A new, empty table has no
// topic, so a sink does not compare it, and would call a target without the table equal.
func addPendingTables(ctx context.Context, c *rest.Client, steps []*verifyStep) {
	source := steps[0]
	if len(steps) == 1 || !source.isSource || source.err != nil {
		return
	}
	// The source's result lacks a table that its task has yet to discover, so list the tables of the database.
	tables, err := c.Connect().Tables(ctx, source.connector)
	if err != nil {
		source.err = fmt.Errorf("cannot list its tables: %w", err)
		return
	}
	sortByName(tables)
	for _, sink := range steps[1:] {
		if sink.result == nil || sink.result.MoreTables > 0 { // a shortened result does not show what was compared
			continue
		}
		compared := comparedTopics(sink)
		for _, t := range tables {
			if t.Skipped != "" || compared[t.Topic] || !sink.reads(t.Topic) {
				continue
			}
			sink.result.Tables = append(sink.result.Tables, connectstatus.VerifiedTable{
				Table:  t.Name,
				Topics: []string{t.Topic},
				State:  connectstatus.VerifyLimited,
				Limits: []string{pendingDetail},
			})
			if sink.result.State == connectstatus.VerifyEqual {
				sink.result.State = connectstatus.VerifyLimited
			}
		}
	}
}

// comparedTopics returns the topics that the results of the steps list.
func comparedTopics(steps ...*verifyStep) map[string]bool {
	compared := map[string]bool{}
	for _, row := range rowsOfSteps(steps) {
		for _, topic := range row.Topics {
			compared[topic] = true
		}
	}
	return compared
}

// isReadingAgain reports whether a source has a repair under way.
func isReadingAgain(ctx context.Context, c *rest.Client, source string) bool {
	status, _ := c.Connect().Status(ctx, source) // startStep reports a worker's errors
	return len(status.Tasks) > 0 && slices.ContainsFunc(status.Tasks[0].Details.Tables, connectstatus.Table.BeingRead)
}

// discountExtraRows corrects the sinks' results for topics that lack rows of the source, as after a topic was deleted.
// A sink compares its target only with the topic, so it counts these valid rows as extra.
func discountExtraRows(steps []*verifyStep) {
	if !steps[0].isSource || steps[0].result == nil {
		return
	}
	lacksRows := func(topic string) bool {
		return slices.ContainsFunc(steps[0].result.Tables, func(t connectstatus.VerifiedTable) bool {
			return t.Missing > 0 && slices.Contains(t.Topics, topic)
		})
	}
	for _, sink := range steps[1:] {
		if sink.result == nil {
			continue
		}
		for i, t := range sink.result.Tables {
			if t.Extra > 0 && slices.ContainsFunc(t.Topics, lacksRows) {
				discountTable(sink.result, &sink.result.Tables[i])
			}
		}
	}
}

// discountTable turns the extra rows of one table of v into a limit of the comparison.
func discountTable(v *connectstatus.Verification, t *connectstatus.VerifiedTable) {
	t.Limits = append(t.Limits, fmt.Sprintf("its topic lacks rows of the source, so %s without a record may be "+
		"valid; --repair corrects the topic first", human.Count(t.Extra, "row", "rows")))
	t.Keys = slices.DeleteFunc(t.Keys, func(k connectstatus.DifferingKey) bool { return k.Kind == "extra" })
	v.Extra -= t.Extra
	t.Extra = 0
	if t.Differences() == 0 {
		t.State = connectstatus.VerifyLimited
		t.Advice = nil // it is about deleting the rows
	}
	if v.Differences() == 0 {
		v.State = connectstatus.VerifyLimited
	}
}

func rowsOfSteps(steps []*verifyStep) (rows []verifyRow) {
	for _, step := range steps {
		if step.result == nil {
			continue
		}
		for _, row := range verifyRows(step.result) {
			if len(steps) > 1 {
				row.Connector = step.connector
			}
			rows = append(rows, row)
		}
	}
	return rows
}

// verdictOfSteps is verdict for all steps. A difference decides the exit code, even if another step has no result.
func verdictOfSteps(h command.Host, steps []*verifyStep) error {
	if names := tablesWithoutTarget(steps); len(names) > 0 {
		h.Warn("no target gets %s; to add them, repeat `%s connect capture` with --to", listTables(names), h.Name())
	}
	code := exitUnverified
	var faults []error
	for _, step := range steps {
		if step.err != nil {
			faults = append(faults, fmt.Errorf("connector %s: %w", output.Escape(step.connector), step.err))
			continue
		}
		faults = append(faults, verdict(h, step.connector, step.result))
		if step.result.State == connectstatus.VerifyDiffers {
			code = exitDiffers
		}
	}
	if err := errors.Join(faults...); err != nil {
		return command.ExitError(code, err)
	}
	return nil
}

// tablesWithoutTarget returns the tables with rows that the first step has compared, but no later step.
func tablesWithoutTarget(steps []*verifyStep) (names []string) {
	isIncomplete := func(step *verifyStep) bool { return step.result == nil || step.result.MoreTables > 0 }
	if len(steps) == 1 || slices.ContainsFunc(steps, isIncomplete) {
		return nil
	}
	compared := comparedTopics(steps[1:]...)
	for _, t := range steps[0].result.Tables {
		if t.Equal > 0 && !slices.ContainsFunc(t.Topics, func(topic string) bool { return compared[topic] }) {
			names = append(names, t.Name())
		}
	}
	return names
}
