package textfile

import (
	"fmt"
	"strings"
	"unicode"

	"ottla.dev/ottla/internal/text/rawjson"
)

// Type is the type of all the cells of a column.
type Type int

// Column types. An empty cell is "" in a Text column and null in columns of other types.
const (
	Text Type = iota
	Number
	Boolean
)

func (t Type) String() string { return [...]string{"text", "number", "boolean"}[t] }

// ParseType returns the type with the given name.
func ParseType(name string) (Type, error) {
	switch strings.ToLower(name) {
	case "text", "string":
		return Text, nil
	case "number":
		return Number, nil
	case "boolean", "bool":
		return Boolean, nil
	}
	return 0, fmt.Errorf("unknown column type %q: expected text, number or boolean", name)
}

// Column is the name and type of a column of a CSV table.
type Column struct {
	Name string
	Type Type

	key      []byte // Name encoded as a JSON object key, including the colon
	cell     int    // index of this column's cell in a row
	declared bool   // the type was specified rather than inferred, so cells such as 007 and +7 are accepted as numbers
	lenient  bool   // a cell that does not match the type is passed on for the schema to validate
	unseen   bool   // the rows read for type inference had no value in this column

	mark            rune // as TableOptions.DecimalMark, which it is unless the cells have shown one
	pointsAmbiguous bool // the input may have decimal commas, so that 1.200 may mean 1200
}

// isJSONNumber reports whether s is a number in JSON, which excludes 007, +7 and .5.
func isJSONNumber(s string) bool { return rawjson.SkipNumber(s, 0) == len(s) }

func skipDigits(s string) string {
	for s != "" && s[0] >= '0' && s[0] <= '9' {
		s = s[1:]
	}
	return s
}

func allDigits(s string) bool { return s != "" && skipDigits(s) == "" }

// number converts a CSV cell to a JSON number. If a decimal mark is configured, the digits may have
// thousands separators. In a column that is declared numeric, a plus sign and leading zeros are
// accepted.
func number(cell string, mark rune, declared bool) (string, bool) {
	cell = strings.TrimSpace(cell)
	if mark == 0 && isJSONNumber(cell) {
		return cell, true
	}
	sign := ""
	if rest, ok := strings.CutPrefix(strings.Replace(cell, "−", "-", 1), "-"); ok {
		sign = "-"
		cell = rest
	} else if declared {
		cell = strings.TrimPrefix(cell, "+")
	}
	if mark != 0 {
		whole, fraction, has := strings.Cut(cell, string(mark))
		if cell = ungroup(whole); has {
			cell += "." + fraction
		} else if mark == ',' && strings.Contains(cell, ".") {
			return "", false
		}
	}
	if declared && cell != "" {
		if cell = strings.TrimLeft(cell, "0"); skipDigits(cell) == cell && (cell == "" || cell[0] == '.') {
			cell = "0" + cell
		}
	}
	return sign + cell, isJSONNumber(sign + cell)
}

// ungroup removes the thousands separators from a number, provided that they are correctly placed.
func ungroup(whole string) string {
	for _, sep := range []string{",", ".", " ", "'", "\u00a0", "\u202f"} {
		groups := strings.Split(whole, sep)
		ok := len(groups) > 1 && len(groups[0]) <= 3 && allDigits(groups[0]) && groups[0][0] != '0'
		for _, g := range groups[1:] {
			ok = ok && len(g) == 3 && allDigits(g)
		}
		if ok {
			return strings.Join(groups, "")
		}
	}
	return whole
}

func boolean(cell string) (string, bool) {
	cell = strings.ToLower(strings.TrimSpace(cell))
	return cell, cell == "true" || cell == "false"
}

// tally counts a column's cells by kind, for inferring the column's type.
type tally struct {
	values, numbers, booleans int
	codes                     int  // cells such as 12E3, which are valid numbers but more often product codes
	fractions                 int  // numbers with a decimal point
	formatted                 int  // numbers with a different decimal mark or with grouping
	amounts                   int  // numbers with a unit, a currency or an accounting-style minus
	padded                    bool // some cell has digits with a leading zero, which suggests an identifier
	odd                       rawRow
}

func (t *tally) add(line int, cell string, mark rune) {
	t.values++
	if n, ok := number(cell, mark, false); ok {
		t.numbers++
		if whole, exponent, ok := strings.Cut(n, "E"); ok && allDigits(whole) && allDigits(exponent) {
			t.codes++
		} else if strings.Contains(n, ".") {
			t.fractions++
		}
		return
	}
	if _, ok := boolean(cell); ok {
		t.booleans++
	}
	if t.odd.line == 0 {
		t.odd = rawRow{line, cell}
	}
	if cell = strings.TrimSpace(cell); allDigits(cell) {
		t.padded = true
		return
	}
	if t.values-t.numbers-t.formatted-t.amounts > 1 { // other text was already seen, so the remaining checks cannot matter
		return
	}
	_, comma := number(cell, ',', false)
	_, point := number(cell, '.', false)
	switch {
	case (comma || point) && strings.Count(cell, ".") != 3: // not an IP address
		t.formatted++
	case isAmount(cell):
		t.amounts++
	}
}

// isAmount reports whether a cell is a number with a unit, a currency or an accounting-style minus,
// such as (7), 7-, $7, 7% or "7 kg".
func isAmount(cell string) bool {
	if digits, unit, ok := strings.Cut(cell, " "); ok && len(unit) <= 4 && !strings.ContainsAny(unit, "0123456789") {
		cell = digits
	}
	cell = strings.TrimFunc(cell, func(r rune) bool {
		return unicode.Is(unicode.Sc, r) || strings.ContainsRune("()-%", r)
	})
	_, ok := number(cell, '.', false)
	return ok
}

// infer returns the column type that fits every cell, and a warning if numeric-looking cells will
// be treated as text.
func (t *tally) infer(name string) (Type, *Problem) {
	warning := problem(t.odd.line, SetColumnType, "has %q, which is not a plain number; reading column %q as text",
		clip(t.odd.text), name)
	warning.Column = name
	switch {
	case t.values == 0:
		return Text, nil
	case t.booleans == t.values:
		return Boolean, nil
	case t.numbers == t.values && (t.codes == 0 || t.fractions > 0):
		return Number, nil
	case t.numbers == t.values:
		warning.Text = fmt.Sprintf(
			"column %q has values like 12E3, which may be identifiers rather than numbers; reading it as text", name)
	case t.padded:
		return Text, nil
	case t.numbers+t.formatted == t.values:
		warning.Remedy = SetDecimalMark
	case t.numbers+t.formatted+t.amounts < t.values && 2*(t.numbers-t.codes) < t.values:
		return Text, nil
	}
	return Text, warning
}
