// Package filter selects records for the web console's search and for `ottla consume --where`.
// docs/users/record-formats.md describes the notation.
//
// A filter combines two kinds of terms with AND, OR and NOT: text to find anywhere in a record, and conditions on
// fields. Package sql evaluates every condition. A short form such as value.city=Oslo is only another spelling, which
// the parser rewrites to SQL, and Filter.String shows the result.
//
// A record matches, does not match, or cannot be judged, for example because it cannot be decoded. The third outcome
// is an error of Filter.Match, so that no caller takes such a record for one that does not match.
//
// The package reads no bytes itself: the caller decodes a record to a [Record]. A Filter belongs to one goroutine.
//
// To run the main tests of this package:
//
//	go test ./internal/sql/filter ./internal/console/payload ./internal/cli/services
package filter

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// MaxBytes is the length of the longest filter.
const MaxBytes = 2000

// Filter is a parsed filter. It remembers which of its fields the records had.
type Filter struct {
	source  string
	root    term
	fields  []*field
	current subject // a local variable would be allocated for each record
}

// term is a part of a filter.
type term interface {
	// match returns false and an error if the record cannot be judged.
	match(r *subject) (bool, error)
	String() string
}

// Parse parses a filter. It returns nil for blank text. now is the value of now().
func Parse(text string, now time.Time) (*Filter, error) {
	text = strings.TrimSpace(text)
	switch {
	case text == "":
		return nil, nil
	case len(text) > MaxBytes:
		return nil, fmt.Errorf("the filter is too long: the limit is %d bytes", MaxBytes)
	case !utf8.ValidString(text):
		return nil, fmt.Errorf("invalid filter %q: it is not valid UTF-8", text)
	}
	p := &parser{rest: text, now: now}
	root, err := p.filter()
	if err != nil {
		return nil, fmt.Errorf("invalid filter: %w", err)
	}
	return &Filter{source: text, root: root, fields: p.fields}, nil
}

// Match reports whether a record matches. An error means that the record may or may not match, and gives the reason.
func (f *Filter) Match(r *Record) (bool, error) {
	f.current = subject{Record: *r}
	s := &f.current
	// AND and OR skip terms, but a field that only a skipped term names is not missing.
	for _, field := range f.fields {
		if !field.found {
			field.observe(s)
		}
	}
	return f.root.match(s)
}

// String returns how the filter was understood.
func (f *Filter) String() string { return f.root.String() }

// Missing returns the fields that the filter names and that none of the records so far had.
func (f *Filter) Missing() (names []string) {
	for _, field := range f.fields {
		if field.expected && !field.found && !slices.Contains(names, field.name) {
			names = append(names, field.name)
		}
	}
	return names
}

// And returns the text of a filter that also requires a condition. The receiver may be nil.
func (f *Filter) And(condition string) string {
	if f == nil {
		return condition
	}
	if _, isOr := f.root.(anyOf); isOr {
		return "(" + f.source + ") AND " + condition
	}
	return f.source + " AND " + condition
}

// allOf is terms that are joined by AND.
type allOf []term

func (terms allOf) match(r *subject) (bool, error) {
	var firstErr error
	for _, t := range terms {
		matches, err := t.match(r)
		if err == nil && !matches {
			return false, nil
		}
		if firstErr == nil {
			firstErr = err
		}
	}
	return firstErr == nil, firstErr
}

func (terms allOf) String() string { return join(terms, " AND ") }

// anyOf is terms that are joined by OR.
type anyOf []term

func (terms anyOf) match(r *subject) (bool, error) {
	var firstErr error
	for _, t := range terms {
		matches, err := t.match(r)
		if matches {
			return true, nil
		}
		if firstErr == nil {
			firstErr = err
		}
	}
	return false, firstErr
}

func (terms anyOf) String() string { return join(terms, " OR ") }

// negation differs from SQL's NOT in that it matches a record for which its term is NULL.
type negation struct{ term }

func (n negation) match(r *subject) (bool, error) {
	matches, err := n.term.match(r)
	return !matches && err == nil, err
}

func (n negation) String() string { return "NOT " + grouped(n.term) }

func join(terms []term, separator string) string {
	texts := make([]string, len(terms))
	for i, t := range terms {
		texts[i] = grouped(t)
	}
	return strings.Join(texts, separator)
}

// grouped puts AND and OR into parentheses, so that the reader need not know their precedence.
func grouped(t term) string {
	switch t.(type) {
	case allOf, anyOf:
		return "(" + t.String() + ")"
	}
	return t.String()
}
