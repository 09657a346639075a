package ddl

import (
	"encoding/hex"
	"math"
	"math/big"
	"strconv"
	"strings"
)

// This file parses a column definition, such as "price DECIMAL(6,2) NOT NULL DEFAULT 0 AFTER name", for CREATE TABLE
// and ALTER TABLE. The resulting Column determines the schema of records and is stored in the schema history, and both
// must match Debezium's. The parser therefore keeps the spelling of types and defaults, and reproduces Debezium's
// oddities, such as treating ON UPDATE like AUTO_INCREMENT. It skips attributes that do not affect records.

// Now is the value of Column.Default that stands for CURRENT_TIMESTAMP, as in Debezium.
const Now = "1970-01-01 00:00:00"

// definition is a parsed column, with the clauses that matter only while its statement is applied.
type definition struct {
	Column
	primary, unique bool
	first, moved    bool
	generated       bool
	declaredNull    bool
	nullDefault     bool // it has DEFAULT NULL
	bitsDefault     bool // Default has binary digits
	after           string
}

// oldValue returns the value that a table's existing rows get when the column is added.
func (d *definition) oldValue() *OldValue {
	switch {
	case d.generated, d.AutoIncrement && !d.HasDefault, d.bitsDefault != (d.JDBCType == Bit) && d.Default != nil:
		// The value is computed for each row, or the literal is not in the notation of the column's type.
		return &OldValue{}
	case d.JDBCType == Timestamp && !d.declaredNull && !d.HasDefault: // depends on explicit_defaults_for_timestamp
		return &OldValue{}
	case d.nullDefault, !d.HasDefault:
		return &OldValue{Null: d.Optional}
	}
	return &OldValue{Literal: d.Default}
}

// oldValueAs returns the value of Added after the column is redefined as d. The value becomes unknown if the new
// definition may convert it.
func (c *Column) oldValueAs(d definition) *OldValue {
	if c.Added == nil {
		return nil
	}
	sameType := d.Type == c.Type && d.Length == c.Length && d.Scale == c.Scale && !d.emptiesValuesOf(c)
	if d.generated || c.Added.Null && !d.Optional || !c.Added.Null && !sameType {
		return &OldValue{}
	}
	return c.Added
}

func (p *parser) column() (d definition) {
	d.Column = Column{Name: p.name(), Length: -1, Scale: -1, Optional: true, ExactLabels: !p.Printed}
	p.dataType(&d)
	for references := false; p.inItem() && !p.sees("PARTITION", "REMOVE"); {
		switch {
		case p.accept("FIRST"):
			d.first = true
		case p.accept("AFTER"):
			d.after = p.name()
		case p.accept("REFERENCES"):
			references = true
			p.tableID()
		case references: // SET NULL and SET DEFAULT in its actions are not attributes of the column
			p.skip()
		default:
			p.attribute(&d)
		}
	}
	return d
}

func (p *parser) attribute(d *definition) {
	switch {
	case p.accept("NOT", "NULL"):
		d.Optional = false
	case p.accept("NULL"):
		d.Optional = true
		d.declaredNull = true
	case p.accept("DEFAULT"):
		d.HasDefault = true
		d.nullDefault = p.sees("NULL")
		d.bitsDefault = p.sees("B") || strings.HasPrefix(p.word(), "0B")
		d.Default = p.literal()
	case p.accept("AUTO_INCREMENT"), !p.catalog.MariaDB && p.accept("ON", "UPDATE"):
		d.AutoIncrement = true
	case p.accept("SERIAL", "DEFAULT", "VALUE"):
		d.Optional = false
		d.AutoIncrement = true
		d.unique = true
	case p.accept("UNIQUE"):
		p.accept("KEY")
		d.unique = true
	case p.accept("AS"):
		d.generated = true
	case p.accept("KEY"):
		// KEY alone means PRIMARY KEY. The default case has skipped the word PRIMARY.
		d.primary = true
	case p.accept("COLUMN_FORMAT"), p.accept("STORAGE"), p.accept("CONSTRAINT"):
		p.next() // the argument can be the word DEFAULT
	case p.charsetOption(&d.Charset, ""):
		if !d.HasCharacters() {
			d.Charset = ""
		}
	default:
		p.skip()
	}
}

