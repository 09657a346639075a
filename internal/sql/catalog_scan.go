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

// catalogScan reads a relation of the system catalogs.
//
// Finding the columns of a topic reads its records, so the scan first drops the tables that cannot be in the result:
// by its own conditions, and by the rows that the other sides of its joins have had.
type catalogScan struct {
	base
	relation *pgcatalog.Relation
	columns  []*column // all of the relation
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

// catalogReader runs all catalog scans of a query, the cheapest first. A run starts it as it does a single.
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
		if err != nil && !errors.Is(err, engine.ErrSatisfied) {
			return err
		}
	}
	return nil
}

func (s catalogReading) read(r *run) error {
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

// candidates uses an index if a condition fixes the value of a column, as that of a repeated subquery often does.
func (s *catalogScan) candidates(r *run) ([]pgcatalog.Part, error) {
	for _, cond := range s.conds {
		for i := 0; cond.op == "=" && i < len(cond.args); i++ {
			column := slices.Index(s.columns, cond.args[i].col)
			other := cond.args[1-i]
			if column >= 0 && len(withColumns(nil, other)) == 0 && other.typ.Kind == cond.args[i].typ.Kind {
				return s.relation.PartsWith(column, r.compiler(nil).compile(other)(nil))
			}
		}
	}
	return s.relation.Parts()
}

// rowsOf returns the rows of the parts in their order.
func rowsOf(parts []pgcatalog.Part) ([]value.Row, error) {
	rows := make([][]value.Row, len(parts))
	errs := make([]error, len(parts))
	var describing panics.Group
	for i, part := range parts {
		if part.Rows == nil {
			rows[i] = []value.Row{part.Shared}
		} else {
			describing.Go(func() { rows[i], errs[i] = part.Rows() })
		}
	}
	describing.Wait()
	return slices.Concat(rows...), cmp.Or(errs...)
}
