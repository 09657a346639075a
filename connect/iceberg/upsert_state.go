package iceberg

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"

	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
)

const statePrefix = "ottla.upserts."

// severalSources is upsertState.Source once the events of a second table have arrived.
const severalSources = "*"

// upsertState is what the sink must remember about an upsert table across restarts, besides its offsets. For example,
// the table keeps a column that the source has dropped. If the source adds a column of that name again, only Dropped
// tells a new task that the old values are stale.
//
// Each commit stores the state as JSON in a table property, atomically with the rows. docs/formats/iceberg-upserts.md
// describes each member.
type upsertState struct {
	// KeyColumns are the ID columns if they were taken from the record key.
	KeyColumns []string `json:"key-columns,omitempty"`
	// FormerKeys are the earlier KeyColumns of a table that has followed a new primary key.
	FormerKeys [][]string `json:"former-keys,omitempty"`
	// KeyIsNotID is set once a record key without fields has differed from the ID of its row. A tombstone then cannot
	// name a row.
	KeyIsNotID bool `json:"key-is-not-id,omitempty"`

	// Events is set once there has been a Debezium change event. The next fields describe these events: their source
	// tables, their highest log position, and the time of the last truncation.
	Events       bool              `json:"events,omitempty"`
	Source       string            `json:"source,omitempty"`
	Writers      rowchange.Writers `json:"writers,omitzero"`
	Position     sourcePosition    `json:"position,omitzero"` // the highest
	TruncatedAt  int64             `json:"truncated-at,omitempty"`
	WholeUpdates bool              `json:"whole-updates,omitempty"` // an update of MongoDB has had its document

	// Fields and Dropped are the names of the current and the former fields of records with a schema.
	Fields  []string `json:"fields,omitempty"`
	Dropped []string `json:"dropped,omitempty"`
	// Defaults has the values that old rows got in added columns, by field ID, in Iceberg's binary form.
	Defaults map[int][]byte `json:"defaults,omitempty"`
	// OldValues is upsertTask.oldValues, for the tables that get an added column only after a restart.
	OldValues map[string]announcement `json:"old-values,omitempty"`

	// Latest is the time of the latest change, in nanoseconds.
	Latest int64 `json:"latest,omitempty"`
	// Timelines show from where to read each partition again for the changes after a time, by partitionKey.
	Timelines map[string]timeline `json:"timelines,omitempty"`
	// CaughtUpMs is a time before which the table has all records.
	CaughtUpMs int64 `json:"caught-up-ms"`
	// Starts has the offsets before which partitions had no records, or the user has accepted their loss.
	Starts map[string]int64 `json:"starts,omitempty"`
}

// sourceWith returns the value that Source has after an event of the source table id.
func (s *upsertState) sourceWith(id rowchange.TableID) string {
	name := strings.Join([]string{id.Server, id.Database, id.Schema, id.Table}, ".")
	if s.Source == "" || s.Source == name {
		return name
	}
	return severalSources
}

func (u *upserter) stateProperty() string {
	return statePrefix + u.table.writerName()
}

// stateText returns the state that the loaded table has, or "".
func (u *upserter) stateText() string {
	t := u.table
	if t.meta == nil {
		return ""
	}
	m := t.meta.Metadata
	text := m.Properties[u.stateProperty()]
	if head := m.Base(t.settings.branch); text != "" && rolledBack(m, head, t.offsets.Sequence) {
		// A rollback does not reset table properties. Discard the state, because it may list an added column as filled
		// although the restored rows lack its values.
		return ""
	}
	return text
}

// loadState reads the state from the loaded table.
func (u *upserter) loadState() error {
	text := u.stateText()
	// Without a stored state, the last commit or else the task's start stands in for the time of catching up.
	state := upsertState{CaughtUpMs: u.task.startedAt.UnixMilli()}
	if stored := u.table.offsets; stored.TimeMs > 0 {
		state.CaughtUpMs = stored.TimeMs
	}
	if text != "" {
		if err := json.Unmarshal([]byte(text), &state); err != nil {
			return fmt.Errorf("invalid table property %s: %w", u.stateProperty(), err)
		}
	}
	state.completeTimelines(u.table.offsets)
	u.state = state
	u.storedState = text
	// Drop everything that was derived from the former state.
	u.columns = columnPlan{}
	u.keys = tableKeys{}
	u.checkedRow = nil
	return errors.Join(u.owners.reset(), u.versions.reset(&u.state))
}

// completeTimelines adds a timeline for each partition that has offsets but no timeline. It starts at the stored
// offset, so the earlier changes are never read again. Their times are unknown, so any of them that retention has
// deleted would seem to supersede a late change.
// A timeline maps times to offsets, and shows from where to read a partition again to order a late change.
func (s *upsertState) completeTimelines(o offsets) {
	if s.Timelines == nil {
		s.Timelines = map[string]timeline{}
	}
	maps.DeleteFunc(s.Timelines, func(_ string, l timeline) bool { return len(l) == 0 })
	for key, m := range o.Partitions {
		if s.Timelines[key] == nil {
			s.Timelines[key] = timeline{{Offset: m.Next, Time: s.TruncatedAt}}
		}
	}
}

// encodeState returns the state for a commit of all staged changes.
func (u *upserter) encodeState() (string, error) {
	s := &u.state
	s.Latest = u.versions.highest
	u.extendTimelines()
	u.keepAnnouncements()
	s.CaughtUpMs = max(s.CaughtUpMs, u.task.caughtUp.UnixMilli())
	for tp, start := range u.task.starts {
		if !u.table.hasReceived(tp.Topic) {
			continue
		}
		if s.Starts == nil {
			s.Starts = map[string]int64{}
		}
		s.Starts[tp.String()] = start
	}
	text, err := json.Marshal(s)
	return string(text), err
}

// storeState stores the state of a batch that has needed no snapshot, because it only deletes keys without rows. The
// next task must know of these deletes, in case the rows arrive late in another partition.
func (u *upserter) storeState(ctx context.Context) error {
	t := u.table
	text := u.prepared.state
	// No commit was prepared, so the batch has changed nothing.
	if text == "" {
		return nil
	}
	return t.retry(ctx, func() error {
		// If the stored state has changed, another task or an earlier attempt has written it, and it must stay.
		if err := t.loadOnce(ctx); err != nil || u.stateText() != u.storedState {
			return err
		}
		var headID *int64
		if head := t.meta.Metadata.Head(t.settings.branch); head != nil {
			headID = &head.ID
		}
		// A commit of another task after the load would have stored a newer state, so require that the branch has not
		// moved.
		unchanged := iceberg.AssertRef(t.settings.branch, headID)
		if err := t.setProperties(ctx, map[string]string{u.stateProperty(): text}, unchanged); err != nil {
			return err
		}
		u.storedState = u.stateText()
		return nil
	})
}
