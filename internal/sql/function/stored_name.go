package function

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// This file names the operations of stored plans. A runner rejects a name that it does not know, but checks neither
// the arguments nor their settings. So a call keeps its name only if earlier releases compute the same for it.

const (
	// releasedSuffix ends the name of an old function in an Index; see released.go.
	releasedSuffix = " as released"
	// revisedSuffix ends the name of a call in a stored plan if earlier releases would compute something else.
	revisedSuffix = " 2"
	// unspelledSuffix and spelledSuffix are the same two for the functions that now keep the spelling of json.
	unspelledSuffix = " without spelling"
	spelledSuffix   = " 3"
)

// StoredName returns the name that a call has in a stored plan.
func (x Index) StoredName(op string, args []Argument) string {
	if x[op+unspelledSuffix] != nil {
		return op + spelledSuffix
	}
	if x.isAsReleased(op, args) {
		return op
	}
	return op + revisedSuffix
}

// FromStored returns the operation that a name in a stored plan means.
func (x Index) FromStored(name string) string {
	if x[name+releasedSuffix] != nil {
		return name + releasedSuffix
	}
	if op, ok := strings.CutSuffix(name, spelledSuffix); ok && x[op+unspelledSuffix] != nil {
		return op
	}
	op := strings.TrimSuffix(name, revisedSuffix)
	switch {
	case x[op+unspelledSuffix] != nil:
		return op + unspelledSuffix
	case x[op] != nil:
		return op
	}
	return name
}

// CalledAs returns the name by which a query has called an operation.
func CalledAs(op string) string {
	return strings.TrimSuffix(strings.TrimSuffix(op, releasedSuffix), unspelledSuffix)
}

// isAsReleased reports whether earlier releases compute the same for a call, or do not know its name.
func (x Index) isAsReleased(op string, args []Argument) bool {
	switch op {
	case "array_position":
		return len(args) == 2
	case "~", "~*", "!~", "!~*", "regexp_substr", "regexp_count":
		return len(args) == 2 && isReleasedRegexp(args[1], nil)
	case "substring", "substr":
		return len(args) > 2 || args[1].Type.IsNumber() || isReleasedRegexp(args[1], nil)
	case "regexp_like", "regexp_match", "regexp_split_to_array":
		return isReleasedRegexp(args[1], args[2:])
	case "regexp_replace":
		return isReleasedRegexp(args[1], args[3:])
	case "to_char":
		return isReleasedFormat(args[0].Type, args[1].Constant.S)
	case "to_timestamp":
		return len(args) == 1
	}
	return x[op+releasedSuffix] == nil
}

// isReleasedRegexp takes a pattern and the further arguments, of which earlier releases had only some flags.
func isReleasedRegexp(pattern Argument, further []Argument) bool {
	hasEscape := func(escape string) bool { return strings.Contains(pattern.Constant.S, escape) }
	isNew := func(flags Argument) bool {
		return flags.Constant.Kind != value.Text || strings.Trim(flags.Constant.S, "icg") != ""
	}
	return pattern.Constant.Kind == value.Text &&
		!slices.ContainsFunc([]string{`\y`, `\Y`, `\Z`}, hasEscape) &&
		!slices.ContainsFunc(further, isNew)
}

// isReleasedFormat takes the type that to_char formats, and its format if that is constant.
func isReleasedFormat(of value.Type, format string) bool {
	if f, isNumber := parseNumberFormat(format); isNumber {
		isExact := of.Kind == value.Bigint || of.Kind == value.Numeric
		return isExact && f.currency+f.before+f.after+f.percent == ""
	}
	patterns := strings.Fields("MONTH YYYY IYYY HH24 HH12 DDD DAY MON YY MM DD DY HH MI SS MS US IW ID AM PM Q D")
	isNew := func(p formatPart) bool {
		return p.ordinal != "" || p.pattern != "" && !slices.Contains(patterns, p.pattern)
	}
	parts, err := parseFormat(format)
	hasNewSyntax := strings.Contains(format, `\`) || strings.Contains(strings.ToUpper(format), "TM")
	return err == nil && of.Kind != value.Interval && !hasNewSyntax && !slices.ContainsFunc(parts, isNew)
}
