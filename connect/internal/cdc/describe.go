package cdc

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"ottla.dev/ottla/connect"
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
