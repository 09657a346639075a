package sink

import (
	"cmp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// If the primary key of a source table changes from id to (id, name), or from int to uuid, its topic has keys of both
// forms. Applied to a table with the other key, a delete could remove the wrong rows or fail. This file decides whether
// a record's key is the key of its replica, a table that is declared a copy with ottla.replica=true. Both the sink (see
// rekey.go) and the verification use it.

// A keyKind groups the types whose keys can be equal, such as int and bigint.
type keyKind int8

const (
	unknownKey keyKind = iota // such as citext or an enum, for which the database decides
	numberKey
	textKey
	uuidKey
	binaryKey
	timeKey
)

func kindOfKey(t sqlType) keyKind {
	switch {
	case t.sql == "uuid":
		return uuidKey
	case t.isExact():
		return numberKey
	case t.family == characters:
		return textKey
	case t.family == binaries:
		return binaryKey
	case t.family == dates || t.family == timestamps || t.family == zonedTimestamps:
		return timeKey
	}
	return unknownKey
}

// followsKeys reports whether the sink's tables have the primary keys of their sources. The sink of `ottla connect
// verify --repair` is exempt, because it takes keys from the table itself, as text.
func (s *sink) followsKeys() bool {
	return s.replica && s.op == database.Upsert && s.keyMode == keyKey && len(s.keyFields) == 0 && !s.isRepair()
}

// hasOtherKey reports whether a replica identifies its rows by another key than the records of a shape do.
// A shape has the fields of records with the same schemas, of which the first sh.keys are the key.
func (s *sink) hasOtherKey(table *database.Table, sh *shape, op database.Op) bool {
	if !s.followsKeys() || table == nil || len(table.Unique) == 0 || sh.keys == 0 {
		return false
	}
	var names []string
	for _, f := range sh.fields[:sh.keys] {
		column := table.Column(s.target.Dialect, s.columnName(f))
		if column == nil || s.types.hasOtherKind(column, f, op) {
			return true
		}
		names = append(names, column.Name)
	}

	// Any unique index on exactly these columns will do, in any order.
	slices.Sort(names)
	return !slices.ContainsFunc(table.Unique, func(index []string) bool {
		return slices.Equal(slices.Sorted(slices.Values(index)), names)
	})
}

// hasOtherKind reports whether a column is for another kind of value than a field has. A difference of types proves
// that only for an upsert into a column that the sink has created: a delete lacks the source's types, and a user may
// have chosen another type on purpose. In the other cases, only clear mismatches count.
func (m mapper) hasOtherKind(column *database.Column, f field, op database.Op) bool {
	d := m.target.Dialect
	stored := parseType(d, cmp.Or(column.SizedType, column.Type))
	have := kindOfKey(stored)
	want := kindOfKey(parseType(d, strings.ToLower(m.columnType(f.schema, true))))
	switch {
	case have == want || have == unknownKey || want == unknownKey,
		m.semantic(f.schema) == "data.Bits" && keepsEventBits(column), m.unitOf(column) != 0:
		return false
	case column.Managed && op == database.Upsert:
		return true
	case want == textKey: // a source can write a decimal, a time or a UUID as a string
		return stored.family == integers
	// Neither side is a number. A user may well store a UUID or a time as text or bytes.
	case have != numberKey && want != numberKey:
		return false
	}
	// Exactly one side is a number. A user's column may store a number as text, or a time as a number, but a number is
	// never a UUID.
	return column.Managed || have == uuidKey || want == uuidKey
}

// isImpossibleDelete reports whether the database has rejected a delete because no row of a replica can have its key,
// such as "a" in a column that has become a uuid.
func (s *sink) isImpossibleDelete(c *change, cause error) bool {
	return s.followsKeys() && c.statement.Op == database.Delete && database.IsOutsideType(cause)
}
