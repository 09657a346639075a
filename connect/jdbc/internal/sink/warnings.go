package sink

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/text/warnlist"
)

// The task's status has two kinds of warnings. A condition, such as a column that cannot be widened, is kept only in
// memory, because the next task meets it again. A loss, such as a skipped update, shows in no later record, so its
// warning must be stored, or a restart would make the table look correct.
//
// The worker stores the warning for a skipped record with the record's offset. That is not enough for the old rows of
// an added column: the column is added only once, so after a crash before the next offset commit, the repeated record
// would not raise the warning again. Such a warning goes into a table of the target database, and is stored with an
// offset only if the sink cannot write that table.

// The kinds of the warnings that are stored with an offset.
const (
	lossCascade   = "cascade"   // a foreign key may have deleted rows that the source has
	lossDropped   = "dropped"   // the table was missing, and lacks earlier rows
	lossOldRows   = "oldrows"   // old rows may have a wrong value in an added column
	lossUnfilled  = "unfilled"  // old rows have null in an added required column
	lossPatch     = "patch"     // a MongoDB update came without its document
	lossRounded   = "rounded"   // a column has rounded or cut a value
	lossShared    = "shared"    // two source tables have the same key
	lossUnchanged = "unchanged" // a large value that an event leaves out is unknown
)

const (
	// maxWarnings limits the warnings in the status. The log has all of them.
	maxWarnings = 20
	// warningsTable is in users' databases, so its name and its columns must not change.
	warningsTable = "ottla_sink_warnings"
	// formerRemedy ends the warnings that an earlier release has stored in warningsTable.
	formerRemedy = "read the source table again with `ottla connect snapshot`"
)

type warnings struct {
	conditions []string
	stored     []string     // the losses in warningsTable
	pending    []columnLoss // the losses that are yet to be stored
	reported   []columnLoss // the losses that the worker stores, because warningsTable could not be written
	loaded     time.Time
}

// A columnLoss is a warning for warningsTable, about the old rows of an added column or of a dropped table.
type columnLoss struct {
	kind, message string
	partition     connect.TopicPartition // with whose offset the worker stores it
}

func (w *warnings) has(message string) bool {
	isIt := func(l columnLoss) bool { return l.message == message }
	return slices.Contains(w.conditions, message) || slices.Contains(w.stored, message) ||
		slices.ContainsFunc(w.pending, isIt) || slices.ContainsFunc(w.reported, isIt)
}

func (s *sink) hasStoredWarning(message func() string) bool {
	return len(s.warnings.stored) > 0 && s.warnings.has(message())
}

// warn logs a condition once, and keeps it in the task's status.
func (s *sink) warn(message string) {
	if !s.warnings.has(message) {
		s.warnings.conditions = append(s.warnings.conditions, message)
		s.env.Log.Warn(message)
		s.report("")
	}
}

// endWarning removes a condition from the task's status.
func (s *sink) endWarning(message string) {
	if i := slices.Index(s.warnings.conditions, message); i >= 0 {
		s.warnings.conditions = slices.Delete(s.warnings.conditions, i, i+1)
		s.report("")
	}
}

// warnOfLoss is warn for a loss that syncWarnings stores.
func (s *sink) warnOfLoss(kind, message string) {
	if !s.warnings.has(message) {
		s.warnings.pending = append(s.warnings.pending, columnLoss{kind: kind, message: message})
		s.env.Log.Warn(message)
		s.report("")
	}
}

// report publishes the task's status, with all warnings.
func (s *sink) report(activity string) {
	all := slices.Concat(s.waiting.warnings, s.warnings.conditions)
	for _, l := range s.warnings.pending {
		all = append(all, l.message)
	}
	for _, message := range s.warnings.stored {
		all = append(all, message+"; then delete this warning from the table "+warningsTable)
	}
	progress := connect.Progress{Activity: activity, Warnings: warnlist.Limit(all, maxWarnings, warnlist.InLog)}
	// The offsets have passed the rows that wait for a unique conflict to end, so the consumer lag does not show them.
	if n := len(s.waiting.warnings); n > 0 {
		progress.Gauges = map[string]float64{"tables_with_waiting_rows": float64(n)}
	}
	s.env.Host.Report(progress)
}

func (s *sink) warningsID() database.TableID {
	// In MySQL, the sink always qualifies a table with the database of the connection URL.
	if s.target.Dialect == database.MySQL {
		return database.TableID{Schema: s.target.Database, Name: warningsTable}
	}
	return database.TableID{Name: warningsTable}
}