// jdbcType returns the java.sql.Types constant for the name of a type, or 0 if the name is unknown.
func jdbcType(name string) int32 {
	switch name {
	case "TINYINT", "INT1":
		return TinyInt
	case "SMALLINT", "INT2":
		return SmallInt
	case "MEDIUMINT", "MIDDLEINT", "INT3", "INT", "INTEGER", "INT4", "YEAR":
		return Integer
	case "BIGINT", "INT8", "SERIAL":
		return BigInt
	case "BOOL", "BOOLEAN":
		return Boolean
	case "BIT":
		return Bit
	case "FLOAT", "FLOAT4":
		return Float
	case "REAL":
		return Real
	case "DOUBLE", "DOUBLE PRECISION", "FLOAT8":
		return Double
	case "DECIMAL", "DEC", "FIXED":
		return Decimal
	case "NUMERIC":
		return Numeric
	case "DATE":
		return Date
	case "TIME":
		return Time
	case "DATETIME":
		return DateTime
	case "TIMESTAMP":
		return Timestamp
	case "CHAR", "CHARACTER", "ENUM", "SET":
		return Char
	case "VARCHAR", "VARCHARACTER", "CHAR VARYING", "CHARACTER VARYING", "TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT",
		"LONG", "LONG VARCHAR", "LONG CHAR VARYING", "LONG CHARACTER VARYING":
		return VarChar
	case "NCHAR", "NATIONAL CHAR", "NATIONAL CHARACTER":
		return NChar
	case "NVARCHAR", "NATIONAL VARCHAR", "NCHAR VARCHAR", "NCHAR VARYING", "NATIONAL CHAR VARYING",
		"NATIONAL CHARACTER VARYING":
		return NVarChar
	case "BINARY":
		return Binary
	case "VARBINARY":
		return VarBinary
	case "TINYBLOB", "BLOB", "MEDIUMBLOB", "LONGBLOB", "LONG VARBINARY":
		return Blob
	case "JSON", "VECTOR", "GEOMETRY", "POINT", "LINESTRING", "POLYGON", "MULTIPOINT", "MULTILINESTRING",
		"MULTIPOLYGON", "GEOMETRYCOLLECTION", "GEOMCOLLECTION", "UUID", "INET4", "INET6":
		return Other
	}
	return 0
}

func (p *parser) dataType(d *definition) {
	// A type's name has up to three words, as in NATIONAL CHARACTER VARYING. Take the longest sequence that is a type.
	name := ""
	end := p.at
	for start := p.at; p.at < start+3 && p.word() != ""; {
		name = strings.TrimSpace(name + " " + p.word())
		p.at++
		if jdbcType(name) != 0 {
			d.Type = name
			d.JDBCType = jdbcType(name)
			end = p.at
		}
	}
	p.at = end
	if d.Type == "" {
		p.fail("unknown type of column %s at %.40q", d.Name, p.rest())
	}

	// Set the length and the character set that the type implies. Explicit values replace them below.
	switch d.JDBCType {
	case Decimal, Numeric:
		d.Length = 10
		d.Scale = 0
	case Real:
		if p.RealAsFloat {
			d.Type = "FLOAT"
			d.JDBCType = Float
		}
	case Bit:
		d.Length = 1
	case NChar:
		d.Length = 1
		d.Charset = "utf8"
	case NVarChar:
		d.Charset = "utf8"
	}
	switch {
	case d.Type == "SERIAL":
		d.Type = "BIGINT UNSIGNED"
		d.Optional = false
		d.AutoIncrement = true
		d.unique = true
	case d.Type == "ENUM" || d.Type == "SET":
		p.list(func() { d.Labels = append(d.Labels, p.label()) })
		// These lengths are Debezium's: one for each member of a value, and one for each comma.
		d.Length = 1
		if d.Type == "SET" {
			d.Length = 2*len(d.Labels) - 1
		}
	case p.sees("("):
		p.dimensions(d)
	}
	p.modifiers(d)
}

func (p *parser) dimensions(d *definition) {
	var numbers []int
	p.list(func() {
		n, err := strconv.ParseUint(p.next().text, 10, 63)
		if err != nil {
			p.fail("invalid length of column %s", d.Name)
		}
		numbers = append(numbers, int(min(n, math.MaxInt32)))
	})
	if d.Length = numbers[0]; d.Length == 0 && d.JDBCType != Time && d.JDBCType != DateTime && d.JDBCType != Timestamp {
		d.Length = 10 // as in Debezium
		d.zeroLength = true
	}
	if len(numbers) > 1 {
		d.Scale = numbers[1]
	}
}

