package secret

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A database that rejects a row quotes it, as in: invalid input syntax for type integer: "4111 1111". That message goes
// into a connector's status and log, whose readers may not be allowed to read the topic. This file removes the values,
// and keeps the names of tables and columns, which the reader needs to find the cause.

var (
	// rowParts matches where PostgreSQL, MongoDB and OpenSearch print values without quotes. Each group is a value.
	rowParts = anyOf(
		`(?s)\)=\((.*)\)(?: already| is | conflicts)`,
		`(?s)row contains \((.*)\)`,
		`dup key: \{ (.*) \}`,
		`(?:with value|input string:|date field|document with id) \[([^\]]*)\]`,
	)
	// quoted matches a text in quotes. An apostrophe within a word starts none.
	quoted = anyOf(`"((?:[^"\\]|\\.)*)"`, `(?:^|[^\w])'((?:[^']|'\w|'')*)'`)
	// beforeName matches the end of the text before a quoted name.
	beforeName = anyOf(
		`\b(columns?|fields?|tables?|relation|constraint|index|for key|type|schema|database|collection|topic|header|`+
			`property|file|user|role|function|trigger|encoding|transform|to|on|post|put|get) $`,
		`"(error|message|reason|code|type|\$oid)": ?$`,
	)
	// statement matches the advice to change a table's definition. A user pastes it, so it must stay whole, with the
	// labels of an enum.
	statement = anyOf(`\brun: ((?:ALTER|GRANT) .*;)$`)
	// betweenNames matches what joins the parts of a name, or the names of a list.
	betweenNames = anyOf(`^(\.|, | and | or )$`)
)

// HideRow is for the error about one record. It hides all that is quoted, except names, and the given values of the
// record wherever they occur.
func HideRow(message string, values []string) string {
	const shortest = 3 // a shorter number is more likely a length or a position
	spans := slices.Concat(find(message, rowParts()), occurrences(message, values, shortest))
	return hideOutsideStatement(message, append(spans, quotedValues(message)...))
}

// HideValues is for an error that may have another cause than the records, such as an unreachable host. It hides only
// what is known to be a value.
func HideValues(message string, values []string) string {
	const shortest = 6 // among the values of many records, a shorter one is often a word of the message
	spans := slices.Concat(find(message, rowParts()), occurrences(message, values, shortest))
	for _, at := range quotedValues(message) {
		if text := message[at.start:at.end]; slices.ContainsFunc(values, func(v string) bool {
			return strings.HasPrefix(v, text) // messages cut long values
		}) {
			spans = append(spans, at)
		}
	}
	return hideOutsideStatement(message, spans)
}

func hideOutsideStatement(message string, spans []span) string {
	for _, kept := range find(message, statement()) {
		spans = slices.DeleteFunc(spans, func(at span) bool { return at.start >= kept.start })
	}
	return hide(message, spans)
}

func quotedValues(message string) (spans []span) {
	const lookBehind = 20
	nameEnd := -1
	for _, at := range find(message, quoted()) {
		before := message[max(0, at.start-1-lookBehind) : at.start-1]
		continuesName := nameEnd >= 0 && betweenNames().MatchString(message[nameEnd:at.start-1])
		isMember := strings.HasPrefix(message[at.end:], `":`) && // of a JSON object
			strings.LastIndexAny(strings.TrimSpace(before), "{,") == len(strings.TrimSpace(before))-1
		if continuesName || isMember || beforeName().MatchString(before) {
			nameEnd = at.end + 1
		} else {
			spans = append(spans, at)
		}
	}
	return spans
}

// occurrences returns the places where one of the values stands, other than as a part of a word or a number.
func occurrences(message string, values []string, shortest int) (spans []span) {
	isWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }
	for _, value := range values {
		isShortWord := len(value) == shortest && !strings.ContainsAny(value, "0123456789")
		if len(value) < shortest || isShortWord {
			continue
		}
		for from := 0; ; from = spans[len(spans)-1].end {
			at, found := nextOccurrence(message, value, from, isWord)
			if !found {
				break
			}
			spans = append(spans, at)
		}
	}
	return spans
}

func nextOccurrence(message, value string, from int, isWord func(rune) bool) (span, bool) {
	for {
		i := strings.Index(message[from:], value)
		if i < 0 {
			return span{}, false
		}
		at := span{from + i, from + i + len(value)}
		before, _ := utf8.DecodeLastRuneInString(message[:at.start])
		after, _ := utf8.DecodeRuneInString(message[at.end:])
		if !isWord(before) && !isWord(after) {
			return at, true
		}
		from = at.start + 1
	}
}
