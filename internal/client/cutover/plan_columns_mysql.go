package cutover

import (
	"fmt"
	"regexp"
	"strings"
)

// This file gives a column of MySQL or MariaDB the definition that it has in a source of the same kind. The functions
// return clauses of ALTER TABLE.

// addMySQLColumn adds the source's column at a position. The column gets its default and NOT NULL in a second step,
// because ADD COLUMN would store the default, or a zero, in the existing rows.
func (p *planner) addMySQLColumn(t pair, position int) []string {
	from := t.from.Columns[position]
	column := p.quote(from.Name) + " " + typeWithCollation(from.Type, from.Collation)
	if from.Generated != "" {
		return []string{"ADD COLUMN " + column + from.Attributes}
	}
	p.offer(fmt.Sprintf("add column %s.%s", t.to.Name, from.Name), p.alter(t.to)+"ADD COLUMN "+column+" NULL")
	if from.Attributes == "" || from.Attributes == " DEFAULT NULL" {
		return nil
	}
	return []string{"MODIFY " + column + p.withTargetSequences(from, from.Attributes)}
}

// changeMySQLColumn gives a column the definition of the source's column at a position.
func (p *planner) changeMySQLColumn(t pair, position int, to *Column) []string {
	from := t.from.Columns[position]
	current := typeWithCollation(to.Type, to.Collation)
	wanted := p.mysqlType(t, from, to)
	attributes := p.withTargetSequences(from, from.Attributes)
	// A timestamp stays the sink's datetime(6), whose CURRENT_TIMESTAMP must have the same precision.
	if precision, isDatetime := strings.CutPrefix(to.Type, "datetime"); isDatetime && wanted == current {
		attributes = currentTimestamp.ReplaceAllString(attributes, "${1}"+precision)
	}
	definition := p.quote(to.Name) + " " + wanted + attributes
	p.retyped[t.to.Column(to.Name)] = wanted != current
	switch {
	case wanted == current && p.sameAttributes(from, to, attributes):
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

var (
	currentTimestamp = regexp.MustCompile(`(?i)((?:DEFAULT|ON UPDATE) CURRENT_TIMESTAMP)(?:\(\d?\))?`)
	constantDefault  = regexp.MustCompile(` DEFAULT (?:b?'(?:[^'\\]|''|\\.)*'|-?[0-9.]+)`)
)

// sameAttributes reports whether a column has the wanted attributes. It ignores AUTO_INCREMENT, about which
// plan_counters.go decides, and what each type spells in its own way: an explicit NULL, and the value of a default.
func (p *planner) sameAttributes(from, to *Column, wanted string) bool {
	essence := func(attributes string) string {
		if from.hasConstant() && to.hasConstant() && sameConstant(from, to) {
			attributes = constantDefault.ReplaceAllString(attributes, " DEFAULT")
		}
		attributes = strings.ReplaceAll(attributes, "current_timestamp()", "current_timestamp")
		return strings.TrimPrefix(strings.Replace(attributes, " AUTO_INCREMENT", "", 1), " NULL")
	}
	return p.sameSQL(essence(wanted), essence(to.Attributes))
}

// mysqlType returns the type and the collation that a column should get. It lists a type that the column cannot get.
func (p *planner) mysqlType(t pair, from, to *Column) string {
	switch {
	case sameMySQLType(from, to):
	// A conversion between other types could change the values, such as by a time zone.
	case to.IsManaged && (from.Family == to.Family || from.Family.isNumber() && to.Family.isNumber()):
		return typeWithCollation(from.Type, from.Collation)
	case p.isWider(from, to):
		return typeWithCollation(from.Type, to.Collation)
	default:
		p.listType(t, from, to)
	}
	return typeWithCollation(to.Type, to.Collation)
}

var displayWidth = regexp.MustCompile(`^(\w*int|year)\(\d+\)`)

// sameMySQLType allows for two versions: MySQL 8 omits the display width of int(11), and calls utf8 utf8mb3. A column
// of the sink must match exactly, because clients take tinyint(1) for a boolean.
func sameMySQLType(from, to *Column) bool {
	spell := func(c *Column) string {
		if to.IsManaged {
			return c.Type + " " + c.Collation
		}
		return displayWidth.ReplaceAllString(c.Type, "$1") + " " + strings.Replace(c.Collation, "utf8mb3", "utf8", 1)
	}
	return spell(from) == spell(to)
}
