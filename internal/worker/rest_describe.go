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

// CapturedTable is a connect.CapturedTable in a Validation.
type CapturedTable = restclient.CapturedTable

// describeTables returns the tables that a validated config captures. It returns nil if the config has errors, to which
// it may add one, or if its class is not one of change capture.
func (w *Worker) describeTables(ctx context.Context, p *prepared) []CapturedTable {
	if p.Connector.Describe == nil || connect.Errors(p.Problems) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, validateTimeout)
	defer cancel()
	all := []CapturedTable{}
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

// describingHost lets an existing source read its offsets, which have the topics that it has chosen for its tables.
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
	}
	if t.Key != nil {
		out.Key, err = convert.AppendJSONSchema(nil, t.Key)
	}
	if t.Row != nil && err == nil {
		out.Row, err = convert.AppendJSONSchema(nil, t.Row)
	}
	return out, err
}
