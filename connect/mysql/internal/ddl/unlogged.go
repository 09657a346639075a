package ddl

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file finds the effects of ALTER TABLE on existing rows, for which the binary log has no row events. Changing
// DECIMAL(6,2) to DECIMAL(6,1) rounds every value, so the connector must read the table again. Widening INT to BIGINT
// changes nothing, and must not cause a large table to be read.
//
// The code lists the changes that are known to keep the rows, and reports everything else. An unknown clause of a
// future server version then costs a needless read, instead of leaving wrong data in a topic.

// Unlogged is a part of a statement that may have changed the rows of a table.
type Unlogged struct {
	Table cdc.TableID
	Cause string // such as "DROP PARTITION"
	// Column is set if only the values of one column are affected.
	Column string
	// AddsRows is set if even a table without rows can have some afterwards.
	AddsRows bool
	// Certain is set if changing rows is the purpose of the statement, and not only a possible side effect.
	Certain bool
}

// classifyClauses returns the effects of ALTER TABLE on whole rows, and reports whether the statement may drop a
// foreign key. changedValues finds the effects on single columns.
func (p *parser) classifyClauses(id cdc.TableID) (_ []Unlogged, dropsConstraint bool) {
	for startsClause := true; !p.done() && !p.sees("ORDER"); {
		start := p.at
		if effects := p.rowClause(id); effects != nil {
			return effects, dropsConstraint
		}
		switch {
		case p.accept("DROP", "FOREIGN"), p.accept("DROP", "CONSTRAINT"):
			dropsConstraint = true
		case p.ahead().partitionMaintenance():
			return nil, dropsConstraint
		case p.ahead().otherEngine(), startsClause && !p.seesKnownClause():
			// Assume the worst of such a clause. Its first two tokens name it in the warning.
			cause := "ALTER TABLE … " + p.text(start, min(start+2, len(p.tokens)))
			return []Unlogged{{Table: id, Cause: cause}}, true
		}
		p.at = start
		startsClause = p.sees(",")
		p.skip()
	}
	return nil, dropsConstraint
}

// partitionMaintenance reports whether the rest of the statement only moves rows between partitions, or checks them.
func (p *parser) partitionMaintenance() bool {
	if p.accept("REORGANIZE", "PARTITION") {
		for !p.done() && !p.accept("VALUES") {
			p.next()
		}
		// Reorganizing LIST partitions (VALUES IN), unlike RANGE partitions, deletes the rows that fit no new
		// partition.
		return !p.sees("IN")
	}
	if p.sees("ADD", "COALESCE", "REBUILD", "ANALYZE", "CHECK", "OPTIMIZE") {
		p.next()
		return p.sees("PARTITION")
	}
	return p.accept("PARTITION", "BY") || p.accept("REMOVE", "PARTITIONING")
}

// otherEngine reports whether the table moves to an engine that may not store its rows, such as BLACKHOLE.
func (p *parser) otherEngine() bool {
	isOption := p.accept("ENGINE")
	hasSign := p.accept("=")
	if !isOption || p.done() {
		return false
	}
	switch strings.ToUpper(p.next().text) {
	case "INNODB", "MYISAM", "ARIA", "ROCKSDB":
		return false
	case "BLACKHOLE", "FEDERATED", "MERGE", "MRG_MYISAM", "MEMORY":
		return true
	}
	return hasSign // without "=", this may be a column that is named engine
}

// seesKnownClause reports whether the next clause changes at most the definitions of columns and indexes.
func (p *parser) seesKnownClause() bool {
	return p.sees("ADD", "ALTER", "CHANGE", "MODIFY", "DROP", "RENAME", "CONVERT",
		"ALGORITHM", "LOCK", "FORCE", "ENABLE", "DISABLE", "WITH", "WITHOUT",
		"AUTO_INCREMENT", "AUTOEXTEND_SIZE", "AVG_ROW_LENGTH", "CHAR", "CHARACTER", "CHARSET", "CHECKSUM", "COLLATE",
		"COMMENT", "COMPRESSION", "DEFAULT", "ENCRYPTED", "ENCRYPTION", "ENGINE", "KEY_BLOCK_SIZE", "MAX_ROWS",
		"MIN_ROWS", "PACK_KEYS", "PAGE_COMPRESSED", "ROW_FORMAT", "SECONDARY_ENGINE", "STATS_AUTO_RECALC",
		"STATS_PERSISTENT", "STATS_SAMPLE_PAGES", "TABLESPACE")
}

