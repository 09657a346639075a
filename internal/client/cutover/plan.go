package cutover

import (
	"cmp"
	"fmt"
	"math/big"
	"slices"
	"strings"
)

// A Plan is what a target lacks.
type Plan struct {
	Source Product `json:"source"`
	Target Product `json:"target"`
	// Required lets inserts work: it creates counters, and removes defaults that would store wrong values.
	Required []Step `json:"required,omitempty"`
	// Offered makes the tables like those of the source. It is empty unless the target can run the source's SQL.
	Offered []Step `json:"offered,omitempty"`
	// Advances moves the counters that exist. A counter that Required creates appears in the plan after that.
	Advances []Step `json:"advances,omitempty"`
	// NotCopied describes what the source has, and what no step gives to the target.
	NotCopied []string `json:"not_copied,omitempty"`
	// Problems prevent the cut-over. Each has its remedy.
	Problems []string `json:"problems,omitempty"`
}

// A Step is a statement for the target.
type Step struct {
	Text string `json:"text"`
	SQL  string `json:"sql"`
}

// A Copy is a table of the source with the name of its copy.
type Copy struct{ From, To Name }

// Input is what a plan is made from.
type Input struct {
	Source, Target *Catalog
	Copies         []Copy
	// Extremes has the results of the queries of Probes. A missing entry stands for NULL.
	Extremes map[string]*big.Int
}

// A pair is a table of the source with its copy, both of which exist.
type pair struct{ from, to *Table }

type planner struct {
	Input
	plan  Plan
	pairs []pair
	// created has the sequences of the source that a required step creates in the target.
	created map[*Sequence]bool
	// replaced has the sequences of the source in whose place a column of the target has, or gets, another counter.
	replaced map[*Sequence]bool
}

func newPlanner(in Input) *planner {
	p := &planner{Input: in, created: map[*Sequence]bool{}, replaced: map[*Sequence]bool{}}
	p.plan.Source = in.Source.Product
	p.plan.Target = in.Target.Product
	for _, c := range in.Copies {
		from := in.Source.Table(c.From)
		to := in.Target.Table(c.To)
		switch {
		case from == nil:
			p.problem("table %s is no longer in the source; repeat the command", c.From)
		case to == nil:
			p.problem("the target has no table %s; repeat `ottla connect capture` with --to", c.To)
		default:
			p.pairs = append(p.pairs, pair{from, to})
		}
	}
	return p
}

// NewPlan compares a source with its target.
func NewPlan(in Input) Plan {
	p := newPlanner(in)
	p.planCounters()
	p.planObjects()
	for _, t := range p.pairs {
		p.planColumns(t)
	}
	p.planIndexes()
	p.planAdvances()
	return p.plan
}

func (p *planner) problem(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.plan.Problems, text) {
		p.plan.Problems = append(p.plan.Problems, text)
	}
}

func (p *planner) notCopied(format string, args ...any) {
	p.plan.NotCopied = append(p.plan.NotCopied, fmt.Sprintf(format, args...))
}

func (p *planner) require(text, sql string) {
	p.plan.Required = append(p.plan.Required, Step{text, sql})
}

func (p *planner) offer(text, sql string) { p.plan.Offered = append(p.plan.Offered, Step{text, sql}) }

func (p *planner) quote(name string) string { return p.Target.Product.Quote(name) }
func (p *planner) quoteName(n Name) string  { return p.Target.Product.QuoteName(n) }
func (p *planner) alter(t *Table) string    { return "ALTER TABLE " + p.quoteName(t.Name) + " " }
func (p *planner) isSameProduct() bool      { return p.Source.Product == p.Target.Product }
func (p *planner) toPostgres() bool         { return p.Target.Product == Postgres }

// copyOf returns the name of a table's copy.
func (p *planner) copyOf(from Name) (to Name, isCopied bool) {
	for _, t := range p.pairs {
		if t.from.Name == from {
			return t.to.Name, true
		}
	}
	return Name{}, false
}

// inTarget returns the name that an object of the source has in the target. The object goes where the tables of its
// schema have gone. If its schema has no copied table, it stays in that schema unless the other tables have moved.
func (p *planner) inTarget(n Name) Name {
	moved := ""
	for _, t := range p.pairs {
		if t.from.Name.Schema == n.Schema {
			return Name{t.to.Name.Schema, n.Name}
		}
		if t.from.Name.Schema != t.to.Name.Schema || !p.toPostgres() {
			moved = t.to.Name.Schema
		}
	}
	return Name{cmp.Or(moved, n.Schema), n.Name}
}

// createSchema returns the start of a step that needs a schema of PostgreSQL. Even with IF NOT EXISTS, the statement
// needs the right to create schemas, so it is left out for a schema that exists.
func (p *planner) createSchema(name string) string {
	if !p.toPostgres() || slices.Contains(p.Target.Schemas, name) {
		return ""
	}
	return "CREATE SCHEMA IF NOT EXISTS " + p.quote(name) + "; "
}

// planObjects lists the tables and the other objects that the target lacks, and offers the types and extensions that
// later steps need.
func (p *planner) planObjects() {
	for _, t := range p.Source.Tables {
		isCopied := slices.ContainsFunc(p.Copies, func(c Copy) bool { return c.From == t.Name })
		if !isCopied && !t.IsPartition {
			p.notCopied("table %s", t.Name)
		}
	}
	for _, o := range p.Source.Objects {
		table, isOfCopy := p.copyOf(o.Table)
		isSame := func(other Object) bool {
			// A column's type is qualified, so an enum type must be in the same schema.
			return other.Kind == o.Kind && other.Table == table && strings.EqualFold(other.Name.Name, o.Name.Name) &&
				(o.Kind != KindType || other.Name == o.Name)
		}
		switch {
		case o.Table != Name{} && !isOfCopy, slices.ContainsFunc(p.Target.Objects, isSame):
		case o.Create != "" && p.isSameProduct() && p.isNeeded(o):
			p.offer(fmt.Sprintf("create %s %s", o.Kind, o.Name), p.createSchema(o.Name.Schema)+o.Create)
		case isOfCopy:
			p.notCopied("%s of %s", strings.TrimSpace(o.Kind+" "+o.Name.Name), o.Table)
		default:
			p.notCopied("%s %s", o.Kind, o.Name)
		}
	}
}

// isNeeded reports whether an offered step may need an object. A type is needed by a column that the sink has created.
func (p *planner) isNeeded(o Object) bool {
	return o.Kind != KindType || slices.ContainsFunc(p.pairs, func(t pair) bool {
		return slices.ContainsFunc(t.from.Columns, func(from *Column) bool {
			to := t.to.Column(from.Name)
			return from.Enum == o.Name && to != nil && to.IsManaged
		})
	})
}