// modifiers reads the words that can follow a type in any order, and appends the sign and BINARY to the type's name.
func (p *parser) modifiers(d *definition) {
	sign := ""
	binary := ""
	for {
		switch {
		case p.accept("ZEROFILL"):
			sign = " UNSIGNED ZEROFILL"
		case p.sees("SIGNED", "UNSIGNED"):
			if !strings.Contains(sign, "UNSIGNED") {
				sign = " " + p.word()
			}
			p.next()
		case p.accept("BINARY"):
			binary = " BINARY"
		case p.accept("ASCII"):
			d.Charset = "latin1"
		case p.accept("UNICODE"):
			d.Charset = "ucs2"
		case p.accept("BYTE"):
			d.Charset = "binary"
		case d.HasCharacters() && p.charsetOption(&d.Charset, ""):
		default:
			d.Type += sign + binary
			return
		}
	}
}

// label reads a label of an ENUM or SET and returns it in single quotes, with backslash escapes.
func (p *parser) label() string {
	if p.done() {
		return p.next().text // fails the parser
	}
	t := p.tokens[p.at]
	text := t.text
	if t.quote == 0 {
		base, digits := p.binaryLiteral()
		text = string(bytesOf(base, digits))
	} else {
		p.next()
		if t.quote == '\'' && !p.NoBackslashEscapes {
			return p.SQL[t.start:t.end]
		}
	}
	return QuoteLabel(text)
}

// QuoteLabel returns a label as an element of Column.Labels.
func QuoteLabel(text string) string {
	return "'" + strings.NewReplacer(`'`, `''`, `\`, `\\`).Replace(text) + "'"
}

// binaryLiteral reads x'…', 0x…, b'…' or 0b…. The base is 0 if the next token is none of them.
func (p *parser) binaryLiteral() (base int, digits string) {
	word := p.word()
	switch {
	case (word == "X" || word == "B") && p.at+1 < len(p.tokens) && p.tokens[p.at+1].quote == '\'':
		p.next()
		digits = p.next().text
	case strings.HasPrefix(word, "0X") || strings.HasPrefix(word, "0B"):
		word = word[1:2]
		digits = p.next().text[2:]
	default:
		return 0, ""
	}
	if word == "X" {
		return 16, digits
	}
	return 2, digits
}

func bytesOf(base int, digits string) []byte {
	if n, ok := new(big.Int).SetString(digits, 2); ok && base == 2 {
		return n.Bytes()
	}
	b, _ := hex.DecodeString(strings.Repeat("0", len(digits)%2) + digits) // the server has checked it
	return b
}

// seesName reports whether the next token is a name, and not the start of a literal.
func (p *parser) seesName() bool {
	if word := p.word(); word != "" {
		return word[0] >= 'A' && word[0] <= 'Z' && !p.sees("TRUE", "FALSE")
	}
	return !p.done() && p.tokens[p.at].quote == '`'
}

// literal reads a default. As in Debezium, a string keeps its escapes, and bits are their digits.
// It returns nil for NULL, an expression and a hexadecimal number.
func (p *parser) literal() *string {
	// Skip a prefix, as in _utf8mb4'a', N'a' or DATE '2020-01-01'.
	if word := p.word(); strings.HasPrefix(word, "_") || p.sees("N", "DATE", "TIME", "TIMESTAMP") {
		p.next()
	}
	if base, digits := p.binaryLiteral(); base == 2 {
		return &digits
	} else if base == 16 {
		return nil
	}
	text := ""
	switch {
	case p.sees("NULL", "("):
		p.skip()
		return nil
	case p.sees("CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP"):
		p.next()
		return new(Now)
	case p.seesName(): // MariaDB needs no parentheses around a function or a column
		p.next()
		return nil
	case p.word() == "":
		// Adjacent strings are concatenated.
		for !p.done() && p.tokens[p.at].quote != 0 {
			t := p.next()
			text += p.SQL[t.start+1 : t.end-1]
		}
		return &text
	case p.sees("-", "+"):
		text = p.next().text
	}
	// A number such as 1.5e-3 consists of adjacent tokens.
	for text += p.next().text; p.inItem() && p.word() != "" && p.tokens[p.at].start == p.tokens[p.at-1].end; {
		text += p.next().text
	}
	return &text
}
