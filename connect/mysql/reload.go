package mysql

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// verdict is what the stream does about the divergences of a statement.
type verdict struct {
	warnings  []string
	truncated []cdc.TableID // the tables that get a truncate event
}

// judge decides about the changes of a statement, and returns an error if the task must stop before it.
// Where it can, it corrects a topic with a truncate event and an incremental snapshot.
func (s *stream) judge(changes []ddl.Change) (v verdict, err error) {
	mode := s.cfg.String(divergenceProperty)
	if mode == "ignore" {
		return v, nil
	}
	for _, change := range changes {
		for _, d := range s.divergences(change) {
			obstacle := s.correct(d, &v)
			// The configuration does not ask for a topic that equals the table.
			tolerated := d.tolerable && (s.Skips(cdc.Truncate) || !s.mirrors(d.table))
			switch {
			case obstacle == "":
			case mode == "fail" || mode == "adaptive" && !tolerated:
				return v, fmt.Errorf("%s, and the task cannot correct that, because %s; %s, "+
					"or to continue with a warning, set %s=warn",
					d.message, obstacle, reloadingSteps, divergenceProperty)
			default:
				v.warnings = append(v.warnings, fmt.Sprintf("%s; %s, or to dismiss this, start once with %s=ignore",
					d.message, reloadingSteps, divergenceProperty))
			}
		}
	}
	return v, nil
}

// mirrors reports whether a table's topic is meant to have all its rows, and not only their changes.
func (s *settings) mirrors(id cdc.TableID) bool {
	return s.readsRows() && s.SnapshotTables.Match(id.String())
}

// correct plans the records that end a divergence. If there are none, it returns the reason.
func (s *stream) correct(d divergence, v *verdict) (obstacle string) {
	mode := s.cfg.String(divergenceProperty)
	switch {
	case d.stale && s.Skips(cdc.Truncate):
		return "skipped.operations contains t"
	case d.stale && d.missing && mode != "adaptive":
		return divergenceProperty + " is " + mode
	case d.missing:
		if obstacle := s.requestRows(d.table); obstacle != "" {
			return obstacle
		}
	}
	if d.stale && !slices.Contains(v.truncated, d.table) {
		v.truncated = append(v.truncated, d.table)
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

// abandon ends the snapshot of a table that cannot be read. It fails if a topic would then lack rows.
func (s *stream) abandon(cause error) error {
	r := s.requests.Tables[0]
	switch {
	case r.Required && (s.catalog.Table(r.ID()) == nil || !s.captures(r.ID())): // its topic no longer has a table
	case r.Required && s.cfg.String(divergenceProperty) != "warn" && s.cfg.String(divergenceProperty) != "ignore":
		return fmt.Errorf("cannot read the rows that the topic of %s lacks after a DDL statement: %w; "+
			"to continue with a warning, set %s=warn", r.ID(), cause, divergenceProperty)
	default:
		s.warn(r.Abandoned(cause))
	}
	s.finishTable()
	return nil
}
