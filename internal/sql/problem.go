package sql

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// In SELECT n + 1 FROM t, three of a million records may have "n/a" in n. The expression then yields NULL and reports a
// problem, which is usually an error; problem_raise.go decides that. With null_on_error, and in the plans of earlier
// releases, it may be only a warning. This file counts the problems by expression and reason, and gives one warning for
// each, with the first example and advice.

// The reasons why an expression has no value.
var (
	errKind      = value.ErrKind
	errCast      = value.ErrCast
	errNoNumber  = sqlstate.Errorf(sqlstate.InvalidTextRepresentation, "invalid number")
	errNoBoolean = sqlstate.Errorf(sqlstate.InvalidTextRepresentation, "invalid boolean")
	errNoTime    = sqlstate.Errorf(sqlstate.InvalidDatetimeFormat, "invalid time")
	errEpochUnit = value.ErrEpochUnit

	errIncomparable = sqlstate.Errorf(sqlstate.DatatypeMismatch, "comparison of different kinds")
	errMixedKinds   = sqlstate.Errorf(sqlstate.DatatypeMismatch, "mixed kinds of values")
	errNumberText   = sqlstate.Errorf(sqlstate.DatatypeMismatch, "different order as numbers and as text")
	errNullTime     = sqlstate.Errorf(sqlstate.DataException, "missing time")
	errSeconds      = errors.New("time that looks like epoch seconds")

	// These are never errors; see isError.
	errNullKey   = errors.New("missing primary key")
	errTextOrder = errors.New("times compared as text")
	errIndex     = errors.New("array index below 1")
)

// The outcomes of a problem, as its warning words them.
const (
	becomesNull    = "the result was NULL"
	isSkipped      = "the value was skipped"
	rowSkipped     = "the row was skipped"
	isOrdered      = "the values were ordered by their kinds"
	isKeptApart    = "the kinds were kept apart"
	isMisordered   = "the result differed from that for timestamps"
	isMilliseconds = "the number was read as milliseconds"
)

// problems counts the values that expressions could not use. A nil *problems ignores them.
type problems struct {
	source  string
	strict  bool
	err     error // the first error that ends the query
	all     []*problem
	byKey   map[problemKey]*problem
	members []*memberUse

	// persistent means that a runner runs the query. Unless it raises errors, it goes on after a value beyond a limit,
	// because after a restart it would meet the same value again.
	persistent  bool
	nullOnError bool // see Options.NullOnError
	checked     bool // see scan.checked
	ofCondition bool // the expression is a Condition, and not part of a query
	raising
	failing *failingRows // nil unless an error counts only until its row is retracted
	// mixes counts the errors of mixed kinds for a view with null_on_error, which has no other errors. It may be nil.
	mixes *failingRows
	callLimits
	builtBytes int64 // of the large values that functions have returned for the current fetch
}

// fail ends the query, even if it is not strict.
func (p *problems) fail(err error) {
	if p != nil && p.err == nil {
		p.err = err
	}
}

// hasAny reports whether any problem or error has been reported.
func (p *problems) hasAny() bool { return len(p.all) > 0 || p.err != nil || p.raised > 0 }

// reset forgets the problems so far, for a caller that checks each row on its own.
func (p *problems) reset() {
	p.all = p.all[:0]
	p.err = nil
	p.builtBytes = 0
	clear(p.byKey)
}

// problemKey identifies the occurrences that are counted as one problem.
type problemKey struct {
	at      syntax.Span
	outcome string
	reason  error // nil for the reasons that vary, such as an invalid pattern
}

type problem struct {
	first   string // describes the first occurrence, with its values
	outcome string
	advice  string
	count   int64
	counted int64 // the part of count that a task has reported to its runtime
}

// report notes that e could not use the values, and returns NULL.
func (p *problems) report(e *expr, reason error, outcome string, values ...value.Value) value.Value {
	if p == nil {
		return value.Value{}
	}
	if p.checked && (outcome == isOrdered || outcome == isKeptApart) {
		p.raiseMix(e, reason, values)
		return value.Value{}
	}
	if p.isError(e, reason, outcome) {
		p.raise(e, reason, values)
		if p.failing == nil { // otherwise the query goes on, and also reports the NULL
			return value.Value{}
		}
	}
	key := problemKey{e.span, outcome, reason}
	// A column may have a different invalid pattern in each row, which must not give a warning for each.
	if _, varies := reason.(settingError); varies { //nolint:errorlint // it is never wrapped
		key.reason = nil
	}
	found := p.byKey[key]
	if found == nil {
		found = &problem{outcome: outcome, advice: advice(e, reason, values), first: p.describe(e, reason, values)}
		p.byKey[key] = found
		p.all = append(p.all, found)
		// A value beyond a limit, such as text of more than 64 MiB, ends the query even where isError allows a warning.
		if isBeyondLimit(reason) && !p.persistent && !p.nullOnError {
			p.fail(syntax.CodedErrorf(codeOf(reason), p.source, e.span, "%s%s", found.first, remedy(reason)))
		}
	}
	found.count++
	return value.Value{}
}

func (p *problems) describe(e *expr, reason error, values []value.Value) string {
	text := fmt.Sprintf("%v in %s", reason, excerpt(p.source, e.span))
	if len(values) > 0 {
		text += " (" + strings.Join(each(values, value.Value.Describe), ", ") + ")"
	}
	return text
}

