package textfile

import (
	"encoding/json"
	"fmt"

	"ottla.dev/ottla/internal/text/rawjson"
)

// Row is a row of a Table.
type Row struct {
	Line  int   // 1-based number of the line on which the row starts
	Err   error // with KeepBadRows, why the row is malformed; its methods must then not be called
	table *Table
	cells []string
}

// Value returns the cell of the i-th column: a string, a json.Number, a bool or nil. A cell
// that does not fit the column's type is an error.
func (r Row) Value(i int) (any, error) {
	c := &r.table.columns[i]
	o := &r.table.opts
	cell := r.cells[c.cell]
	if o.isNull(cell) || c.Type != Text && blank(cell) {
		return nil, nil
	}
	switch c.Type {
	case Text:
		if c.unseen && isJSONNumber(cell) {
			c.unseen = false
			o.Warn(&Problem{
				Line:   r.Line,
				Column: c.Name,
				Text: fmt.Sprintf("has a number in column %q, which had no value in the first rows; reading it as text",
					c.Name),
				Remedy: SetColumnType,
			})
		}
		return cell, nil
	case Number:
		if c.pointsAmbiguous && isPointGrouped(cell) {
			return nil, ambiguousPoint(r.Line, c.Name, cell, "the input may have decimal commas")
		}
		if n, ok := number(cell, c.mark, c.declared); ok {
			return json.Number(n), nil
		}
	case Boolean:
		if b, ok := boolean(cell); ok {
			return b == "true", nil
		}
	}
	if c.lenient {
		return cell, nil
	}
	why := "as inferred from the first rows"
	if c.declared {
		why = "as specified"
	}
	return nil, &Problem{
		Line:   r.Line,
		Column: c.Name,
		Text:   fmt.Sprintf("has %q in column %q, whose type is %s %s", clip(cell), c.Name, c.Type, why),
		Remedy: SetColumnType,
	}
}

// Verbatim returns the unconverted text of the i-th column's cell, for callers that need no typed
// value. It returns false if an option (Types, Nulls or DecimalMark) specifies how to convert the
// cell.
func (r Row) Verbatim(i int) (cell string, ok bool) {
	c := &r.table.columns[i]
	o := &r.table.opts
	cell = r.cells[c.cell]
	return cell, (!c.declared || c.lenient) && !o.isNull(cell) && (o.DecimalMark == 0 || c.Type != Number)
}

// AppendJSON appends the row as a JSON object, in the order of the columns.
func (r Row) AppendJSON(dst []byte) ([]byte, error) {
	dst = append(dst, '{')
	for i := range r.table.columns {
		v, err := r.Value(i)
		if err != nil {
			return nil, err
		}
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(dst, r.table.columns[i].key...)
		switch v := v.(type) {
		case string:
			dst = rawjson.AppendString(dst, v, rawjson.Go)
		case json.Number:
			dst = append(dst, v...)
		case bool:
			dst = fmt.Append(dst, v)
		default:
			dst = append(dst, "null"...)
		}
	}
	return append(dst, '}'), nil
}
