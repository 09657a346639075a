package mysql

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file recovers the labels of ENUM and SET columns that the server prints incorrectly.
//
// The binary log has only the number of a label, so the text must come from the table's definition. But the server
// prints definitions in utf8mb3, with a question mark for each character beyond U+FFFF: an ENUM of two emoji appears as
// enum('?','?'), and the stream would emit "?" for both values. A printed label with a question mark is therefore
// ambiguous.
//
// Only selecting a value of the column shows the real label. The task inserts the label's number into a temporary copy
// of the column and reads it back. If it may not create temporary tables, it looks for a row that has the label.

// labelRetry is the delay before an unknown label is looked up again. A lookup can scan the whole table.
const labelRetry = time.Minute

var (
	// errUnknownLabel marks a label that the server does not show.
	errUnknownLabel = errors.New("unknown label")
	// errLookup marks a lookup that failed, for example on a broken connection. Another attempt may succeed, so the
	// value is never replaced with null.
	errLookup = errors.New("cannot look up label")
)

func hasQuestionMark(label string) bool { return strings.Contains(label, "?") }

// hasAmbiguousLabels reports whether a question mark in a label may stand for another character.
func hasAmbiguousLabels(c *ddl.Column) bool {
	// Only these character sets have characters beyond U+FFFF.
	wide := slices.Contains([]string{"utf8mb4", "utf16", "utf16le", "utf32", "gb18030"}, strings.ToLower(c.Charset))
	return wide && !c.ExactLabels && slices.ContainsFunc(c.Labels, hasQuestionMark)
}

// printsAs reports whether the server prints a label as this text.
func printsAs(label, printed string) bool {
	const lastPrintable = 0xffff
	return printed == strings.Map(func(r rune) rune {
		if r > lastPrintable {
			return '?'
		}
		return r
	}, label)
}

// labelNumber returns the numeric value of the label at an index: a bit in a SET, and a count from 1 in an ENUM.
func labelNumber(c *ddl.Column, i int) string {
	if c.Base() == "SET" {
		return strconv.FormatUint(1<<i, 10)
	}
	return strconv.Itoa(i + 1)
}

// copiedLabels returns the real text of a column's ambiguous labels, keyed by labelNumber. It inserts their numbers
// into a temporary copy of the column, which only this session sees and which is not logged.
func (c *conn) copiedLabels(id cdc.TableID, column *ddl.Column) (map[string]string, error) {
	var values []string
	for i, label := range column.Labels {
		if hasQuestionMark(label) {
			values = append(values, "("+labelNumber(column, i)+")")
		}
	}
	copied := ddl.QuoteTable(cdc.TableID{Namespace: id.Namespace, Name: "ottla_labels"})
	err := c.exec(
		fmt.Sprintf("CREATE TEMPORARY TABLE %s SELECT %s AS label FROM %s LIMIT 0",
			copied, ddl.Quote(column.Name), ddl.QuoteTable(id)),
		"INSERT INTO "+copied+" (label) VALUES "+strings.Join(values, ", "))
	if err != nil {
		return nil, err
	}
	return c.queryMap("SELECT CAST(label AS UNSIGNED), label FROM " + copied)
}

// resolveLabels replaces the ambiguous labels of a definition that was just read from the server, so that the schema
// history stores the real labels. A label that it cannot read is looked up when a row change contains it.
//
// It must not be called for a definition from the binary log, because a later ALTER TABLE may already have reordered
// the labels on the server. If the definition had the new order, that statement would appear to change nothing, and the
// rows that were emitted with wrong labels would not be read again.
func (t *task) resolveLabels(definition *ddl.Table) {
	for i := range definition.Columns {
		column := &definition.Columns[i]
		if !hasAmbiguousLabels(column) {
			continue
		}
		var found map[string]string
		err := t.dictionary.with(func(c *conn) (err error) {
			found, err = c.copiedLabels(definition.ID, column)
			return err
		})
		if err != nil {
			t.env.Log.Info("cannot read the labels of a column; they are looked up in its rows when needed",
				"table", definition.ID, "column", column.Name, "error", err)
			continue
		}
		setLabels(column, found)
	}
}

