package migrations_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// A kind is what the values of a source's column are, whatever types a copy has for them.
type kind int

const (
	textKind   kind = iota
	numberKind      // also a boolean, which MySQL stores as a number
	jsonKind
	dateKind
	millisKind // a timestamp that change events have in milliseconds
	microsKind
	documentKind
)

// A row has values by column. Each is nil, its text, or a bare integer where a target keeps no types. A column that is
// missing counts as null.
type row map[string]any

// documentColumn has the whole of a MongoDB document, in Extended JSON.
const documentColumn = "document"

// An original is a table as the database itself returns it.
type original struct {
	kinds map[string]kind
	key   string
	rows  []row
}

// A copied is the rows of a copy.
type copied struct {
	rows []row
	// only, if it is not nil, has the columns that the copy is meant to have.
	only []string
	// failure is why a view rejects queries. Its rows have been read in spite of that.
	failure error
	plain   bool // the documents have only the types of JSON
}

// compare returns the first differences. Columns that the source no longer has do not count.
func (o *original) compare(c copied) error {
	if c.plain {
		o = o.plain()
	}
	// A view must fail if a column that it selects is gone. PostgreSQL would have rejected that migration.
	isGone := func(column string) bool { return !slices.Contains(slices.Collect(maps.Keys(o.kinds)), column) }
	if c.failure != nil && (o.key == documentColumn || !slices.ContainsFunc(c.only, isGone)) {
		return c.failure
	}
	var differences []string
	got := map[string]row{}
	for _, r := range c.rows {
		key := o.keyOf(r)
		if got[key] != nil {
			differences = append(differences, fmt.Sprintf("row %s is there twice", key))
		}
		got[key] = r
	}
	for _, want := range o.rows {
		key := o.keyOf(want)
		if got[key] == nil {
			differences = append(differences, fmt.Sprintf("row %s is missing", key))
			continue
		}
		for _, column := range slices.Sorted(maps.Keys(o.kinds)) {
			k := o.kinds[column]
			matters := c.only == nil || slices.Contains(c.only, column)
			if a, b := k.canonical(got[key][column]), k.canonical(want[column]); matters && a != b {
				differences = append(differences, fmt.Sprintf("row %s has %s=%.200s, want %.200s", key, column, a, b))
			}
		}
		delete(got, key)
	}
	for _, key := range slices.Sorted(maps.Keys(got)) {
		differences = append(differences, fmt.Sprintf("row %s is not in the source", key))
	}
	if len(differences) == 0 {
		return nil
	}
	return fmt.Errorf("%d differences: %s", len(differences),
		strings.Join(differences[:min(len(differences), 4)], "; "))
}

func (o *original) keyOf(r row) string {
	if o.key != documentColumn {
		return o.kinds[o.key].canonical(r[o.key])
	}
	doc, _ := parseDocument(fmt.Sprint(r[documentColumn])) // an invalid one has no key that the source has
	return fmt.Sprint(doc["_id"])
}

// canonical returns a text that two values share if they are equal. No digit is rounded.
func (k kind) canonical(v any) string {
	text, isText := v.(string)
	count, isCount := v.(int64)
	switch {
	case v == nil:
		return "NULL"
	case k == numberKind:
		return canonicalNumber(fmt.Sprint(v))
	case k == dateKind && isCount:
		return canonicalTime(time.Unix(0, 0).UTC().AddDate(0, 0, int(count)))
	case k == millisKind && isCount:
		return canonicalTime(time.UnixMilli(count))
	case k == microsKind && isCount:
		return canonicalTime(time.UnixMicro(count))
	case !isText:
		return fmt.Sprintf("%T(%v)", v, v)
	case k == jsonKind:
		return canonicalJSON(text)
	case k == documentKind:
		return canonicalDocument(text)
	case k != textKind:
		return canonicalTimeText(text)
	}
	return fmt.Sprintf("%q", text)
}

func canonicalNumber(text string) string {
	switch text {
	case "t", "true":
		return "1"
	case "f", "false":
		return "0"
	}
	if exact, ok := new(big.Rat).SetString(text); ok {
		digits, _ := exact.FloatPrec()
		return exact.FloatString(digits)
	}
	return text
}

func canonicalTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

func canonicalTimeText(text string) string {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05Z07", "2006-01-02T15:04:05", time.DateOnly} {
		if t, err := time.Parse(layout, strings.Replace(text, " ", "T", 1)); err == nil {
			return canonicalTime(t)
		}
	}
	return text
}

// canonicalJSON makes doubles of all numbers. Those of the test have few digits.
func canonicalJSON(text string) string {
	var v any
	if json.Unmarshal([]byte(text), &v) != nil {
		return text
	}
	sorted, _ := json.Marshal(v) // it has just been decoded
	return string(sorted)
}

func parseDocument(text string) (doc bson.M, err error) {
	err = bson.UnmarshalExtJSON([]byte(text), false, &doc)
	return doc, err
}

// canonicalDocument keeps the types of BSON, except those of binary numbers, which jsonb does not.
func canonicalDocument(text string) string {
	doc, err := parseDocument(text)
	if err != nil {
		return text
	}
	relaxed, _ := bson.MarshalExtJSON(doc, false, false) // it has just been parsed
	return canonicalJSON(string(relaxed))
}
