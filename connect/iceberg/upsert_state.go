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

// upsertState is what a table must remember of its records, beyond their offsets. Each commit stores it
// in a table property; docs/formats/iceberg-upserts.md describes it.
type upsertState struct {
	// KeyColumns are the ID columns if they were taken from the record key.
	KeyColumns []string `json:"key-columns,omitempty"`
	// FormerKeys are the earlier KeyColumns of a table that has followed a new primary key.
	FormerKeys [][]string `json:"former-keys,omitempty"`
	// KeyIsNotID is set once a plain record key has differed from the ID of its row.
	KeyIsNotID bool `json:"key-is-not-id,omitempty"`

	// Events is set once there has been a change event. The next fields describe those.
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

// sourceWith returns Source after an event of a table.
func (s *upsertState) sourceWith(id rowchange.TableID) string {
	name := strings.Join([]string{id.Server, id.Database, id.Schema, id.Table}, ".")
	if s.Source == "" || s.Source == name {
		return name
	}
	return severalSources
}

func (u *upserter) stateProperty() string {
	return statePrefix + u.table.writer()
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
		// The old rows may lack what the property says has been filled in.
		return ""
	}
	return text
}

// loadState replaces the state with that of the loaded table.
func (u *upserter) loadState() error {
	text := u.stateText()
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
	u.columns = columnPlan{}
	u.keys = tableKeys{}
	u.checkedRow = nil
	return errors.Join(u.owners.reset(), u.versions.reset(&u.state))
}

// completeTimelines gives a timeline to each partition that was committed without one. It starts at the end:
// the times of the earlier changes are unknown, so any that retention has deleted would seem to supersede a late one.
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
		if !u.table.reads(tp.Topic) {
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

// storeState stores the state of a prepared commit that has needed no snapshot, because it only deletes keys
// without rows. The next task must know of those deletes, in case their rows arrive late in another partition.
func (u *upserter) storeState(ctx context.Context) error {
	t := u.table
	text := u.prepared.state
	if text == "" {
		return nil
	}
	return t.retry(ctx, func() error {
		if err := t.loadOnce(ctx); err != nil || u.stateText() != u.storedState {
			return err
		}
		var headID *int64
		if head := t.meta.Metadata.Head(t.settings.branch); head != nil {
			headID = &head.ID
		}
		unchanged := iceberg.AssertRef(t.settings.branch, headID)
		if err := t.setProperties(ctx, map[string]string{u.stateProperty(): text}, unchanged); err != nil {
			return err
		}
		u.storedState = u.stateText()
		return nil
	})
}