// rowClause reads a clause of ALTER TABLE that adds or removes rows, if one is next. Such a clause
// is the last of its statement.
func (p *parser) rowClause(id cdc.TableID) []Unlogged {
	start := p.at
	effect := Unlogged{Table: id, Certain: true}
	switch {
	case p.accept("DROP", "PARTITION"), p.accept("TRUNCATE", "PARTITION"), p.accept("CONVERT", "PARTITION"),
		p.accept("DISCARD", "PARTITION"), p.accept("DISCARD", "TABLESPACE"):
	case p.accept("EXCHANGE", "PARTITION"), p.accept("CONVERT", "TABLE"),
		p.accept("IMPORT", "PARTITION"), p.accept("IMPORT", "TABLESPACE"):
		effect.AddsRows = true
	default:
		return nil
	}
	effect.Cause = p.text(start, p.at)
	effects := []Unlogged{effect}
	// Exchanging or converting a partition also moves rows into a second table.
	for !p.done() {
		if p.accept("WITH", "TABLE") || p.accept("TO", "TABLE") {
			effects = append(effects, Unlogged{Table: p.tableID(), Cause: effect.Cause, AddsRows: true, Certain: true})
		} else {
			p.skip()
		}
	}
	return effects
}

// changedValues reports the columns in which the older records of a table may lack the values of its rows.
// names are the new names of the old columns.
func (e *edit) changedValues(names []string) (found []Unlogged) {
	if len(e.old.Columns) == 0 { // the statement creates the table
		return nil
	}
	for i := range e.table.Columns {
		c := &e.table.Columns[i]
		named := func(name string) bool { return strings.EqualFold(name, c.Name) }
		u := Unlogged{Table: e.table.ID, Column: c.Name}
		// was is the column's index in the old table, or -1 if the statement adds the column.
		switch was := slices.IndexFunc(names, named); {
		case slices.ContainsFunc(e.recomputed, named), was < 0 && e.old.Index(c.Name) >= 0:
			u.Cause = "a new definition of column " + c.Name
			u.Certain = true
		case was < 0 && c.Added != nil && c.Added.Null && !slices.ContainsFunc(e.old.FormerColumns, named):
			continue // a record without the column stands for NULL
		case was < 0:
			u.Cause = "the new column " + c.Name
		case e.old.Columns[was].Name != c.Name:
			u.Cause = "the new name of column " + c.Name
		case !c.keepsValuesOf(&e.old.Columns[was], e.Strict):
			u.Cause = "the conversion of column " + c.Name
		case c.gainsDefault(&e.old.Columns[was]):
			u.Cause = "the first default of column " + c.Name
		default:
			continue
		}
		found = append(found, u)
	}
	return found
}

// gainsDefault reports whether a column that was added as NULL gets its first default. Records from before the column
// was added lack the field. Consumers then fill in the default, although the rows still have NULL.
func (c *Column) gainsDefault(old *Column) bool {
	return old.Added != nil && old.Added.Null && old.Default == nil && c.Default != nil
}

