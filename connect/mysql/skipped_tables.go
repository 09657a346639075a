package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file implements ottla.skip.unfit.tables, which lets a connector capture a whole database although some of its
// tables are "unfit": they have no key, the user may not read them, or they are the scratch tables of a migration tool.
// A single row without a key, for example, would be rejected by a compacted topic.
//
// The task follows the definition of a skipped table, but drops its rows. A table is skipped as soon as it becomes
// unfit, before its next row can reach the topic. The way back needs no such precision: a periodic review notices that
// a table has become fit, and a repair then reads all its rows.

const (
	// reviewInterval is the minimum time between two reviews.
	reviewInterval = 3 * time.Second
	// reviewShare makes the pause after a review at least this many times as long as the review, so that reviews block
	// the stream for at most 2% of the time.
	reviewShare = 50
)

// isScratch reports whether a table is named like the tables that gh-ost, pt-online-schema-change and LHM work with.
func isScratch(name string) bool {
	return originalsOf(name) != nil || stems(name, "_ghc", "_ghk", "_del", "_old") != nil ||
		strings.HasPrefix(name, "lhma_")
}

// skipReason returns why a table must be skipped because of its name or definition, with the remedy, or else "".
// definition may be nil.
func (s *settings) skipReason(id cdc.TableID, definition *ddl.Table) string {
	switch {
	case !s.SkipsUnfit || !s.captures(id) || s.isSignalTable(id):
		return ""
	case isScratch(id.Name):
		return "it is named like a scratch table of an online schema change; if it is none, rename it"
	case definition == nil, len(definition.Key) > 0:
		return ""
	}

	// The table has no key of its own, but message.key.columns may specify a key.
	var columns []string
	for _, c := range definition.Columns {
		columns = append(columns, c.Name)
	}
	if s.KeyOverride(id, columns) != nil {
		return ""
	}
	return "it has no primary key; add one"
}

// unreadable returns the reason for skipping a table on which the user lacks SELECT.
func unreadable(id cdc.TableID, account string) string {
	return fmt.Sprintf("the user may not read it; run: GRANT SELECT ON %s TO %s;", ddl.QuoteTable(id), account)
}

// skipIfUnfit skips a table if its known definition is unfit, and reports whether the table is skipped for any reason.
// wasCaptured is set if the table's topic may have records, which will now become outdated.
func (t *task) skipIfUnfit(id cdc.TableID, wasCaptured bool) bool {
	if reason := t.skipReason(id, t.catalog.Table(id)); reason != "" {
		t.emitter.Repairs.Skip(id, reason, wasCaptured)
	}
	return t.emitter.Repairs.Skipped(id)
}

// skipChanged skips the tables that a statement has left unfit.
func (t *task) skipChanged(changes []ddl.Change) {
	for _, c := range changes {
		if t.catalog.Table(c.ID) != nil {
			t.skipIfUnfit(c.ID, c.Old != nil && !c.Old.Unwritten && t.skipReason(c.ID, c.Old) == "")
		}
	}
}

// snapshots is settings.snapshots without the skipped tables.
func (t *task) snapshots(id cdc.TableID) bool {
	return t.settings.snapshots(id) && !t.emitter.Repairs.Skipped(id)
}

// unskipDropped forgets the skipped tables that a change has dropped or renamed. A review could not always do that,
// because the server does not show a user without privileges whether a table exists.
func (s *stream) unskipDropped(c ddl.Change) {
	for _, id := range s.emitter.Repairs.SkippedTables() {
		if (c.Drops(id) || c.Previous == id) && s.catalog.Table(id) == nil {
			s.emitter.Repairs.Unskip(id)
		}
	}
}

// reviewTables resumes capturing the skipped tables that have become fit, if a review is due. It is called between
// transactions.
func (s *stream) reviewTables(ctx context.Context) error {
	// Even with the property off, one review runs, to resume the tables that an earlier configuration has skipped.
	if !s.SkipsUnfit && !s.nextReview.IsZero() {
		return nil
	}
	start := time.Now()
	if start.Before(s.nextReview) {
		return nil
	}
	defer func() { s.nextReview = time.Now().Add(max(reviewInterval, reviewShare*time.Since(start))) }()
	for _, id := range s.knownTables() {
		s.skipIfUnfit(id, false)
	}
	versioned, err := s.skipVersioned(ctx)
	if err != nil {
		return err
	}
	for _, id := range s.emitter.Repairs.SkippedTables() {
		if slices.Contains(versioned, id) {
			continue
		}
		if err := s.reviewSkipped(ctx, id); err != nil {
			return err
		}
	}
	if !s.SkipsUnfit {
		return nil
	}
	return s.requestMissingDefinitions(ctx) // a GRANT can make tables visible
}

// skipVersioned skips MariaDB's system-versioned tables, and returns them.
func (s *stream) skipVersioned(ctx context.Context) ([]cdc.TableID, error) {
	if !s.SkipsUnfit {
		return nil, nil
	}
	c, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	versioned, err := s.versionedTables(c)
	for _, id := range versioned {
		s.emitter.Repairs.Skip(id, "it "+versioningProblem(id), false)
	}
	return versioned, err
}

// reviewSkipped resumes capturing a skipped table if its definition is fit, and the user may read it.
func (s *stream) reviewSkipped(ctx context.Context, id cdc.TableID) error {
	repairs := s.emitter.Repairs
	if reason := s.skipReason(id, s.catalog.Table(id)); reason != "" {
		repairs.Skip(id, reason, false)
		return nil
	}
	if !s.captures(id) {
		repairs.Unskip(id)
		return nil
	}
	c, err := s.session(ctx)
	if err != nil {
		return err
	}
	err = c.exec("SHOW CREATE TABLE "+ddl.QuoteTable(id), "SELECT * FROM "+ddl.QuoteTable(id)+" LIMIT 0")
	switch {
	case isDenied(err) && s.SkipsUnfit:
		repairs.Skip(id, unreadable(id, s.account), false)
		return nil
	case err != nil && !isMissing(err) && !isTableError(err):
		return fmt.Errorf("cannot check the skipped table %s: %w", id, err)
	}
	repairs.Unskip(id)
	s.refreshForeignKeys(id)
	// This warning starts the repair.
	if s.snapshots(id) {
		s.emitter.Warnings.Add(cdc.Warning{
			Fault:     cdc.StaleRows,
			Table:     id,
			Message:   fmt.Sprintf("the topic of %s lacks the rows and changes from while the table was skipped", id),
			Customary: true,
		})
	}
	return nil
}
