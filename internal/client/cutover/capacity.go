package cutover

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A migration has changed varchar(5) to varchar(50), but no longer value has been written yet. The copy is equal, and
// yet the application's first long value would fail in the target. This file compares what two types can store.

// A capacity is the size of a type: the length of a string, the bits of an integer, or the digits before and after the
// point. Only the capacities within one family are comparable.
type capacity struct{ whole, fraction int }

const unlimited = math.MaxInt32

// sizedType matches the name of a type, and the numbers after it.
var sizedType = regexp.MustCompile(`^(character varying|bit varying|double precision|\w+)(?:\((\d+)(?:,(\d+))?\))?`)

// fixedSizes has the types whose name implies their size.
var fixedSizes = map[string]int{
	"tinyint": 8, "smallint": 16, "mediumint": 24, "int": 32, "integer": 32, "bigint": 64,
	"float": 32, "real": 32, "double": 64, "double precision": 64,
	"tinytext": 1<<8 - 1, "text": 1<<16 - 1, "mediumtext": 1<<24 - 1, "longtext": unlimited,
	"tinyblob": 1<<8 - 1, "blob": 1<<16 - 1, "mediumblob": 1<<24 - 1, "longblob": unlimited, "bytea": unlimited,
}

// capacityOf returns false for a type without a known size, such as a domain.
func (p Product) capacityOf(c *Column) (_ capacity, isKnown bool) {
	m := sizedType.FindStringSubmatch(c.Type)
	if m == nil {
		return capacity{}, false
	}
	first, err := strconv.Atoi(m[2])
	hasSize := err == nil
	second, _ := strconv.Atoi(m[3])
	switch name := m[1]; name {
	case "numeric", "decimal":
		const largestOfMySQL = 65 // which stands in for PostgreSQL's numeric without a size
		if !hasSize || first == largestOfMySQL {
			return capacity{unlimited, unlimited}, true
		}
		return capacity{first - second, second}, true
	case "time", "timestamp", "datetime":
		if !hasSize && p == Postgres {
			first = 6
		}
		return capacity{fraction: first}, true
	case "character varying", "character", "varchar", "char", "varbinary", "binary", "bit varying":
		if !hasSize {
			first = unlimited
		}
		return capacity{whole: first}, true
	case "text":
		if p == Postgres {
			return capacity{whole: unlimited}, true
		}
	}
	size, isKnown := fixedSizes[m[1]]
	return capacity{whole: size}, isKnown
}

func (c capacity) holds(other capacity) bool {
	return c.whole >= other.whole && c.fraction >= other.fraction
}

func (c *Column) isUnsigned() bool { return strings.Contains(c.Type, " unsigned") }

// rejectsValues reports whether the target's column is known to reject or round values that the source's column stores.
func (p *planner) rejectsValues(from, to *Column) bool {
	a, isKnown := p.Source.Product.capacityOf(from)
	b, isAlsoKnown := p.Target.Product.capacityOf(to)
	switch {
	case to.Labels != nil:
		return from.Labels == nil && p.isSameProduct() || !containsAll(to.Labels, from.Labels)
	case !isKnown || !isAlsoKnown:
		return false
	case from.Family != to.Family:
		return to.Family.isNumber() && from.Family == Text ||
			to.Family == Integer && (from.Family == Float || from.Family == Decimal && a.fraction > 0)
	// Between kinds, migrations take an int for an unsigned int, and any text type for a text without a limit.
	case !p.isSameProduct():
		return !b.holds(a) && (b.whole < fixedSizes["text"] || b.fraction < a.fraction)
	case from.isUnsigned() != to.isUnsigned():
		return to.isUnsigned() || b.whole <= a.whole
	}
	return !b.holds(a)
}

// isWider reports whether the source's type stores more than the target's, and every value of the target's unchanged.
// Both databases are of one kind.
func (p *planner) isWider(from, to *Column) bool {
	a, isKnown := p.Source.Product.capacityOf(from)
	b, isAlsoKnown := p.Target.Product.capacityOf(to)
	switch {
	case from.Family != to.Family || !p.rejectsValues(from, to):
		return false
	case to.Labels != nil: // the labels of PostgreSQL belong to a type, which plan_objects.go changes
		return !p.toPostgres() && (from.Labels == nil || containsAll(from.Labels, to.Labels))
	}
	return isKnown && isAlsoKnown && a.holds(b)
}

func containsAll(list, elements []string) bool {
	return !slices.ContainsFunc(elements, func(e string) bool { return !slices.Contains(list, e) })
}
