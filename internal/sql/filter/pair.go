package filter

import (
	"fmt"
	"regexp"
	"strings"
)

// pair is the reading of a word such as level=error for a value without fields. Besides that very text it finds the
// other ways in which log lines write a name and a value: level="error", "level": "error" and 'level': 'error'.
type pair struct {
	phrase
	name    string
	pattern *regexp.Regexp
	// decides means that text with the pattern matches. Otherwise it may match, as status=503 may for status>=500.
	decides bool
}

func newPair(written string, field path, op operator, operand string) pair {
	const (
		wordStart = `(?:^|[^\pL\pN_])`
		separator = `["']?\s*[:=]\s*["']?`
		wordEnd   = `(?:$|[^\pL\pN_])`
	)
	p := pair{phrase: newPhrase(written), name: fold(field.names[len(field.names)-1])}
	pattern := wordStart + regexp.QuoteMeta(p.name) + separator
	if op.sql == "=" {
		pattern += regexp.QuoteMeta(fold(operand)) + wordEnd
		p.decides = len(field.names) == 1
	}
	p.pattern = regexp.MustCompile(pattern) // its variable parts are quoted, and fold returns valid UTF-8
	return p
}

func (p pair) match(r *subject) (bool, error) {
	matches, err := p.phrase.match(r)
	if matches || err != nil || r.Value.JSON != "" {
		return matches, err
	}
	for _, text := range r.searchedTexts() {
		// The pattern has no literal prefix, so it is far slower than a search for the name.
		if !strings.Contains(text, p.name) || !p.pattern.MatchString(text) {
			continue
		}
		if p.decides {
			return true, nil
		}
		return false, fmt.Errorf("the value mentions %s, but %w", p.name, errNoFields)
	}
	return false, nil
}
