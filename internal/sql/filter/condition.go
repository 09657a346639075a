package filter

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// maxCombinations limits the evaluations of one condition for a record with repeated headers.
const maxCombinations = 10_000

// condition is an SQL expression over fields.
type condition struct {
	text     string
	compiled *sql.Condition
	inputs   []input
	row      value.Row
	choices  [][]value.Value // of each input, for the current record
}

// input is one use of a field.
type input struct {
	*field
	as reading
	// inEquality means that the field is an operand of =.
	inEquality bool
}

// reading is how a field is converted for the literal that it is compared with. Records have no declared types, and
// the key 7 or the header 7 is text.
type reading int

const (
	asStored  reading = iota
	asNumber          // text that is a JSON number is that number, so "7" is 7 but "007" is not
	asText            // numbers, booleans, arrays and objects are their text
	asPattern         // all values are their text
	asInstant         // text that is a time with a zone is that instant, which its digits do not order
)

// compile parses and compiles an SQL expression. If optional is set, so are its fields.
func (p *parser) compile(text string, optional bool) (term, error) {
	const prefix = "SELECT 1 WHERE "
	source := prefix + text
	statements, err := syntax.Parse(source)
	if err != nil {
		return nil, explain(text, err)
	}
	query := statements[0].Query
	if len(statements) > 1 || query.Select == nil || query.Select.Where.End != len(source) {
		return nil, fmt.Errorf("%s is more than a condition", text)
	}

	c := &condition{text: text}
	where := query.Select.Where
	if err := c.bindFields(where, asStored); err != nil {
		return nil, err
	}
	names := make([]string, len(c.inputs))
	for i, in := range c.inputs {
		names[i] = strconv.Itoa(i)
		in.optional = optional
		p.fields = append(p.fields, in.field)
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%s names no field; %s", text, quoteAdvice)
	}
	c.row = make(value.Row, len(names))
	c.choices = make([][]value.Value, len(names))
	c.compiled, err = sql.CompileCondition(source, where, names, p.now)
	if err != nil {
		return nil, explain(text, err)
	}
	return c, nil
}

// explain drops the position from an error of SQL, because it refers to text that the user has not written.
func explain(text string, err error) error {
	if fault, ok := errors.AsType[*syntax.Error](err); ok {
		return fmt.Errorf("in %s: %s; %s", text, fault.Message, quoteAdvice)
	}
	return err
}

// bindFields replaces each field in e with a column that is named after its index in c.inputs.
func (c *condition) bindFields(e *syntax.Expr, as reading) error {
	if path := pathOf(e); path != nil {
		name, err := fieldName(path)
		column := syntax.Name{Span: e.Span, Text: strconv.Itoa(len(c.inputs)), Quoted: true}
		*e = syntax.Expr{Span: e.Span, Kind: syntax.Column, Name: column}
		c.inputs = append(c.inputs, input{field: &field{name: name}, as: as})
		return err
	}
	if e.Kind == syntax.Operator && e.Text == "[]" {
		return errors.New("a subscript could count from 0 or from 1; write the first element as in value.items.0")
	}

	as = readingIn(e)
	for _, arg := range e.Args {
		isField := pathOf(arg) != nil
		if err := c.bindFields(arg, as); err != nil {
			return err
		}
		if isField {
			c.inputs[len(c.inputs)-1].inEquality = e.Text == "="
		}
	}
	if as != asStored || e.Text == "=" && len(e.Args) == 2 && e.Args[1].Kind == syntax.String {
		relaxEquality(e)
	}
	return nil
}

// relaxEquality makes values of different kinds unequal. SQL's = would report them as a problem.
func relaxEquality(e *syntax.Expr) {
	if e.Kind == syntax.Operator && e.Text == "=" {
		differs := &syntax.Expr{Span: e.Span, Kind: syntax.Operator, Text: "is distinct", Args: e.Args}
		e.Text = "not"
		e.Args = []*syntax.Expr{differs}
	}
}

// pathOf returns the names of a column and its members, or nil for another expression.
func pathOf(e *syntax.Expr) []string {
	if e.Kind == syntax.Column {
		return []string{e.Name.Text}
	}
	if e.Kind == syntax.Member {
		if parent := pathOf(e.Args[0]); parent != nil {
			return append(parent, e.Name.Text)
		}
	}
	return nil
}

func fieldName(path []string) (string, error) {
	root := rootOf(path[0])
	written := strings.Join(path, ".")
	switch {
	case root == "":
		return "", fmt.Errorf("unknown name %s: write text as '%[1]s', and a field as value.%[1]s", written)
	case root == headerRoot && len(path) == 1:
		return "", fmt.Errorf("%s needs a name, as in header.source", written)
	case strings.HasPrefix(root, "_") && len(path) > 1:
		return "", fmt.Errorf("unknown name %s: %s has no fields", written, root)
	}
	return root + written[len(path[0]):], nil
}

