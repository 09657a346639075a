package cutover

import (
	"fmt"
	"slices"
	"strings"
)

// planObjects lists the tables and the other objects that the target lacks or defines differently. It offers the types,
// labels and extensions that the tables need.
func (p *planner) planObjects() {
	for _, t := range p.Source.Tables {
		isCopied := slices.ContainsFunc(p.Copies, func(c Copy) bool { return c.From == t.Name })
		if !isCopied && !t.IsPartition {
			p.notCopied("table %s", t.Name)
		}
	}
	for _, o := range p.Source.Objects {
		table, isOfCopy := p.copyOf(o.Table)
		label := fmt.Sprintf("%s %s", o.Kind, o.Name)
		if isOfCopy {
			label = fmt.Sprintf("%s of %s", strings.TrimSpace(o.Kind+" "+o.Name.Name), o.Table)
		}
		switch existing := p.counterpart(o, table); {
		case o.Table != Name{} && !isOfCopy:
		case existing != nil:
			p.compareObjects(label, o, *existing)
		case o.Create != "" && p.isSameProduct() && p.isNeeded(o):
			p.offer("create "+label, p.createSchema(o.Name.Schema)+o.Create)
		case o.Kind != KindPartition:
			p.notCopied("%s", label)
		// In a target without partitions, the line for the partitioning stands for all of them.
		case p.isSameProduct() && p.counterpart(Object{Kind: KindPartitioning}, table) != nil:
			p.notCopied("%s, so the target may reject its rows: %s", label, o.Definition)
		}
	}
}

// counterpart returns the target's object for an object of the source, or nil. table is the copy of the object's table.
func (p *planner) counterpart(o Object, table Name) (found *Object) {
	for i, other := range p.Target.Objects {
		switch {
		case other.Kind != o.Kind || other.Table != table || !strings.EqualFold(other.Name.Name, o.Name.Name):
		case other.Name == o.Name:
			return &p.Target.Objects[i]
		case o.Kind != KindType: // a column's type is qualified, so an enum type must be in the same schema
			found = &p.Target.Objects[i]
		}
	}
	return found
}

// isNeeded reports whether an offered step may need an object. A type is needed by a column that the sink has created,
// or that the target lacks.
func (p *planner) isNeeded(o Object) bool {
	return o.Kind != KindType || slices.ContainsFunc(p.pairs, func(t pair) bool {
		return slices.ContainsFunc(t.from.Columns, func(from *Column) bool {
			to := t.to.Column(from.Name)
			return from.Enum == o.Name && (to == nil || to.IsManaged)
		})
	})
}

func (p *planner) compareObjects(label string, from, to Object) {
	if !p.isSameProduct() {
		return
	}
	if from.Labels != nil && to.Labels != nil {
		p.planLabels(from, to)
	}
	// PostgreSQL stores a function as it was written, but each version spells a view in its own way. Its definitions
	// also have qualified names, which differ in another schema.
	isComparable := from.Kind == KindFunction ||
		p.Source.Version == p.Target.Version && (from.Name == to.Name || !p.toPostgres())
	if isComparable && from.Definition != "" && to.Definition != "" && !p.sameSQL(from.Definition, to.Definition) {
		p.notCopied("the current definition of %s", label)
	}
}

// planLabels gives an enum type of PostgreSQL the labels that it lacks, each at its place in the order.
func (p *planner) planLabels(from, to Object) {
	place := ""
	for _, label := range slices.Backward(from.Labels) {
		if !slices.Contains(to.Labels, label) {
			p.offer(fmt.Sprintf("add the label %s to type %s", label, to.Name),
				"ALTER TYPE "+p.quoteName(to.Name)+" ADD VALUE "+Literal(label)+place)
		}
		place = " BEFORE " + Literal(label)
	}
	for _, label := range to.Labels {
		if !slices.Contains(from.Labels, label) {
			p.notCopied("the removal of the label %s from type %s", label, from.Name)
		}
	}
}
