package cutover

import (
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
)

// The sink gives a column its default once, when it creates the column, and that default can be wrong in two ways. A
// migration may have changed the source's default since. Or the source has a default such as now(), which a change
// event cannot carry, so the sink has used a zero value in its place. An application's insert would then store the old
// value, or the year 1970, without an error. Such a default is always corrected, even if the user declines the offered
// steps.

// correctSinkDefault returns the target's column as it is after the required step.
func (p *planner) correctSinkDefault(t pair, from, to *Column) *Column {
	// The sink creates only constants, so any other default is the user's.
	if !to.IsManaged || !to.hasConstant() || from.IsFilled || from.hasConstant() && sameConstant(from, to) {
		return to
	}
	name := t.to.Name.String() + "." + to.Name
	alter := p.alter(t.to) + "ALTER COLUMN " + p.quote(to.Name)
	corrected := *to
	isPortable := from.hasConstant() && (from.isTextual() && to.isTextual() || from.isNumeric() && to.isNumeric() ||
		from.Family == to.Family && (to.Family == "date" || p.isSameProduct() && p.toPostgres()))
	switch {
	case isPortable && !p.rejectsValues(from, to):
		corrected.Constant = from.Constant
		p.require("give "+name+" the source's current default", p.setConstant(t.to, &corrected))
	// Two kinds of databases may spell one value differently, such as an interval, so listDefault lets the user decide.
	case from.hasConstant() && !isPortable && !p.isSameProduct():
	default:
		corrected.Default = ""
		sql := alter + " DROP DEFAULT"
		if !p.toPostgres() && !to.NotNull { // after DROP DEFAULT, MySQL rejects an insert that omits the column
			sql = alter + " SET DEFAULT NULL"
		}
		p.require("drop the sink's default of "+name+", which is not the source's", sql)
	}
	return &corrected
}

// setConstant returns the statement that makes Constant the default of a column of the sink.
func (p *planner) setConstant(t *Table, c *Column) string {
	set := p.alter(t) + "ALTER COLUMN " + p.quote(c.Name) + " SET DEFAULT "
	switch {
	case p.toPostgres() && c.Family == Binary:
		return set + Literal(fmt.Sprintf(`\x%x`, c.Constant))
	case p.toPostgres():
		return set + Literal(c.Constant)
	case !strings.HasSuffix(c.Type, "text") && c.Family != "json":
		return set + "'" + strings.NewReplacer(`\`, `\\`, "'", "''").Replace(c.Constant) + "'"
	}
	// In MySQL, the default of a text column must be an expression, which only MODIFY accepts.
	sql := p.alter(t) + "MODIFY " + p.quote(c.Name) + " " + typeWithCollation(c.Type, c.Collation)
	if c.NotNull {
		sql += " NOT NULL"
	}
	return fmt.Sprintf("%s DEFAULT (convert(X'%x' using utf8mb4)) COMMENT '%s'", sql, c.Constant, ManagedMark)
}

// listDefault compares the defaults in databases of different kinds. Two expressions count as equal, because the plan
// cannot translate them.
func (p *planner) listDefault(name string, from, to *Column) {
	switch {
	case from.IsFilled, from.IsComputed && to.IsComputed, from.Default == "" && to.Default == "":
	case to.Default == "":
		p.notCopied("the default of %s: %s", name, from.Default)
	case from.Default == "":
		p.notCopied("the removal of the default of %s, which is %s in the target", name, to.Default)
	case from.IsComputed || to.IsComputed || !sameConstant(from, to):
		p.notCopied("the default of %s: %s, which is %s in the target", name, from.Default, to.Default)
	}
}

// sameDefault compares the defaults in databases of one kind.
func (p *planner) sameDefault(from, to *Column) bool {
	if from.hasConstant() && to.hasConstant() {
		return sameConstant(from, to)
	}
	// A target made by migrations may have other names for its sequences.
	anonymous := func(c *Column) string {
		sql := c.Default
		for _, s := range c.Uses {
			if s.Reference != "" {
				sql = strings.ReplaceAll(sql, s.Reference, "sequence")
			}
		}
		return sql
	}
	return p.sameSQL(anonymous(from), anonymous(to))
}

// timeSuffix matches the zeros at the end of a time, and the offset of UTC.
var timeSuffix = regexp.MustCompile(`(\d\d:\d\d:\d\d)(?:(\.\d*[1-9])0*|\.0+)?(?:\+00|Z)?$`)

func sameConstant(from, to *Column) bool {
	a := from.Constant
	b := to.Constant
	switch {
	case a == b:
		return true
	case from.isNumeric() || to.isNumeric(): // 1.5 and 1.50
		x, isNumber := new(big.Rat).SetString(a)
		y, isAlsoNumber := new(big.Rat).SetString(b)
		return isNumber && isAlsoNumber && x.Cmp(y) == 0
	case from.Family == Text && to.Family == Text:
		return false
	}
	return timeSuffix.ReplaceAllString(a, "$1$2") == timeSuffix.ReplaceAllString(b, "$1$2")
}

func (c *Column) hasConstant() bool { return c.Default != "" && !c.IsComputed }

// isTextual reports whether every kind of database spells the column's values as the same text.
func (c *Column) isTextual() bool {
	return slices.Contains([]Family{Text, "uuid", "json", "jsonb", "citext"}, c.Family) ||
		c.Enum != Name{} && !strings.HasSuffix(c.Type, "[]")
}

func (c *Column) isNumeric() bool {
	return c.Family.isNumber() || c.Family == Float || c.Family == "bool"
}
