package sink

import (
	"cmp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// A topic has keys of two forms once its source table has got another primary key. This file decides whether the key
// of a record is the key of its replica, for the sink and for the verification.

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

// followsKeys reports whether the sink's tables have the primary keys of their sources. A repair is exempt, because it
// takes keys from the table itself, as text.
func (s *sink) followsKeys() bool {
	return s.replica && s.op == database.Upsert && s.keyMode == keyKey && len(s.keyFields) == 0 && !s.isRepair()
}

// hasOtherKey reports whether a replica identifies its rows by another key than the records of a shape do.
func (s *sink) hasOtherKey(table *database.Table, sh *shape, op database.Op) bool {
	if !s.followsKeys() || table == nil || len(table.Unique) == 0 || sh.keys == 0 {
		return false
	}
	var names []string
	for _, f := range sh.fields[:sh.keys] {
		column := table.Column(s.target.Dialect, s.columnName(f))
		if column == nil || s.hasOtherKind(column, f, op) {
			return true
		}
		names = append(names, column.Name)
	}
	slices.Sort(names)
	return !slices.ContainsFunc(table.Unique, func(index []string) bool {
		return slices.Equal(slices.Sorted(slices.Values(index)), names)
	})
}

// hasOtherKind reports whether a column is for other values than a field has. That is certain only for a row and a
// column that the sink has created: a delete lacks the source's types, and a user may have chosen another type.
func (s *sink) hasOtherKind(column *database.Column, f field, op database.Op) bool {
	d := s.target.Dialect
	stored := parseType(d, cmp.Or(column.SizedType, column.Type))
	have := kindOfKey(stored)
	want := kindOfKey(parseType(d, strings.ToLower(s.columnType(f.schema, true))))
	switch {
	case have == want || have == unknownKey || want == unknownKey:
		return false
	case column.Managed && op == database.Upsert:
		return true
	case want == textKey: // a source can write a decimal, a time or a UUID as a string
		return stored.family == integers
	case have != numberKey && want != numberKey:
		return false
	}
	return column.Managed || have == uuidKey || want == uuidKey
}

// isImpossibleDelete reports whether the database has rejected a delete because no row of a replica can have its key,
// such as "a" in a column that has become a uuid.
func (s *sink) isImpossibleDelete(c *change, cause error) bool {
	return s.followsKeys() && c.statement.Op == database.Delete && database.IsOutsideType(cause)
}
