package mysql

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file has the queries of an incremental snapshot, which reads a table in chunks while the stream continues.
// incremental.go decides when a chunk is read and emitted.
//
// Chunks are ranges of the table's key. If the last emitted row had id 1024, and the highest id was 9000 when the
// snapshot began, the next query selects id > 1024 AND id <= 9000, ordered by id and with a limit. Both bounds are
// stored in the offset, so a restart continues after the same row. They must survive that round trip exactly, whatever
// the key's type, which is the job of keyExpression and keyLiteral.

const surrogateRemedy = "name a unique column that is NOT NULL as the signal's surrogate-key"

// conversionError takes the place of a value that could not be converted, until its chunk is emitted.
type conversionError struct{ error }

// readChunk starts a transaction, and reads the next rows of the first requested table into c. The caller ends the
// transaction.
func (s *stream) readChunk(c *chunk) (err error) {
	conn := s.chunks.conn
	c.Progress = *s.requests
	r := c.Progress.Tables[0]
	definition := s.catalog.Table(r.ID())
	switch {
	case !s.captures(r.ID()): // the request may be older than the configuration
		return errors.New("the table is no longer captured")
	case s.emitter.Repairs.Suspended(c.id):
		return errors.New("the table is suspended")
	case definition == nil:
		// If the table exists on the server, errOutdated makes the stream request its definition.
		if _, err := conn.showCreate(c.id); err != nil {
			return err
		}
		return errOutdated
	}
	if c.table, err = s.newTable(definition, s.sourceSchema); err != nil {
		return err
	}
	if err := c.chooseKey(r.Key); err != nil {
		return err
	}
	// The transaction is read-only, because a signal's filter is arbitrary SQL that must not change anything. The empty
	// SELECT takes a metadata lock, which keeps the table from being altered between the following queries.
	if err := conn.exec("START TRANSACTION READ ONLY", "SELECT 1 FROM "+c.from()+" LIMIT 0"); err != nil {
		return err
	}
	if empty, err := c.findRange(conn); empty || err != nil {
		return err
	}
	size := c.SetLimit(s.cfg, s.chunks.limit, s.emitter.Repairs.IsVerifying())
	if err := c.fill(conn); err != nil {
		return err
	}
	s.chunks.limit = c.NextLimit(size)
	return nil
}

func (c *chunk) from() string { return ddl.QuoteTable(c.table.ID) }

// chooseKey sets the sort key: the table's key, or else the column that the signal names.
func (c *chunk) chooseKey(surrogate string) error {
	definition := c.table.definition
	c.Key = definition.Key
	if len(c.Key) == 0 {
		if definition.Index(surrogate) < 0 {
			return errors.New("it has no primary key; " + surrogateRemedy)
		}
		c.Key = []string{surrogate}
	}
	for _, name := range c.Key {
		i := definition.Index(name)
		switch f := c.table.fields[i]; {
		case !f.used:
			return fmt.Errorf("the column filters leave out %s, by which its rows are read", name)
		case slices.Contains([]kind{kindFloat, kindJSON, kindPoint, kindGeometry, kindVector}, f.kind):
			return fmt.Errorf("its key has the column %s of the type %s, by which rows cannot be read in order",
				name, f.column.Type)
		}
		c.key = append(c.key, i)
	}
	return nil
}

// order returns a hash of the names, types and collations of the sort key's columns, which together determine the order
// of the rows. It queries the server, because the catalog does not track collations. It returns errOutdated if the
// server has other columns than the definition.
func (c *chunk) order(conn *conn) (string, error) {
	const nullable = 3 // the column of the result after the name, the type and the collation
	columns, err := conn.query("SHOW FULL COLUMNS FROM " + c.from())
	if err != nil {
		return "", err
	}
	sameName := func(row []string, column ddl.Column) bool { return strings.EqualFold(row[0], column.Name) }
	if !slices.EqualFunc(columns, c.table.definition.Columns, sameName) {
		return "", errOutdated
	}
	h := sha256.New()
	for _, name := range c.Key {
		i := slices.IndexFunc(columns, func(row []string) bool { return strings.EqualFold(row[0], name) })
		// A row with NULL in the key would match no range.
		if i < 0 || columns[i][nullable] != "NO" {
			return "", fmt.Errorf("it has no column %s that is NOT NULL; add a primary key, or %s",
				name, surrogateRemedy)
		}
		fmt.Fprintf(h, "%q", columns[i][:nullable])
	}
	return fmt.Sprintf("%.8x", h.Sum(nil)), nil
}