// syncWarnings stores the new losses, and from time to time reads the table again, because users delete warnings and
// other tasks add them. It must not be called in a transaction. records must be from the current Put; they supply a
// partition that the task owns, with whose offset a warning can be stored instead.
func (s *sink) syncWarnings(ctx context.Context, records []*connect.SinkRecord) error {
	w := &s.warnings
	if len(w.pending) == 0 && time.Since(w.loaded) < catalogLifetime {
		return nil
	}
	if len(w.pending) > 0 {
		defer s.report("")
	}
	for len(w.pending) > 0 && len(records) > 0 {
		l := w.pending[0]
		if err := s.storeWarning(ctx, l.message); database.IsTransient(err) || ctx.Err() != nil {
			return fmt.Errorf("cannot store a warning: %w", cmp.Or(err, ctx.Err()))
		} else if err != nil {
			s.env.Log.Info("the warning is stored with the offsets instead", "table", warningsTable, "error", err)
			l.partition = records[0].Origin.TopicPartition
			w.reported = append(w.reported, l)
			s.losses.ReportIn(l.partition, l.kind, l.message)
		}
		w.pending = w.pending[1:]
	}
	return s.loadWarnings(ctx)
}

func (s *sink) storeWarning(ctx context.Context, message string) error {
	id := s.warningsID()
	table, err := s.conn.Describe(ctx, id)
	if err != nil {
		return err
	}
	var createErr error
	// The sink creates the table only if it may change the schema. Otherwise the user can create it.
	if table == nil && (s.create || s.evolve) {
		ddl := "CREATE TABLE " + s.conn.QuoteTable(id) + " (id char(64) PRIMARY KEY, connector text, message text)"
		// If another task has been faster, the insert still succeeds.
		createErr = s.conn.Exec(ctx, ddl+s.pick("", " CHARACTER SET utf8mb4", ""))
	}
	values := []string{s.warningID(message), s.env.Connector, message}
	for i, v := range values {
		values[i] = s.conn.Literal(v)
	}
	err = s.conn.Exec(ctx, fmt.Sprintf("INSERT INTO %s (id, connector, message) VALUES (%s) %s",
		s.conn.QuoteTable(id), strings.Join(values, ", "), s.unlessDuplicate()))
	if err != nil {
		return cmp.Or(createErr, err)
	}
	return nil
}

// unlessDuplicate returns the clause with which an insert into one of the sink's own tables keeps an existing row.
func (s *sink) unlessDuplicate() string {
	return s.pick("ON CONFLICT DO NOTHING", "ON DUPLICATE KEY UPDATE id = id", "ON CONFLICT DO NOTHING")
}

func (s *sink) warningID(message string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(s.env.Connector+"\x00"+message)))
}

// loadWarnings reads the connector's stored losses. It ignores errors other than an outage, because a database user who
// may not read the table has not written it either.
func (s *sink) loadWarnings(ctx context.Context) error {
	var stored []string
	table, err := s.conn.Describe(ctx, s.warningsID())
	if table != nil {
		query := "SELECT id, message FROM " + s.conn.QuoteTable(table.ID) + " ORDER BY message"
		err = s.conn.Query(ctx, query, nil, func(row []any) error {
			// Filter by the ID, a hash that includes the connector's name. The column connector may have a collation
			// that considers different names equal.
			if message := database.Text(row[1]); database.Text(row[0]) == s.warningID(message) {
				stored = append(stored, message)
			}
			return nil
		})
	}
	if database.IsTransient(err) {
		return fmt.Errorf("cannot read the table %s: %w", warningsTable, err)
	} else if err != nil {
		s.env.Log.Debug("cannot read the stored warnings", "table", warningsTable, "error", err)
	}
	s.warnings.loaded = time.Now()
	if !slices.Equal(stored, s.warnings.stored) {
		s.warnings.stored = stored
		s.report("")
	}
	return nil
}

// forgetWarning removes the warning of a loss that has been repaired, wherever it is stored.
func (s *sink) forgetWarning(ctx context.Context, message string) error {
	w := &s.warnings
	if slices.Contains(w.stored, message) {
		id := s.conn.Literal(s.warningID(message))
		if err := s.conn.Exec(ctx, "DELETE FROM "+s.conn.QuoteTable(s.warningsID())+" WHERE id = "+id); err != nil {
			return err
		}
	}
	isIt := func(l columnLoss) bool { return l.message == message }
	w.stored = slices.DeleteFunc(w.stored, func(other string) bool { return other == message })
	w.pending = slices.DeleteFunc(w.pending, isIt)
	if i := slices.IndexFunc(w.reported, isIt); i >= 0 {
		ended := w.reported[i]
		s.losses.Retract(ended.partition, ended.kind)
		w.reported = slices.Delete(w.reported, i, i+1)
		// The worker keeps one warning for all columns of a kind, so report the remaining columns again.
		for _, other := range w.reported {
			if other.kind == ended.kind {
				s.losses.ReportIn(other.partition, other.kind, other.message)
			}
		}
	}
	s.report("")
	return nil
}
