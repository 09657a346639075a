package worker

import (
	"context"
	"encoding/json"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// Before a change capture source exists, commands need to know which tables its filters select, with their topics and
// columns, for example to create the tables of a target. This file gets that list from Connector.Describe, for a
// validation with ?tables=true and for GET /connectors/NAME/tables.

// CapturedTable is the JSON form of a connect.CapturedTable.
type CapturedTable = restclient.CapturedTable

// describeTables returns the tables that a validated config captures. It returns nil if the connector does not capture
// tables or the config has errors. A failure is added to p.Problems.
func (w *Worker) describeTables(ctx context.Context, p *prepared) []CapturedTable {
	if p.Connector.Describe == nil || connect.Errors(p.Problems) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, validateTimeout)
	defer cancel()
	all := []CapturedTable{} // not nil, so that "no tables" appears in the response
	err := task.Protect(func() error {
		env := w.env(p, store.NoTask, nil)
		if _, exists := w.configs.Get(p.name); exists {
			env.Host = describingHost{Host: env.Host, worker: w, config: p}
		}
		tables, err := p.Connector.Describe(ctx, env)
		for i := 0; i < len(tables) && err == nil; i++ {
			var table CapturedTable
			table, err = newCapturedTable(tables[i])
			all = append(all, table)
		}
		return err
	})
	if err != nil {
		p.Fail("connector.class", "cannot describe the tables: %s", p.redact(err.Error()))
		return nil
	}
	return all
}

// describingHost lets an existing source read its offsets during Describe. A source whose tables have colliding topic
// names stores its choice of topics there, and the description must match that choice.
type describingHost struct {
	connect.Host
	worker *Worker
	config *prepared
}

// SourceOffsets returns the committed offsets, without their partitions.
func (h describingHost) SourceOffsets(ctx context.Context) (offsets []json.RawMessage, _ error) {
	stored, err := h.worker.readOffsets(ctx, h.config)
	for _, o := range stored {
		offsets = append(offsets, o.Offset)
	}
	return offsets, err
}

func newCapturedTable(t connect.CapturedTable) (out CapturedTable, err error) {
	out = CapturedTable{
		Name: t.Name, Topic: t.Topic, Empty: t.Empty, KeepHistory: t.KeepHistory,
		Database: t.Database, Schema: t.Schema, Table: t.Table, Rows: t.Rows, Skipped: t.Skipped,
		Unqualified: t.Unqualified,
	}
	for _, c := range t.Comparisons {
		out.Comparisons = append(out.Comparisons, restclient.Comparison(c))
	}
	if t.Key != nil {
		out.Key, err = convert.AppendJSONSchema(nil, t.Key)
	}
	if t.Row != nil && err == nil {
		out.Row, err = convert.AppendJSONSchema(nil, t.Row)
	}
	return out, err
}