// setLabels replaces the ambiguous labels of a column with the result of copiedLabels. It changes nothing if any label
// in found does not match its printed form.
func setLabels(column *ddl.Column, found map[string]string) {
	labels := slices.Clone(column.Labels)
	for i, literal := range labels {
		if !hasQuestionMark(literal) {
			continue
		}
		label := found[labelNumber(column, i)]
		if !printsAs(label, ddl.Unquote(literal)) {
			return
		}
		labels[i] = ddl.QuoteLabel(label)
	}
	column.Labels = labels
	column.ExactLabels = true
}

// label returns the label at an index, from a copy of the column or else from a row that has it.
func (d *dictionary) label(id cdc.TableID, column *ddl.Column, i int) (label string, err error) {
	number := labelNumber(column, i)
	printed := ddl.Unquote(column.Labels[i])
	var account string
	var queryErr error
	err = d.with(func(c *conn) error {
		account = c.account()
		found, copyErr := c.copiedLabels(id, column)
		label = found[number]
		if copyErr != nil {
			label, queryErr = c.storedLabel(id, column, i)
		}
		return queryErr
	})
	// If the table was dropped or altered, or the user may not read it, the label is unknown. Any other error means
	// that the lookup itself has failed.
	cannotShow := isDenied(queryErr) ||
		hasCode(queryErr, mysql.ER_NO_SUCH_TABLE, mysql.ER_BAD_DB_ERROR, mysql.ER_BAD_FIELD_ERROR)
	switch {
	case err != nil && !cannotShow:
		return "", fmt.Errorf("%w number %d of column %s.%s: %w", errLookup, i+1, id, column.Name, err)
	case printsAs(label, printed):
		return label, nil
	}
	return "", fmt.Errorf("%w number %d: the server prints it as %q, and no row shows its characters; "+
		"run: GRANT CREATE TEMPORARY TABLES ON %s.* TO %s; "+
		"or if the column has changed since, delete the connector's offsets to take a new snapshot",
		errUnknownLabel, i+1, printed, ddl.Quote(id.Namespace), account)
}

// storedLabel returns the label at an index from a row that has it, or "".
func (c *conn) storedLabel(id cdc.TableID, column *ddl.Column, i int) (string, error) {
	name := ddl.Quote(column.Name)
	value := name
	condition := name + " = " + labelNumber(column, i)
	// A SET value is a comma-separated list. The label's place in it follows from the number of lower bits that are
	// set.
	if column.Base() == "SET" {
		condition = name + " & " + labelNumber(column, i)
		value = fmt.Sprintf("SUBSTRING_INDEX(SUBSTRING_INDEX(%[1]s, ',', 1 + BIT_COUNT(%[1]s & %d)), ',', -1)",
			name, uint64(1)<<i-1)
	}
	rows, err := c.query("SELECT " + value + " FROM " + ddl.QuoteTable(id) + " WHERE " + condition + " LIMIT 1")
	if len(rows) == 0 {
		return "", err
	}
	return rows[0][0], err
}

// label returns the label at an index. If the real label cannot be found, it returns the printed form, with a warning
// or an error as the configuration specifies for inexact values.
func (f *field) label(i int) (string, error) {
	if f.lookUp == nil || !hasQuestionMark(f.labels[i]) {
		return f.labels[i], nil
	}
	label, err := f.lookUp(i)
	if errors.Is(err, errUnknownLabel) {
		return f.labels[i], f.approximate(err)
	}
	return label, err
}

// labelLookup returns a function that looks up the ambiguous labels of a column, and caches the results.
func (d *dictionary) labelLookup(id cdc.TableID, column *ddl.Column) func(int) (string, error) {
	type result struct {
		label   string
		err     error
		retryAt time.Time
	}
	results := map[int]result{}
	return func(i int) (string, error) {
		r, found := results[i]
		if !found || r.err != nil && time.Now().After(r.retryAt) {
			r.label, r.err = d.label(id, column, i)
			// After any other error, the next call tries again at once.
			if errors.Is(r.err, errUnknownLabel) {
				r.retryAt = time.Now().Add(labelRetry)
			}
			results[i] = r
		}
		return r.label, r.err
	}
}
