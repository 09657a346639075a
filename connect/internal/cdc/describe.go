package cdc

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
)

// Connector.Describe lists the captured tables and their topics without running a task. A topic does not always follow
// from the table's name: if two names map to one topic, the task has given a table a suffix and stored that choice in
// its offset. This file reads the offset and runs the task's own logic, so that both arrive at the same topics.

// offsetHost is implemented by the worker's connect.Host during Describe, if the connector exists.
type offsetHost interface {
	SourceOffsets(ctx context.Context) ([]json.RawMessage, error)
}

// StoredOffsets returns the connector's offsets during Describe. There are none if it does not exist yet.
func StoredOffsets(ctx context.Context, env connect.Env) ([]json.RawMessage, error) {
	host, ok := env.Host.(offsetHost)
	if !ok {
		return nil, nil
	}
	offsets, err := host.SourceOffsets(ctx)
	if err != nil {
		return nil, fmt.Errorf("cannot read the connector's offsets: %w", err)
	}
	return offsets, nil
}

// InBackground reports whether the worker describes the tables by itself, while applications may be migrating them.
// The description must then hold no lock on one table while it waits for another, or else the database might end a
// deadlock by aborting the migration. It may report a table as not empty if hasRecords is true for its topic.
func InBackground(env connect.Env) (hasRecords func(topic string) bool, ok bool) {
	host, ok := env.Host.(interface{ HasRecords(topic string) bool })
	if !ok {
		return func(string) bool { return false }, false
	}
	return host.HasRecords, true
}

// Redefined reports to the worker that tables may have been created or altered, so that it describes them again.
func (e *Emitter) Redefined() {
	if worker, ok := e.task.(repair.TableWatcher); ok && e.Repairs.streaming {
		worker.TablesChanged()
	}
}

// AssignTopics gives described tables the topics that the connector's task would give them, which may have a suffix.
// ids is parallel to tables.
func (s *Settings) AssignTopics(
	ctx context.Context, env connect.Env, ids []TableID, tables []connect.CapturedTable,
) error {
	offsets, err := StoredOffsets(ctx, env)
	if err != nil {
		return err
	}
	var stored struct {
		Repairs string `json:"ottla_repairs"`
	}
	for _, offset := range offsets {
		if err := json.Unmarshal(offset, &stored); err != nil {
			return fmt.Errorf("invalid offset: %w", err)
		}
	}

	// This emitter has no task, and its state is not stored.
	env.Log = slog.New(slog.DiscardHandler)
	e := NewEmitter(s, "", env, nil)
	// A connector without offsets will start as strict. Otherwise Restore takes the flag from the offset.
	e.Repairs.state.Strict = len(offsets) == 0
	if err := e.Repairs.Restore(stored.Repairs, true); err != nil {
		return err
	}
	_ = e.ClaimTopics(ids) // if the task would fail at a shared topic, the result shows that topic twice
	for i, id := range ids {
		tables[i].Topic = e.topicOf(id, tables[i].Topic)
	}
	return nil
}