// keepsValuesOf reports whether each value is known to stay the same when a column gets this definition. In
// strict mode, the server rejects the statement rather than replace a NULL or clip an integer.
func (c *Column) keepsValuesOf(old *Column, strict bool) bool {
	replacesNull := old.Optional && !c.Optional && (!strict || c.JDBCType == Timestamp)
	// A new AUTO_INCREMENT can renumber rows. In a time column, the flag stands only for ON UPDATE.
	numbersRows := c.AutoIncrement && !old.AutoIncrement && c.JDBCType != Timestamp && c.JDBCType != DateTime
	switch {
	case replacesNull, numbersRows, c.emptiesValuesOf(old):
		return false
	case c.integerBytes() > 0 && old.integerBytes() > 0:
		sameSign := c.isUnsigned() == old.isUnsigned()
		return strict || sameSign && c.integerBytes() >= old.integerBytes()
	case c.HasCharacters() && old.HasCharacters():
		return c.keepsCharactersOf(old) && c.keepsTextOf(old)
	case c.isDecimal() && old.isDecimal():
		return c.Scale == old.Scale && (strict || c.Length >= old.Length && c.isUnsigned() == old.isUnsigned())
	case c.JDBCType == VarBinary && old.JDBCType == VarBinary:
		return c.Length >= old.Length
	}
	return c.Type == old.Type && max(c.Length, 0) == max(old.Length, 0) && c.Scale == old.Scale
}

// emptiesValuesOf reports whether a column gets a type such as VARCHAR(0), which holds only the empty string. In a
// numeric type, the length 0 stands for the default.
func (c *Column) emptiesValuesOf(old *Column) bool {
	isString := c.HasCharacters() || c.JDBCType == Binary || c.JDBCType == VarBinary
	return isString && c.zeroLength && !old.zeroLength
}

func (c *Column) isUnsigned() bool { return strings.Contains(c.Type, "UNSIGNED") }

func (c *Column) isDecimal() bool { return c.JDBCType == Decimal || c.JDBCType == Numeric }

// integerBytes returns the size of an integer type, or 0 for any other type. BOOLEAN does not count as an integer,
// because records have it as a boolean.
func (c *Column) integerBytes() int {
	switch c.Base() {
	case "TINYINT", "INT1":
		return 1
	case "SMALLINT", "INT2":
		return 2
	case "MEDIUMINT", "MIDDLEINT", "INT3":
		return 3
	case "INT", "INTEGER", "INT4":
		return 4
	case "BIGINT", "INT8":
		return 8
	}
	return 0
}

// keepsCharactersOf reports whether the new character set is the same, or widens utf8mb3 to utf8mb4.
func (c *Column) keepsCharactersOf(old *Column) bool {
	from := strings.ToLower(old.Charset)
	to := strings.ToLower(c.Charset)
	isUTF8 := func(charset string) bool { return charset == "utf8" || charset == "utf8mb3" }
	return from == to || isUTF8(from) && (isUTF8(to) || to == "utf8mb4")
}

// keepsTextOf is keepsValuesOf for the types with a character set. Even in strict mode, a shorter type cuts
// off trailing spaces.
func (c *Column) keepsTextOf(old *Column) bool {
	switch {
	case len(c.Labels) > 0 || len(old.Labels) > 0:
		// Of the changes to an ENUM or SET, only appending labels is known to be safe.
		extends := len(c.Labels) >= len(old.Labels) && slices.Equal(c.Labels[:len(old.Labels)], old.Labels)
		return c.Base() == old.Base() && extends
	case c.JDBCType != old.JDBCType:
		return false
	}
	oldLeast, oldMost := old.capacity()
	least, most := c.capacity()
	return least >= oldMost || least >= oldLeast && most >= oldMost
}

// capacity returns the bounds of the number of characters that fit a column. They differ for the TEXT types, whose
// limit is in bytes.
func (c *Column) capacity() (least, most int64) {
	const maxCharacterBytes = 4
	switch c.Base() {
	case "TINYTEXT":
		most = 1<<8 - 1
	case "TEXT":
		most = 1<<16 - 1
	case "MEDIUMTEXT", "LONG":
		most = 1<<24 - 1
	case "LONGTEXT":
		most = 1<<32 - 1
	default:
		most = int64(max(c.Length, 1))
		return most, most
	}
	return most / maxCharacterBytes, most
}
