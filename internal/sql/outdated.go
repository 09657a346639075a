package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/sql/function"
)

// A stored view keeps its plan, and so goes on computing what its release computed, also where a later release has
// corrected that. This file lists the corrected faults, so that `ottla doctor` can name the views that still have them.
// A correction that selects its behavior by a new field or operation of the plan adds a row to correctedFaults.

// A correctedFault is a way in which the plans of an earlier release give wrong results.
type correctedFault struct {
	// affects reports whether a decoded plan has the fault. It must be false for every plan that this release makes.
	affects func(*Plan) bool
	// effect says what goes wrong, as a clause whose subject "it" is the query.
	effect string
}

func correctedFaults() []correctedFault {
	return []correctedFault{
		{
			func(p *Plan) bool { return p.version == 1 },
			"it computes with doubles and whole milliseconds, and keeps the now() of its creation",
		},
		{
			(*Plan).hidesErrors,
			"it writes NULL where an expression fails, although its statement lacks null_on_error = true",
		},
		{
			func(p *Plan) bool { return p.hasExpr(func(e *expr) bool { return function.CalledAs(e.op) != e.op }) },
			"it calls functions of JSON, text or times whose results differ from PostgreSQL's",
		},
		{
			func(p *Plan) bool {
				return p.hasScan(func(s *scan) bool { return s.table != nil && s.table.Debezium && !s.table.Exact })
			},
			"it reads NULL where the change events of a table lack a value",
		},
		{(*Plan).missesLateMatches, "it has a join by time that late rows do not correct"},
		{(*Plan).hidesKeylessRecords, "it skips a table's broken record without an error if the key cannot be read"},
		{
			func(p *Plan) bool { return !isChecked(p.root) && dependsOnChecks(p.root) },
			"in fields without a type, it can skip values, truncate divisions and misread times",
		},
	}
}

// CorrectedFaults describes the faults of the plan that the same statement would no longer have.
func (p *Plan) CorrectedFaults() (effects []string) {
	for _, f := range correctedFaults() {
		if f.affects(p) {
			effects = append(effects, f.effect)
		}
	}
	return effects
}

// hidesErrors reports whether an error gives NULL although the statement does not ask for that. The plan does not show
// whether a session's setting has asked for it, so such a plan counts too.
func (p *Plan) hidesErrors() bool {
	return !p.raises && !p.namesNullOnError() && p.hasExpr((*expr).mayRaise)
}

func (p *Plan) hidesKeylessRecords() bool {
	return !p.needsKeys && (p.raises || !p.namesNullOnError()) && p.hasScan((*scan).readsKeyedTable)
}

func (p *Plan) namesNullOnError() bool {
	return strings.Contains(strings.ToLower(p.source), nullOnErrorOption)
}

func (p *Plan) hasScan(f func(*scan) bool) bool {
	return slices.ContainsFunc(nodesOf[*scan](p.root), f)
}

// hasExpr reports whether f is true for any part of any expression in the plan.
func (p *Plan) hasExpr(f func(*expr) bool) (found bool) {
	walk(p.root, func(n node) {
		exprs := each(exprsOf(n), func(e **expr) *expr { return *e })
		if u, ok := n.(*union); ok {
			exprs = slices.Concat(u.exprs...)
		}
		found = found || slices.ContainsFunc(exprs, func(e *expr) bool { return e.find(f) != nil })
	})
	return found
}
