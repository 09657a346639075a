package cdc

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"

	"ottla.dev/ottla/connect"
)

// If a source skips a row, the topic stays wrong until it is repaired. A log line or a warning in memory would be gone
// after the next restart, and the task would look healthy. So warnings about a topic's content are stored in the
// offset, and last until the topic is correct again.
//
// A fault can recur while the table is being read again, in a row that the reading has passed. So the start of a
// reading flags the table's warnings, a recurrence clears the flag, and the end removes only the warnings that are
// still flagged.

// maxWarnings bounds the warnings that name a table, because they are part of each offset.
const maxWarnings = 50

// Warning reports that a topic differs from its table.
type Warning struct {
	Fault  Fault
	Table  TableID
	Column string // empty unless the fault is in the values of one column
	// Message names the table, the column and the cause, and the remedy if that takes more than reading the table
	// again. It must not contain values or secrets.
	Message string
	// Incurable is set if the fault would occur again in a reading, as ChangedValues does. It starts no repair.
	Incurable bool
	// Customary is set if the fault is repaired also for a connector whose offset lacks repairState.New. Such a
	// connector has no automatic repairs, but has always repaired this fault.
	Customary bool
	// HasAllInserts is set if no insert is missing from the topic, which OutdatedRows implies. Such a fault is harmless
	// for an outbox table, whose inserts are its messages.
	HasAllInserts bool
	// LacksRows is set if a topic with StaleRows is also known to lack rows, so that SQL warns during the repair.
	LacksRows bool
}

// storedWarning is the form of a Warning in an offset. An entry without a table summarizes the warnings beyond
// maxWarnings.
type storedWarning struct {
	Fault     Fault  `json:"fault"`
	Namespace string `json:"namespace,omitempty"`
	Table     string `json:"table,omitempty"`
	Column    string `json:"column,omitempty"`
	Message   string `json:"message"`
	Incurable bool   `json:"incurable,omitempty"`
	// Rereading is set if a reading of the whole table has started since the fault last occurred.
	Rereading bool `json:"rereading,omitempty"`
	// Repairing is like Rereading, for a repair. It is separate because a plain reading deletes no stale keys, so its
	// end must not end such a warning.
	Repairing bool `json:"repairing,omitempty"`
}

func (s storedWarning) id() TableID { return TableID{Namespace: s.Namespace, Name: s.Table} }

func (s storedWarning) concerns(id TableID) bool { return s.id() == id }

// curable reports whether reading the table again is likely to end the warning.
func (s storedWarning) curable() bool {
	return !s.Incurable && s.Fault != ChangedValues && s.Table != ""
}

// sameAs reports whether two warnings are duplicates. A column gets only one warning for each kind of fault, even if
// the messages differ.
func (s storedWarning) sameAs(other storedWarning) bool {
	samePlace := s.Namespace == other.Namespace && s.Table == other.Table && s.Column == other.Column
	return s.Fault == other.Fault && samePlace && (s.Column != "" || s.Message == other.Message)
}

// Warnings are the lasting warnings of a task. They belong to its goroutine.
//
// A source puts Stored into each offset, as the member ottla_warnings, and shows Messages in its status. It
// adds a warning before it takes the position of the affected record, so no restart gets past that record
// without the warning. A warning ends when its topic is repaired, when the task starts with a configuration
// that ignores its fault, or with the offset.
type Warnings struct {
	cfg    connect.Config
	log    *slog.Logger
	list   []storedWarning
	stored string
	// repairs learns of each curable fault.
	repairs *Repairs
	// unlisted are the tables whose warnings were only logged in this run, because the list was full.
	unlisted map[TableID]bool
	// hidesRows has the tables of SetHidesRows.
	hidesRows map[TableID]bool
}

func newWarnings(s *Settings, log *slog.Logger) *Warnings {
	return &Warnings{cfg: s.cfg, log: log, unlisted: map[TableID]bool{}, hidesRows: map[TableID]bool{}}
}

// Restore loads the warnings from an offset, and drops the warnings whose fault the configuration ignores. If it
// dropped any, dismissed is true, and the source must store its offset again.
func (w *Warnings) Restore(stored string) (dismissed bool, err error) {
	if stored == "" {
		return false, nil
	}
	if err := json.Unmarshal([]byte(stored), &w.list); err != nil {
		return false, fmt.Errorf("invalid member ottla_warnings of the offset: %w; remove it", err)
	}
	w.stored = stored
	return w.remove(func(s storedWarning) bool { return reactionTo(s.Fault, w.cfg) == reactIgnore }), nil
}

// Stored returns the warnings as an offset has them, or "" if there are none.
func (w *Warnings) Stored() string { return w.stored }

// Messages returns the warnings for the task's status. Each says how it ends.
func (w *Warnings) Messages() (messages []string) {
	for _, s := range w.list {
		obstacle, end := w.repairs.remedy(s)
		property, silent := s.Fault.property()
		messages = append(messages, fmt.Sprintf("%s%s. This warning ends with %s, or one start with %s=%s",
			s.Message, obstacle, end, property, silent))
	}
	return slices.Concat(messages, w.repairs.unlisted(w.list), w.repairs.outdatedTopics(), w.repairs.endedWarnings())
}

