package task

import (
	"context"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
)

// A connector's Verify function compares only the tables that it finds. If a source skips one of ten tables, or a sink
// has never created the table for a topic, the other nine would match and the copy would be reported as equal. This
// file adds a result for each such table or topic. Its Limits, the reasons why a comparison is incomplete, keep the
// verification from reporting equality.

// listTables returns the tables that a source can read, and the reason for each other table that it should capture.
func (c *Capture) listTables(ctx context.Context) ([]repair.Table, map[string]string, error) {
	var tables []repair.Table
	var absent map[string]string
	err := c.call(ctx, func(ctx context.Context, s repair.Source, done func(error)) {
		var err error
		tables, err = s.Resolve(ctx, nil)
		absent = s.Absent(tables)
		done(err)
	})
	if err != nil {
		return nil, nil, err
	}

	// The task's status has more precise reasons, and shows the tables that exist but are skipped.
	for _, t := range c.Meter.Details().Tables {
		hasName := func(table repair.Table) bool { return table.String() == t.Table }
		if t.State == connectstatus.TableSkipped {
			tables = slices.DeleteFunc(tables, hasName)
		}
		if !slices.ContainsFunc(tables, hasName) {
			// A name that comes from the include list is in lower case.
			delete(absent, strings.ToLower(t.Table))
			absent[t.Table] = t.String()
		}
	}
	return tables, absent, nil
}

// withAbsentTables adds a result for each table that a source could not read.
func (v *verifier) withAbsentTables(results []connect.Comparison) []connect.Comparison {
	for _, name := range slices.Sorted(maps.Keys(v.absent)) {
		results = append(results, connect.Comparison{Table: name, Limits: []string{v.absent[name]}})
	}
	return results
}

// withAllTopics adds a result for each topic that a sink has left out, and a limit to the tables of held topics.
func (v *verifier) withAllTopics(
	ctx context.Context, topics []string, results []connect.Comparison,
) ([]connect.Comparison, error) {
	named := map[string]bool{}
	for _, result := range results {
		for _, topic := range result.Topics {
			named[topic] = true
		}
	}
	if len(results) > 0 && len(named) == 0 { // the connector does not tell which topics its tables have
		return results, nil
	}
	others := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return named[topic] })
	ranges, err := v.partitions(ctx, others...)
	if err != nil {
		return nil, err
	}
	for _, topic := range others {
		result := connect.Comparison{Topics: []string{topic}}
		// A topic that has never had a record needs no table.
		if slices.ContainsFunc(ranges, func(r connect.PartitionRange) bool { return r.Topic == topic && r.End > 0 }) {
			result.Limits = []string{"no table of the sink has the records of topic " + topic}
		}
		results = append(results, result)
	}
	for _, held := range v.options.Held() {
		for i := range results {
			if slices.Contains(results[i].Topics, held.Table) {
				results[i].Limits = append(results[i].Limits, held.String())
			}
		}
	}
	return results, nil
}

// withoutHeld returns the ranges of the topics that the sink does not hold.
func (v *verifier) withoutHeld(ranges []connect.PartitionRange) []connect.PartitionRange {
	held := v.options.Held()
	return slices.DeleteFunc(slices.Clone(ranges), func(r connect.PartitionRange) bool {
		return slices.ContainsFunc(held, func(t connectstatus.Table) bool { return t.Table == r.Topic })
	})
}
