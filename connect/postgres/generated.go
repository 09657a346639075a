package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// Before PostgreSQL 18, the stream lacks a column such as total int GENERATED ALWAYS AS (n * 10) STORED. Its expression
// is immutable and reads only its own row, so the server returns the stored value if it evaluates the expression for
// the values of a change. generated_query.go runs these queries. Snapshots read such a column as any other.

const generatedProperty = "ottla.generated.columns"

// generatedInputs is the part of columnsQuery that selects the numbers of the columns that a stored generated column
// reads. It is NULL if the expression could run a user's code, through a function or a domain's constraint, because
// that code would get the connector's rights. Only a superuser can create functions in C.
const generatedInputs = `CASE WHEN attgenerated <> 's' OR adbin::text ~ ':varattno -' THEN NULL
	WHEN EXISTS (SELECT FROM regexp_matches(adbin::text, ':(?:op)?funcid (\d+)', 'g') m, pg_proc p, pg_language l
		WHERE p.oid = m[1]::oid AND p.oid >= 16384 AND l.oid = prolang AND lanname NOT IN ('c', 'internal')) THEN NULL
	WHEN EXISTS (SELECT FROM regexp_matches(adbin::text, ':\w*type(?:id)? (\d+)', 'g') m, pg_type u, pg_type e
		WHERE u.oid = m[1]::oid AND e.oid IN (u.oid, u.typelem) AND e.oid >= 16384 AND e.typtype NOT IN ('b', 'e')) THEN NULL
	ELSE array(SELECT DISTINCT m[1]::int FROM regexp_matches(adbin::text, ':varattno (\d+)', 'g') m) END`

// typeWithCollation is the part of columnsQuery that selects a column's type as SQL.
const typeWithCollation = `CASE WHEN $2 THEN format_type(atttypid, atttypmod) ||
	coalesce(' COLLATE ' || (SELECT collnamespace::regnamespace || '.' || quote_ident(collname) FROM pg_collation c
		WHERE c.oid = attcollation), '') ELSE '' END`

func generatedColumnsProperty() connect.Property {
	return connect.Property{
		Name:    generatedProperty,
		Default: "compute",
		Values:  []string{"compute", "omit"},
		Doc: "Whether the server computes the stored generated columns that it does not send, " +
			"or the records lack them, as Debezium's do.",
	}
}

func earlierGenerated() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: generatedProperty,
		Value:    "omit",
		Risk:     "records lack the generated columns that the server does not send",
	}
}

// computes reports whether the records get a generated column of a table from the catalog although the stream lacks it.
// A key is needed before any query. An excluded or masked column must not show through a column derived from it.
func (s *settings) computes(id cdc.TableID, r relation, a attribute) bool {
	isHiddenInput := func(c attribute) bool {
		return slices.Contains(a.inputs, c.number) && (!s.IncludesColumn(id, c.name) || s.MasksColumn(id, c.name))
	}
	return a.inputs != nil && s.cfg.String(generatedProperty) == "compute" && s.IncludesColumn(id, a.name) &&
		!slices.Contains(s.recordKey(id, r).Names, a.name) && !slices.ContainsFunc(r.columns, isHiddenInput)
}

// asComputed returns a generated column whose field may be null, as in the old key of a delete.
func (a attribute) asComputed() attribute {
	a.computed = true
	a.unsent = false
	a.notNull = false
	return a
}

// withComputed marks the computed columns of a table from the catalog.
func (s *settings) withComputed(r relation) relation {
	columns := slices.Clone(r.columns)
	for i, a := range columns {
		if a.unsent && s.computes(r.id, r, a) {
			columns[i] = a.asComputed()
		}
	}
	r.columns = columns
	return r
}

// addComputed adds the computed columns to the stream's description of a table, in the order of a snapshot. It leaves
// out a column whose inputs had other names at the change; that alteration starts a repair.
func (s *settings) addComputed(sent, current relation) relation {
	current.id = sent.id
	sent.columns = slices.Clone(sent.columns)
	sent.generator = generator{}
	var results []string
	next := 0
	for _, a := range s.withComputed(current).columns {
		isUnknownInput := func(c attribute) bool {
			return slices.Contains(a.inputs, c.number) && sent.column(c.name) < 0
		}
		if i := sent.column(a.name); i >= 0 {
			next = max(next, i+1)
		} else if a.computed && !slices.ContainsFunc(current.columns, isUnknownInput) {
			sent.columns = slices.Insert(sent.columns, next, a)
			sent.generator.results = append(sent.generator.results, next)
			results = append(results, "("+a.expression+")::"+a.sqlType)
			next++
		}
	}
	var inputs []string
	for _, c := range current.columns {
		if slices.ContainsFunc(sent.columns, func(a attribute) bool { return slices.Contains(a.inputs, c.number) }) {
			sent.generator.inputs = append(sent.generator.inputs, sent.column(c.name))
			inputs = append(inputs, fmt.Sprintf("$%d::%s AS %s", len(inputs)+1, c.sqlType, quote(c.name)))
		}
	}
	// OFFSET keeps the planner from evaluating a branch of a CASE with the parameters as constants.
	sent.generator.query = "SELECT " + strings.Join(results, ", ") +
		" FROM (SELECT " + strings.Join(inputs, ", ") + " OFFSET 0) inputs"
	return sent
}

// A generator computes the columns of a streamed table that its messages lack.
type generator struct {
	query           string
	inputs, results []int // the positions of the query's parameters and results in a row; results ascend

	ready   map[string][][]byte // the results of the last batch, by the inputsKey of their parameters
	scanned int64               // the number of the last message that the batch covers
	flushed lsn                 // the end of the WAL at that time
}

// widen gives the row of a message, which may be nil, a null for each computed column.
func (g *generator) widen(row *tuple) {
	if row == nil {
		return
	}
	for _, position := range g.results {
		row.values = slices.Insert(row.values, position, nil)
		for i := range row.unchanged {
			if row.unchanged[i] >= position {
				row.unchanged[i]++
			}
		}
	}
}

// applyToChunk applies a change to the held chunk of an incremental snapshot, whose rows have their generated columns.
func (s *stream) applyToChunk(ctx context.Context, t *table, op cdc.Op, before, after *tuple) error {
	isComputed, err := s.generate(ctx, t, after)
	if isComputed {
		s.incremental.apply(t.relation, op, before, after)
	} else {
		s.incremental.chunk = nil // it must be read again
	}
	return err
}

// generateChange sets the computed columns of the current change. part is as for emitRow. If the values of the new row
// stay unknown, a later record or a repair supplies them.
func (s *stream) generateChange(ctx context.Context, t *table, part byte, before, after *tuple) error {
	if t.relation.generator.results == nil {
		return nil
	}
	if err := s.generateAhead(ctx, t, part, before, after); err != nil {
		return err
	}
	if part == 'O' {
		if _, err := s.generate(ctx, t, before); err != nil {
			return err
		}
	}
	if isComputed, err := s.generate(ctx, t, after); isComputed || err != nil {
		return err
	}
	// With the placeholder, a copy keeps its value until then.
	for _, i := range t.relation.generator.results {
		if !t.columns[i].lacksPlaceholder {
			after.unchanged = append(after.unchanged, i)
		}
	}
	if !s.change.RowFollows {
		s.emitter.Warnings.Add(cdc.Warning{Fault: cdc.OutdatedRows, Table: t.ID, Message: fmt.Sprintf(
			"a change of %s lacks its generated columns, because they could not be computed; if they read large "+
				"values, run: ALTER TABLE %s REPLICA IDENTITY FULL;", t.ID, quoteTable(t.ID))})
	}
	return nil
}