// readingIn returns the reading of the fields that are operands of e.
func readingIn(e *syntax.Expr) reading {
	if e.Kind != syntax.Operator {
		return asStored
	}
	hasNumber := slices.ContainsFunc(e.Args, func(arg *syntax.Expr) bool { return arg.Kind == syntax.Number })
	hasWord := slices.ContainsFunc(e.Args, func(arg *syntax.Expr) bool {
		return arg.Kind == syntax.String && !isNumber(arg.Text)
	})
	switch e.Text {
	case "like", "ilike", "~", "~*", "!~", "!~*":
		return asPattern
	case "=", "<>", "in", "is distinct":
		if hasWord && !hasNumber { // otherwise SQL would cast '01234' to the number 1234
			return asText
		}
	case "<", "<=", ">", ">=", "between":
		if slices.ContainsFunc(e.Args, isDateLiteral) {
			return asInstant
		}
	case "+", "-", "*", "/", "%":
	default:
		return asStored
	}
	if hasNumber {
		return asNumber
	}
	return asStored
}

// isDateLiteral reports whether e is a string that starts with a date.
func isDateLiteral(e *syntax.Expr) bool {
	if e.Kind != syntax.String || len(e.Text) < len(time.DateOnly) {
		return false
	}
	_, err := time.Parse(time.DateOnly, e.Text[:len(time.DateOnly)])
	return err == nil
}

// isNumber reports whether text is a number in the notation of JSON, and in the range of SQL.
func isNumber(text string) bool {
	if text == "" || strings.Trim(text, "+-.0123456789eE") != "" {
		return false
	}
	v, ok := value.ParseJSON(text)
	if !ok || v.Class() != value.Bigint {
		return false
	}
	_, err := value.ParseNumeric(text)
	return err == nil
}

func (c *condition) String() string { return c.text }

func (c *condition) match(r *subject) (bool, error) {
	combinations := 1
	for i, in := range c.inputs {
		values, err := in.read(r)
		if err != nil {
			return false, err
		}
		c.choices[i] = values
		combinations *= len(values)
		if combinations > maxCombinations {
			return false, fmt.Errorf("%s is repeated too often", in.name)
		}
	}

	// With a repeated header, one of its values is enough.
	var firstErr error
	for n := range combinations {
		for i, values := range c.choices {
			c.row[i] = values[n%len(values)]
			n /= len(values)
		}
		holds, err := c.compiled.Holds(c.row)
		if holds {
			return true, nil
		}
		if firstErr == nil {
			firstErr = err
		}
	}
	return false, firstErr
}

// read returns at least one value. A missing field is NULL.
func (in input) read(r *subject) ([]value.Value, error) {
	values, err := in.values(r)
	if len(values) == 0 {
		return []value.Value{{}}, err
	}
	isWhole := !strings.Contains(in.name, ".") || strings.HasPrefix(in.name, headerRoot)
	for i, v := range values {
		if isWhole && v.Kind == value.Bytea {
			if in.as == asNumber {
				return nil, fmt.Errorf("%s is binary, not a number; choose its format, or quote its hex digits",
					in.name)
			}
			v = value.String(hex.EncodeToString([]byte(v.S))) // as it is shown
		}
		values[i] = in.as.apply(v)
	}
	if in.name == keyRoot && in.as == asNumber && in.inEquality && values[0].Kind == value.Text {
		if number, ok := value.ParseTyped(r.Key.Integer); ok {
			values = append(values, number)
		}
	}
	return values, nil
}

func (as reading) apply(v value.Value) value.Value {
	isPlain := v.Class() == value.Bigint || v.Kind == value.Boolean || v.Kind == value.Array || v.Kind == value.Object
	switch {
	case v.IsNull():
	case as == asNumber && v.Kind == value.Text && isNumber(v.S):
		number, _ := value.ParseNumber(v.S)
		return number
	case as == asNumber && v.Kind == value.Double && value.TypeOf(v) == value.TypeReal():
		// As a double, the float that is shown as 1.1 is 1.100000023841858.
		number, _ := value.ParseNumber(string(value.AppendText(nil, v)))
		return number
	case as == asInstant && v.Kind == value.Text:
		// Python's str writes a space in place of the T.
		if at, err := time.Parse(time.RFC3339, strings.Replace(v.S, " ", "T", 1)); err == nil {
			return value.FromTime(at)
		}
	case as == asText && isPlain, as == asPattern && v.Kind != value.Text:
		return value.String(string(value.AppendText(nil, v)))
	}
	return v
}
