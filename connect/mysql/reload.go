package mysql

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// judge decides about the changes of a statement, and returns an error if the task must stop before it.
// Where it can, it corrects a topic with an incremental snapshot, and with a truncate event for each of
// the tables that it returns.
func (s *stream) judge(changes []ddl.Change) (truncated []cdc.TableID, err error) {
	mode := s.cfg.String(divergenceProperty)
	if mode == "ignore" {
		return nil, nil
	}
	var uncorrected []cdc.TableID
	for _, change := range changes {
		for _, d := range s.divergences(change) {
			obstacle := s.correct(d)
			if obstacle == "" {
				if d.stale && !slices.Contains(truncated, d.table) {
					truncated = append(truncated, d.table)
				}
				continue
			}

			uncorrected = append(uncorrected, d.table)
			warning := d.warning(obstacle)
			// The configuration does not ask for a topic that equals the table.
			tolerated := d.tolerable && (s.Skips(cdc.Truncate) || !s.mirrors(d.table))
			if tolerated && mode == "adaptive" {
				s.emitter.Warnings.Add(warning)
			} else if !s.emitter.Warnings.Tolerate(warning) {
				return nil, warning.Fault.Stop(fmt.Errorf("%s; %s", warning.Message, reloadingSteps))
			}
		}
	}
	// A truncate event would end the warning of a table that the same statement leaves different.
	return slices.DeleteFunc(truncated, func(id cdc.TableID) bool { return slices.Contains(uncorrected, id) }), nil
}

// mirrors reports whether a table's topic is meant to have all its rows, and not only their changes.
func (s *settings) mirrors(id cdc.TableID) bool {
	return s.readsRows() && s.SnapshotTables.Match(id.String())
}

// correct requests the rows that end a divergence. If it cannot be ended, correct returns the reason.
func (s *stream) correct(d divergence) (obstacle string) {
	mode := s.cfg.String(divergenceProperty)
	readsAgain := mode == "correct" || mode == "adaptive"
	switch {
	case d.stale && s.Skips(cdc.Truncate):
		return "skipped.operations contains t"
	case d.stale && d.missing && !readsAgain:
		return divergenceProperty + " is " + mode
	case d.missing:
		return s.requestRows(d.table)
	}
	return ""
}

// requestRows starts an incremental snapshot of a table. If it cannot, it returns the reason.
func (s *stream) requestRows(id cdc.TableID) (obstacle string) {
	hasGTIDs := s.mariaDB || s.done != nil && s.variables["gtid_mode"] == "ON"
	writesWatermarks := len(s.signalTables) > 0 && !s.cfg.Bool("read.only")
	switch {
	case !s.mirrors(id) || s.SelectOverride(id) != "":
		return "snapshots do not read all rows of the table"
	case !hasGTIDs && !writesWatermarks:
		return "an incremental snapshot needs gtid_mode=ON or " + signalProperty
	case !s.hasSortKey(s.catalog.Table(id)):
		return "the table has no known key by which an incremental snapshot can read it"
	}
	next, err := s.requests.Add(incremental.Request{Schema: id.Namespace, Table: id.Name, Required: true})
	if err != nil {
		return err.Error()
	}
	s.requests = next
	return ""
}

// hasSortKey reports whether a table can be read in chunks. definition may be nil.
func (s *stream) hasSortKey(definition *ddl.Table) bool {
	if definition == nil {
		return false
	}
	t, err := s.describeTable(definition, s.sourceSchema)
	return err == nil && (&chunk{table: t}).chooseKey("") == nil
}

// abandon ends the snapshot of a table that cannot be read. A topic may then lack rows.
func (s *stream) abandon(cause error) error {
	r := s.requests.Tables[0]
	switch {
	case r.Required && (s.catalog.Table(r.ID()) == nil || !s.captures(r.ID())): // its topic no longer has a table
	case r.Required:
		problem := fmt.Errorf("cannot read the rows that the topic of %s lacks after a DDL statement: %w",
			r.ID(), cause)
		if !s.emitter.Warnings.Tolerate(cdc.Warning{Fault: cdc.MissingRows, Table: r.ID(), Message: problem.Error()}) {
			return cdc.MissingRows.Stop(problem)
		}
	default:
		s.warn(r.Abandoned(cause))
	}
	s.finishTable()
	return nil
}