func (p *problem) String() string {
	return fmt.Sprintf("%s: %s %s%s", syntax.Printable(p.first), p.outcome, human.Count(p.count, "time", "times"),
		p.advice)
}

// advice returns a clause that says how to avoid a problem, or "".
func advice(e *expr, reason error, values []value.Value) string {
	of := func(class value.Kind) int {
		return slices.IndexFunc(values, func(v value.Value) bool { return v.Class() == class })
	}
	text := of(value.Text)
	number := of(value.Bigint)
	timestamp := of(value.Timestamp)
	switch {
	case errors.Is(reason, errTextOrder):
		return "; cast the field with ::timestamp"
	case errors.Is(reason, errIndex):
		return "; the first element is [1]"
	case errors.Is(reason, errSeconds), errors.Is(reason, errEpochUnit):
		return "; convert seconds with to_timestamp(…), and milliseconds with to_timestamp(… / 1000)"
	case errors.Is(reason, errMixedKinds):
		return "; cast the field to one type, such as ::numeric or ::text"
	case errors.Is(reason, errNumberText):
		return "; write a number without quotes, or cast the field with ::numeric or ::text"
	case errors.Is(reason, errKind) && takesFraction(e, values):
		return "; / keeps the fraction of a field without a type, so write div(a, b) for an integer"
	case errors.Is(reason, errNullTime):
		return "; exclude such rows with WHERE … IS NOT NULL"
	case slices.ContainsFunc(values, isWrapper):
		return `; the object is Extended JSON, so read its member, as in n."$numberLong"::bigint`
	case !errors.Is(reason, errIncomparable) && !errors.Is(reason, errKind):
	case text >= 0 && timestamp >= 0 && errors.Is(reason, errIncomparable):
		if _, ok := value.Cast(values[text], value.Timestamp); !ok {
			return "; the text is not a valid time, such as '2026-11-01 12:00:00'"
		}
		return "; cast the text with ::timestamp"
	case text >= 0 && timestamp >= 0:
		return "; cast the text with ::interval or ::timestamp"
	case number >= 0 && timestamp >= 0 && errors.Is(reason, errIncomparable):
		return "; cast epoch milliseconds with ::timestamp"
	case text >= 0 && number >= 0:
		return "; cast the field with ::numeric or ::text, or exclude such values with WHERE or CASE"
	}
	return ""
}

// takesFraction reports whether an argument of a call such as substr(s, n / 2 + 1) is a quotient that is no integer.
func takesFraction(e *expr, values []value.Value) bool {
	isQuotient := func(e *expr) bool { return e.op == "/" && e.untyped != nil }
	for i, v := range values[:min(len(values), len(e.args))] {
		_, isInteger := function.Integer.Convert(v)
		if v.IsNumber() && !isInteger && !isArithmetic(e.op) && e.args[i].find(isQuotient) != nil {
			return true
		}
	}
	return false
}

// memberUse counts the objects in which an expression has looked for a member.
type memberUse struct {
	at      syntax.Span
	name    string
	objects int64
	found   bool
}

// watch wraps f, the function of a member access or subscript with a constant name or index, to detect likely mistakes:
// a member that no object has, or an array index below 1. For other expressions it returns f.
func (p *problems) watch(e *expr, f implementation) implementation {
	watched := []string{
		".", `."`, "->", "->>", function.OfJSON + "->", function.OfJSON + "->>", "[]", function.Element,
	}
	if p == nil || !slices.Contains(watched, function.CalledAs(e.op)) {
		return f
	}
	key := e.args[1].val
	if (e.op == "[]" || e.op == function.Element) && key.Kind == value.Bigint && key.N < 1 {
		return func([]value.Value) (value.Value, error) { return value.Value{}, errIndex }
	}
	// val is NULL unless the name is a constant. A name that differs from row to row is no misspelling.
	if key.Kind != value.Text {
		return f
	}
	use := &memberUse{at: e.span, name: key.S}
	p.members = append(p.members, use)
	return func(a []value.Value) (value.Value, error) {
		if !use.found && a[0].Kind == value.Object {
			// Only the unquoted form a.b ignores case.
			_, use.found = a[0].Member(key.S, e.op != ".")
			use.objects++
		}
		return f(a)
	}
}

// missingMembers returns a warning for each member that no object had.
func (p *problems) missingMembers() (all []warning) {
	found := map[syntax.Span]bool{} // an expression may be compiled several times
	for _, use := range p.members {
		found[use.at] = found[use.at] || use.found
	}
	for _, use := range p.members {
		if use.objects > 0 && !found[use.at] {
			text := fmt.Sprintf("no object had the member %s, so %s was always NULL",
				syntax.Printable(syntax.Quote(use.name)), excerpt(p.source, use.at))
			// a.user-id is parsed as a.user minus id.
			if strings.HasPrefix(p.source[use.at.End:], "-") && !strings.HasPrefix(p.source[use.at.End:], "->") {
				text += "; a name with a hyphen needs double quotes"
			}
			all = append(all, warning{text, text})
		}
	}
	return all
}

// excerpt returns a part of the query on one line.
func excerpt(source string, at syntax.Span) string {
	const longest = 100
	text := strings.Join(strings.Fields(syntax.Printable(source[at.Start:at.End])), " ")
	return human.Clip(text, longest)
}