// findRange sets the highest key to read when the snapshot of a table starts. Without that bound, new rows could keep
// the snapshot going for ever. It reports whether the table is empty.
func (c *chunk) findRange(conn *conn) (empty bool, err error) {
	order, err := c.order(conn)
	if err != nil || c.Progress.Order == order {
		return false, err
	}

	// This is the first chunk, or the sort order has changed. After a change of collation, for example, unread rows can
	// precede the last key, so the table starts again from its first row.
	last, err := conn.query("SELECT " + c.keyList(keyExpression) + " FROM " + c.from() +
		" ORDER BY " + c.keyList(func(f *field) string { return quotedName(f) + " DESC" }) + " LIMIT 1")
	if err != nil || len(last) == 0 {
		return true, err
	}
	c.Progress.Order = order
	c.Progress.After = nil
	c.Progress.Last = last[0]
	return false, nil
}

// fill reads the chunk's rows.
func (c *chunk) fill(conn *conn) error {
	// The result starts with the key in the form that the offset stores, followed by the values for the records.
	selected := c.keyList(keyExpression)
	for _, f := range c.table.fields {
		if f.used {
			selected += ", " + f.selection()
		}
	}
	condition, err := c.condition(c.Progress.After)
	if err != nil {
		return err
	}
	// One extra row shows whether another chunk follows.
	query := fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY %s LIMIT %d",
		selected, c.from(), condition, c.keyList(quotedName), c.Limit+1)
	open := true
	err = conn.client.ExecuteSelectStreaming(query, &mysql.Result{}, func(values []mysql.FieldValue) error {
		// Once the chunk is full, the rest of the result is read and discarded.
		open = open && c.add(values)
		return nil
	}, nil)
	if err := cmp.Or(conn.explain(err), c.Err()); err != nil || c.Final() {
		return err
	}
	return c.checkBoundary(conn)
}

// add converts a row of the result. It reports whether the chunk accepted the row.
func (c *chunk) add(values []mysql.FieldValue) bool {
	const valueOverhead = 32
	row := incremental.Row[any]{Values: make([]any, len(c.table.fields))}
	for i := range c.key {
		row.Key = append(row.Key, textOf(&values[i]))
	}
	next := len(c.key)
	size := 0
	for i, f := range c.table.fields {
		if !f.used {
			continue
		}
		var err error
		if row.Values[i], err = f.queried(&values[next]); err != nil {
			row.Values[i] = conversionError{err}
		}
		size += len(values[next].AsString()) + valueOverhead
		next++
	}
	return c.Add(c.identity(row.Values), row, size)
}

// checkBoundary fails if the next chunk would skip a row. No index need enforce that a surrogate key, the column named
// by a signal, is unique. If the chunk ends at 'b' and the collation ignores case, the next query's condition > 'b'
// would also exclude a row with 'B'.
func (c *chunk) checkBoundary(conn *conn) error {
	f := c.table.fields[c.key[0]]
	if slices.Equal(c.Key, c.table.definition.Key) || f.kind != kindText {
		return nil
	}
	last, err := keyLiteral(f, c.Rows[len(c.Rows)-1].Key[0])
	if err != nil {
		return err
	}
	rows, err := conn.query(fmt.Sprintf("SELECT 1 FROM %s WHERE %s = %s LIMIT 2", c.from(), quotedName(f), last))
	if len(rows) > 1 {
		return fmt.Errorf("its key (%s) is not unique in the column's collation; add a primary key", f.column.Name)
	}
	return err
}