// Tolerate applies the policy to a fault. It returns false if the configuration asks the task to fail,
// and otherwise adds the warning.
func (w *Warnings) Tolerate(warning Warning) bool {
	if reactionTo(warning.Fault, w.cfg) == reactFail {
		return false
	}
	w.Add(warning)
	return true
}

// Add records a fault at which the task continues, unless the configuration ignores it. If the fault is curable and
// repairs are automatic, it also schedules a repair.
func (w *Warnings) Add(warning Warning) {
	if !w.isHarmlessForOutbox(warning) && !w.repairs.Skipped(warning.Table) {
		w.record(warning, warning.stored().curable() && w.repairs.noteFault(warning))
	}
}

// isHarmlessForOutbox reports whether a fault concerns an outbox table and loses none of its messages.
func (w *Warnings) isHarmlessForOutbox(warning Warning) bool {
	hasAllInserts := warning.HasAllInserts || warning.Fault == OutdatedRows
	return hasAllInserts && w.repairs.IsOutbox(warning.Table)
}

func (w Warning) stored() storedWarning {
	return storedWarning{
		Fault:     w.Fault,
		Namespace: w.Table.Namespace,
		Table:     w.Table.Name,
		Column:    w.Column,
		Message:   w.Message,
		Incurable: w.Incurable,
	}
}

// record stores a warning without scheduling a repair. hasJob is set if the table has a repair job, which keeps it in
// the status even if the list of warnings is full.
func (w *Warnings) record(warning Warning, hasJob bool) {
	if reactionTo(warning.Fault, w.cfg) == reactIgnore {
		return
	}
	added := warning.stored()
	if i := slices.IndexFunc(w.list, added.sameAs); i >= 0 {
		// The fault has recurred. Clear the flags, because a reading in progress may already have passed the row.
		if w.list[i].Rereading || w.list[i].Repairing || w.list[i].Incurable != added.Incurable {
			w.list[i] = added
			w.encode()
		}
		return
	}

	full := len(w.list) >= maxWarnings
	// A warning that is not stored cannot be recognized as a duplicate, so log it only once for each table.
	if !full || !w.unlisted[warning.Table] {
		w.log.Warn("change capture needs attention", "table", warning.Table.String(), "reason", warning.Message)
	}
	if full {
		w.unlisted[warning.Table] = true
		if hasJob {
			return
		}
		added = storedWarning{
			Fault:   warning.Fault,
			Message: "more topics differ from their tables than the status can list; the worker's log names them",
		}
	}
	if !slices.Contains(w.list, added) {
		w.list = append(w.list, added)
		w.encode()
	}
}

// SetHidesRows notes whether the database may hide rows of a table from queries, as with row-level security. A
// snapshot of such a table ends no warning.
func (w *Warnings) SetHidesRows(id TableID, hides bool) {
	if hides {
		w.hidesRows[id] = true
	} else {
		delete(w.hidesRows, id)
	}
}

// BeginRead notes that a snapshot starts to read all rows of a table, from the first.
func (w *Warnings) BeginRead(id TableID) {
	for i, s := range w.list {
		// A snapshot deletes no keys, so it cannot end a StaleRows warning.
		if s.concerns(id) && s.Fault != StaleRows && !s.Rereading && !w.hidesRows[id] {
			w.list[i].Rereading = true
			w.encode()
		}
	}
}

// EndRead ends the warnings whose faults have not recurred since BeginRead, which an earlier run may have called. The
// source must call it before it takes the next position, and only when at most the table's last row remains to be
// emitted.
func (w *Warnings) EndRead(id TableID) {
	if w.remove(func(s storedWarning) bool { return s.concerns(id) && s.Rereading }) {
		w.repairs.noteRead(id)
	}
}

// beginRepair is BeginRead for a reading that also removes the keys that are gone.
func (w *Warnings) beginRepair(id TableID) {
	for i, s := range w.list {
		if s.concerns(id) {
			w.list[i].Repairing = true
		}
	}
	w.encode()
}

// endRepair ends the warnings whose faults have not occurred again since beginRepair.
func (w *Warnings) endRepair(id TableID) {
	w.remove(func(s storedWarning) bool { return s.concerns(id) && s.Repairing })
}

func (w *Warnings) hasStaleRows(id TableID) bool {
	return slices.ContainsFunc(w.list, func(s storedWarning) bool { return s.concerns(id) && s.Fault == StaleRows })
}

// truncated ends the warnings of a table whose topic has got a truncate event. It reports whether there were any.
func (w *Warnings) truncated(id TableID) bool {
	return w.remove(func(s storedWarning) bool { return s.concerns(id) })
}

func (w *Warnings) remove(ended func(storedWarning) bool) (removed bool) {
	before := len(w.list)
	w.list = slices.DeleteFunc(w.list, ended)
	if len(w.list) == before {
		return false
	}
	w.encode()
	return true
}

func (w *Warnings) encode() {
	w.stored = ""
	if len(w.list) > 0 {
		text, _ := json.Marshal(w.list) // strings always encode
		w.stored = string(text)
	}
}
