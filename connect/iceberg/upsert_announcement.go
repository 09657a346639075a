package iceberg

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// After ADD COLUMN n DEFAULT 5, the source connector announces in a record header that the existing rows have n=5. Only
// one record has the header, but its topic may be routed to several tables. If that record goes to db.eu, the table
// db.us needs the value only at its own next record, possibly after a restart. So each commit stores the last
// announcement of a topic in the table's state, where a later task can find it for the topic's other tables.

// An announcement is a cdc.OldValuesHeader, and the time of its change.
type announcement struct {
	Header string `json:"header"`
	Time   int64  `json:"time"`
}

// keepAnnouncements adds the task's announcements for the table's topics to the state.
func (u *upserter) keepAnnouncements() {
	for topic, a := range u.task.oldValues {
		if !u.table.hasReceived(topic) {
			continue
		}
		if u.state.OldValues == nil {
			u.state.OldValues = map[string]announcement{}
		}
		u.state.OldValues[topic] = a
	}
}

// announcedOldValues returns the last announcement of a topic, which an earlier task may have read, or nil.
func (k *upsertTask) announcedOldValues(ctx context.Context, topic string) (*connect.Struct, error) {
	last, found := k.oldValues[topic]
	// This task has not seen the header. Use the newest announcement that any table of the topic has stored.
	if !found {
		tables, err := k.sink.tablesOf(ctx, topic)
		if err != nil {
			return nil, err
		}
		for _, t := range tables {
			u := t.mode.(*upserter)
			// The table may have been loaded again since its state was last parsed.
			if err := u.refreshState(); err != nil {
				return nil, err
			}
			if stored, ok := u.state.OldValues[topic]; ok && stored.Time >= last.Time {
				last = stored
			}
		}
	}
	if last.Header == "" {
		return nil, nil
	}
	announced, err := cdc.ParseOldValues(last.Header)
	if err != nil {
		return nil, fmt.Errorf("invalid header %s: %w", cdc.OldValuesHeader, err)
	}
	return announced, nil
}
