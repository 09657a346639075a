package sql

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Say a plain topic has {"total":9} and {"total":9.5}. A PostgreSQL client sees total as double precision, which a
// sample has suggested, and its SELECT total / 2 returns 4.5 for the first record. A materialized view or an INSERT
// divides that record as integers, and writes 4. Such a statement uses no sample, because its meaning would then depend
// on the latest records, and could change with a REFRESH or on another cluster. This file warns of the difference.

// integerFields reports whether all expressions may be integers, and returns the untyped fields that decide it. It
// knows only the common operations, and returns false for the others.
func integerFields(exprs []*expr) (fields []*column, mayBeIntegers bool) {
	keepIntegers := []string{"+", "-", "*", "/", "%", "abs", "case", "coalesce", "nullif", "sum", "min", "max"}
	for _, e := range exprs {
		switch {
		case e.typ.Kind == value.Bigint, e.typ.Kind == value.Boolean: // a boolean is a condition of CASE or FILTER
		case e.typ.Known():
			return nil, false
		case e.col != nil:
			if e.col.isField() && len(e.col.path) == 1 { // a sample has only the top-level fields
				fields = append(fields, e.col)
			}
		default:
			inner, ok := integerFields(e.args)
			if !ok || !slices.Contains(keepIntegers, e.op) {
				return nil, false
			}
			fields = append(fields, inner...)
		}
	}
	return fields, true
}

// noteDivision records the fields that decide whether a division truncates.
func (b *binder) noteDivision(operands []*expr) {
	fields, _ := integerFields(operands)
	b.dividedFields = append(b.dividedFields, fields...)
}

// warnOfDivisions warns once of each divided field that the client's SELECT would have cast.
func (b *binder) warnOfDivisions(ctx context.Context, o Options) {
	warned := map[string]bool{}
	for _, field := range b.dividedFields {
		sampled, err := o.Catalog.Sample(ctx, field.scan.topic)
		if err != nil { // the statement itself needs no sample
			return
		}
		for _, c := range named(sampled, field.path[0], func(c pgcatalog.Column) string { return c.Name }) {
			if !isSampledByCast(c.Type) || !c.HasIntegers || warned[c.Name] {
				continue
			}
			warned[c.Name] = true
			o.Warn(fmt.Sprintf(
				"integer division: the field %[1]s of topic %[2]s has no declared type, so this statement "+
					"computes 9 / 2 as 4 where the field is an integer, although SELECT returns 4.5; write %[1]s::%[3]s, "+
					"or declare a table", syntax.Printable(syntax.Quote(c.Name)), field.scan.topic, c.Type.Unsized()))
		}
	}
}
