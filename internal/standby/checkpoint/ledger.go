package checkpoint

import (
	"context"
	"encoding/json"
	"fmt"

	"ottla.dev/ottla/internal/kafka/model"
)

// A ledger lists the group offsets that a standby has written in its own cluster.
//
// If the source deletes the group "billing", the standby must delete its copied offsets. But a local group that reads a
// mirror topic is missing from the source too, and must keep its offsets. So the Applier deletes only offsets that are
// in the ledger, and that still have the value that it wrote.
//
// The ledger is stored, so that another broker can take over. Only the groups and partitions are stored, because they
// rarely change, whereas the values change with every checkpoint. A loaded entry therefore has the value
// model.NoOffset, which matches any offset.
type ledger struct {
	stored  *Document
	written map[string]map[model.TopicIDPartition]model.Offset // nil until it is loaded
	unsaved bool
}

// load reads the stored ledger, unless it has done so before.
func (l *ledger) load(ctx context.Context) error {
	if l.written != nil {
		return nil
	}
	data, err := l.stored.Load(ctx)
	var stored storedLedger
	// There is no document before the first save, and the ledger then starts empty.
	if err == nil && data != nil {
		err = json.Unmarshal(data, &stored)
	}
	if err != nil {
		return fmt.Errorf("cannot read which group offsets the standby has written: %w", err)
	}
	// Set this only after a successful read, so that the next call tries again after an error.
	l.written = map[string]map[model.TopicIDPartition]model.Offset{}
	for group, topics := range stored {
		l.written[group] = byPartition(topics, func(index int32) (int32, model.Offset) { return index, model.NoOffset })
	}
	return nil
}

// save stores the ledger if an entry has been added or removed.
func (l *ledger) save(ctx context.Context) error {
	if !l.unsaved {
		return nil
	}
	stored := storedLedger{}
	for group, offsets := range l.written {
		stored[group] = byTopic(offsets, func(index int32, _ model.Offset) int32 { return index })
	}
	data, err := json.Marshal(stored)
	if err == nil {
		err = l.stored.Save(ctx, data)
	}
	if err != nil {
		return fmt.Errorf("cannot store which group offsets the standby has written: %w", err)
	}
	// After a failure the flag stays set, so the next call saves again.
	l.unsaved = false
	return nil
}

func (l *ledger) set(group string, id model.TopicIDPartition, offset model.Offset) {
	if l.written[group] == nil {
		l.written[group] = map[model.TopicIDPartition]model.Offset{}
	}
	_, known := l.written[group][id]
	// A new value of a known entry needs no save.
	l.unsaved = l.unsaved || !known
	l.written[group][id] = offset
}

func (l *ledger) forget(group string, id model.TopicIDPartition) {
	l.unsaved = true
	delete(l.written[group], id)
	if len(l.written[group]) == 0 {
		delete(l.written, group)
	}
}