// identity returns the text by which a change from the binary log finds its row in the chunk.
func (c *chunk) identity(row []any) string {
	texts := make([]string, len(c.key))
	for n, i := range c.key {
		texts[n] = fmt.Sprint(row[i])
		// A TIMESTAMP from the log can have trailing zeros in its fraction that the same value from a query lacks.
		if c.table.fields[i].kind == kindTimestamp && strings.Contains(texts[n], ".") {
			texts[n] = strings.TrimSuffix(strings.TrimRight(texts[n], "0Z"), ".") + "Z"
		}
	}
	return incremental.Identity([]string{fmt.Sprintf("%q", texts)})
}

// condition selects the requested rows after a key, which may be nil.
func (c *chunk) condition(after []string) (string, error) {
	condition, err := c.compare("<", "<=", c.Progress.Last)
	if after != nil && err == nil {
		var lower string
		lower, err = c.compare(">", ">", after)
		condition = lower + " AND " + condition
	}
	if err != nil {
		return "", fmt.Errorf("invalid ottla_incremental in the offset: %w", err)
	}
	if filter := c.Progress.Tables[0].Filter; filter != "" {
		condition += " AND (" + filter + "\n)" // the newline ends a trailing -- comment in the filter
	}
	return condition, nil
}

// compare returns the SQL that compares the sort key with key. For two columns it has the form a > 1 OR a = 1 AND b >
// 2, because the server would not use the index for (a, b) > (1, 2). lastOperator applies to the last column, so that
// the bound can be inclusive.
func (c *chunk) compare(operator, lastOperator string, key []string) (string, error) {
	if len(key) != len(c.key) {
		return "", errors.New("a key has the wrong number of values")
	}
	var alternatives []string
	equal := ""
	for n, i := range c.key {
		f := c.table.fields[i]
		literal, err := keyLiteral(f, key[n])
		if err != nil {
			return "", err
		}
		if n == len(key)-1 {
			operator = lastOperator
		}
		alternatives = append(alternatives, equal+quotedName(f)+" "+operator+" "+literal)
		equal += quotedName(f) + " = " + literal + " AND "
	}
	return "(" + strings.Join(alternatives, " OR ") + ")", nil
}

// keyList joins an expression for each column of the sort key.
func (c *chunk) keyList(expression func(*field) string) string {
	var list []string
	for _, i := range c.key {
		list = append(list, expression(c.table.fields[i]))
	}
	return strings.Join(list, ", ")
}

func quotedName(f *field) string { return ddl.Quote(f.column.Name) }

// keyExpression selects a value as an offset stores it: as ASCII text from which keyLiteral restores it exactly.
func keyExpression(f *field) string {
	switch f.kind {
	case kindText, kindBinary:
		return "HEX(" + quotedName(f) + ")"
	case kindEnum, kindSet, kindBits, kindYear: // they sort by their number
		return "CAST(" + quotedName(f) + " AS UNSIGNED)"
	default:
		return quotedName(f)
	}
}

// keyLiteral returns the SQL for a result of keyExpression.
func keyLiteral(f *field, text string) (string, error) {
	switch f.kind {
	case kindText, kindBinary:
		data, err := hex.DecodeString(text)
		if f.kind == kindBinary {
			return fmt.Sprintf("X'%x'", data), err
		}
		// The server has accepted the name of the character set, so it is a plain word.
		return fmt.Sprintf("_%s X'%x'", f.column.Charset, data), err
	case kindDate, kindTime, kindDateTime, kindTimestamp, kindAddress:
		return fmt.Sprintf("_utf8mb4 X'%x'", text), nil
	default:
		// The text comes from the offset. Parsing it ensures that only a number enters the query.
		number, err := connect.ParseDecimal(text)
		if err != nil {
			return "", err
		}
		return number.String(), nil
	}
}
