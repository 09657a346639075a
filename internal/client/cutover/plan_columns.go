package cutover

import (
	"fmt"
	"strings"
)

// This file compares the columns of a table with those of its copy.
//
// A change event cannot carry a default such as now(), so the schema of a NOT NULL column has a zero value in its place,
// and the sink gives that default to the column that it creates. An application's insert would then store the year 1970
// without an error. Such a default is always dropped, even if the user declines the offered steps.

func (p *planner) planColumns(t pair) {
	var changes []string // of a table in MySQL, which is rebuilt for each statement
	for i, from := range t.from.Columns {
		to := t.to.Column(from.Name)
		if to != nil && to.IsManaged && to.Default != "" && !to.IsComputed && from.IsComputed && !from.IsFilled {
			p.require(fmt.Sprintf("drop the sink's placeholder default of %s.%s", t.to.Name, to.Name),
				p.alter(t.to)+"ALTER COLUMN "+p.quote(to.Name)+" DROP DEFAULT")
		}
		switch {
		case p.isSameProduct() && p.toPostgres() && from.Generated != "" && (to == nil || to.IsManaged):
			p.offerGenerated(t, from, to)
		case to == nil:
			p.notCopied("column %s.%s", t.from.Name, from.Name)
		case p.isSameProduct() && p.toPostgres():
			p.offerPostgresColumn(t, from, to)
		case p.isSameProduct() && to.IsManaged:
			changes = append(changes, p.changeMySQLColumn(t, i, to)...)
		default:
			p.listAttributes(t, from, to)
		}
	}
	if len(changes) > 0 {
		p.offer(fmt.Sprintf("give the columns of %s their types and defaults", t.to.Name),
			p.alter(t.to)+strings.Join(changes, ", "))
	}
}

// listAttributes lists what a column lacks, if the plan cannot offer it.
func (p *planner) listAttributes(t pair, from, to *Column) {
	name := t.from.Name.String() + "." + from.Name
	hasDefault := to.Default != "" && (!to.IsManaged || to.IsComputed || !from.IsComputed)
	switch {
	case from.Generated != "" && to.Generated == "":
		p.notCopied("the expression of %s: %s", name, from.Generated)
	case from.Default != "" && !from.IsFilled && !hasDefault:
		p.notCopied("the default of %s: %s", name, from.Default)
	}
	const onUpdate = " ON UPDATE "
	if strings.Contains(strings.ToUpper(from.Attributes), onUpdate) &&
		!strings.Contains(strings.ToUpper(to.Attributes), onUpdate) {
		p.notCopied("ON UPDATE of %s", name)
	}
}

// offerGenerated adds a generated column of PostgreSQL, which cannot give an expression to an existing column.
func (p *planner) offerGenerated(t pair, from, to *Column) {
	sql := p.alter(t.to)
	if to != nil {
		sql += "DROP COLUMN " + p.quote(to.Name) + ", "
	}
	sql += "ADD COLUMN " + p.quote(from.Name) + " " + typeWithCollation(from.Type, from.Collation) + " " + from.Generated
	if from.NotNull {
		sql += " NOT NULL"
	}
	p.offer(fmt.Sprintf("add the generated column %s.%s", t.to.Name, from.Name), sql)
}

func (p *planner) offerPostgresColumn(t pair, from, to *Column) {
	name := t.to.Name.String() + "." + to.Name
	column := "ALTER COLUMN " + p.quote(to.Name)
	wanted := typeWithCollation(from.Type, from.Collation)
	isRetyped := false
	switch {
	case !to.IsManaged, from.Type == to.Type && from.Collation == to.Collation:
	// The sink stores an enum as text, which neither sorts nor compares with the constants of an index or a check.
	case from.Enum != Name{}, from.Type == to.Type:
		isRetyped = true
		sql := p.alter(t.to) + column + " TYPE " + wanted + " USING " + p.quote(to.Name) + "::text::" + from.Type
		if to.Default != "" {
			sql = p.alter(t.to) + column + " DROP DEFAULT; " + sql
		}
		p.offer("give "+name+" the type "+wanted, sql)
	default:
		p.notCopied("the type of %s.%s: %s, which is %s in the target", t.from.Name, from.Name, wanted, to.Type)
	}
	lacksDefault := to.Default == "" && !to.IsFilled || to.IsManaged && (isRetyped || from.IsComputed && !to.IsComputed)
	if from.Default != "" && !from.IsFilled && to.Generated == "" && lacksDefault {
		p.offer("set the default of "+name, p.alter(t.to)+column+" SET DEFAULT "+p.withTargetSequences(from, from.Default))
	}
	if from.NotNull && !to.NotNull && to.IsManaged {
		p.offer("make "+name+" NOT NULL", p.alter(t.to)+column+" SET NOT NULL")
	}
	if from.Generated != "" && to.Generated == "" {
		p.listAttributes(t, from, to)
	}
}

// changeMySQLColumn returns the clauses that give a column the definition of the source's column at a position.
func (p *planner) changeMySQLColumn(t pair, position int, to *Column) []string {
	from := t.from.Columns[position]
	wanted := typeWithCollation(from.Type, from.Collation)
	current := typeWithCollation(to.Type, to.Collation)
	// A conversion between other types could change the values, such as by a time zone.
	if from.Family != to.Family && !(from.Family.isNumber() && to.Family.isNumber()) {
		p.notCopied("the type of %s.%s: %s, which is %s in the target", t.from.Name, from.Name, from.Type, to.Type)
		wanted = current
	}
	attributes := p.withTargetSequences(from, from.Attributes)
	definition := p.quote(to.Name) + " " + wanted + attributes
	switch {
	case wanted == current && strings.TrimSuffix(attributes, " AUTO_INCREMENT") == to.Attributes:
		return nil
	case from.Generated == "":
		return []string{"MODIFY " + definition}
	}
	// An ordinary column cannot be changed into a virtual column.
	place := " FIRST"
	if position > 0 {
		place = " AFTER " + p.quote(t.from.Columns[position-1].Name)
	}
	return []string{"DROP COLUMN " + p.quote(to.Name), "ADD COLUMN " + definition + place}
}

func typeWithCollation(sqlType, collation string) string {
	if collation == "" {
		return sqlType
	}
	return sqlType + " COLLATE " + collation
}

// withTargetSequences makes SQL of a source's column name the target's sequences. In MariaDB, the source's name could
// otherwise reach the source's own sequence on the same server.
func (p *planner) withTargetSequences(from *Column, sql string) string {
	for _, s := range from.Uses {
		reference := p.quoteName(p.inTarget(s.Name))
		if p.toPostgres() {
			reference = Literal(reference) + "::regclass"
		}
		if s.Reference != "" {
			sql = strings.ReplaceAll(sql, s.Reference, reference)
		}
	}
	return sql
}
