package sql

import (
	"cmp"
	"errors"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sys/panics"
)

// describedTogether is the number of tables whose records a scan samples at the same time.
const describedTogether = 8

// catalogScan is the plan node that reads a relation of the system catalogs, such as information_schema.columns.
//
// Finding the columns of a topic means reading a sample of its records, and a query WHERE table_name = 'orders' must
// not do that for every topic. So a relation consists of parts, such as the rows of one table. The shared columns, such
// as table_name, are equal in all rows of a part, and are known without a sample. The scan tests its conditions and the
// keys of its joins (catalog_join.go) on these columns, and computes only the parts that remain.
type catalogScan struct {
	base
	relation *pgcatalog.Relation
	columns  []*column // all columns of the relation
	conds    []*expr   // on the shared columns
	partners []joinPartner
	layout   []*column
}

func (s *catalogScan) isShared(c *column) bool {
	i := slices.Index(s.columns, c)
	return i >= 0 && s.relation.IsShared(i)
}

func (s *catalogScan) push(conds []*expr) node {
	early, late := split(conds, func(e *expr) bool { return e.only(s.isShared) })
	s.conds = append(s.conds, early...)
	return filtered(s, late)
}

func (*catalogScan) follow(*binder) bool             { return false }
func (*catalogScan) bound(*expr, bool) (int64, bool) { return 0, true } // it ends at once
func (*catalogScan) stored() (string, fields)        { return "catalog", nil }

func (s *catalogScan) prune(needed []*column) []*column {
	s.layout = needed
	return needed
}

func (s *catalogScan) describe(q *Query) (string, []node) {
	text := "Catalog " + s.relation.Name
	if len(s.conds) > 0 {
		text += " where " + q.text(" AND ", s.conds)
	}
	return text, nil
}

// start adds the scan to the query's one catalogReader, which decides the order of the scans.
func (s *catalogScan) start(r *run, out sink) {
	reading := catalogReading{s, out}
	for _, single := range r.singles {
		if reader, ok := single.(*catalogReader); ok {
			reader.readings = append(reader.readings, reading)
			return
		}
	}
	r.singles = append(r.singles, &catalogReader{run: r, readings: []catalogReading{reading}})
}

type catalogReading struct {
	*catalogScan
	out sink
}

// catalogReader runs all catalog scans of a query, the cheapest first, so that their rows can narrow the costly scans.
// It is registered in run.singles, and does its work when the run calls Advance.
type catalogReader struct {
	run      *run
	readings []catalogReading
}

func (*catalogReader) Push([]Change) error { return nil }

func (c *catalogReader) Advance(int64) error {
	slices.SortStableFunc(c.readings, func(a, b catalogReading) int {
		return cmp.Compare(a.relation.Cost, b.relation.Cost)
	})
	for _, reading := range c.readings {
		err := reading.read(c.run)
		if err == nil {
			err = reading.out.Advance(engine.End)
		}
		// ErrSatisfied means that a LIMIT needs no more rows from this scan. The other scans may still be needed.
		if err != nil && !errors.Is(err, engine.ErrSatisfied) {
			return err
		}
	}
	return nil
}

func (s catalogReading) read(r *run) error {
	// A join whose other side had no rows needs none from this scan.
	if slices.ContainsFunc(s.partners, joinPartner.isEmpty) {
		return nil
	}
	candidates, err := s.candidates(r)
	if err != nil {
		return err
	}
	matches := r.compiler(s.columns).condition(s.conds...)
	var parts []pgcatalog.Part
	for _, part := range candidates {
		rejects := func(p joinPartner) bool { return p.rejects(part.Shared) }
		if !slices.ContainsFunc(s.partners, rejects) && matches(part.Shared) {
			parts = append(parts, part)
		}
	}

	// Compute the remaining parts a few at a time, so that a LIMIT or a cancellation stops the sampling early.
	positions := each(s.layout, func(c *column) int { return slices.Index(s.columns, c) })
	var rows arena
	for chunk := range slices.Chunk(parts, describedTogether) {
		full, err := rowsOf(chunk)
		if err := cmp.Or(r.check(), err); err != nil {
			return err
		}
		batch := make([]Change, len(full))
		for i, row := range full {
			batch[i].Value = rows.new(len(positions))
			for j, position := range positions {
				batch[i].Value[j] = row[position]
			}
		}
		if len(batch) == 0 {
			continue
		}
		if err := s.out.Push(batch); err != nil {
			return err
		}
	}
	return nil
}

// candidates returns the parts that may match. It uses an index if a condition fixes the value of a column, which is
// common in a subquery that runs for each outer row.
func (s *catalogScan) candidates(r *run) ([]pgcatalog.Part, error) {
	for _, cond := range s.conds {
		for i := 0; cond.op == "=" && i < len(cond.args); i++ {
			column := slices.Index(s.columns, cond.args[i].col)
			other := cond.args[1-i]
			// The other operand may be a constant or an outer value. It needs the column's kind, because the index does
			// not convert values as = does.
			if column >= 0 && len(withColumns(nil, other)) == 0 && other.typ.Kind == cond.args[i].typ.Kind {
				return s.relation.PartsWith(column, r.compiler(nil).compile(other)(nil))
			}
		}
	}
	return s.relation.Parts()
}

// rowsOf computes the parts concurrently, and returns their rows in the order of the parts.
func rowsOf(parts []pgcatalog.Part) ([]value.Row, error) {
	rows := make([][]value.Row, len(parts))
	errs := make([]error, len(parts))
	var describing panics.Group
	for i, part := range parts {
		// A part without a function is a single row that is fully known already.
		if part.Rows == nil {
			rows[i] = []value.Row{part.Shared}
		} else {
			describing.Go(func() { rows[i], errs[i] = part.Rows() })
		}
	}
	describing.Wait()
	return slices.Concat(rows...), cmp.Or(errs...)
}
