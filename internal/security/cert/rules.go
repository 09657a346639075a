package cert

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// rules map a certificate's subject to a principal name (ssl.principal.mapping.rules). The first
// matching rule applies.
type rules []rule

// rule is DEFAULT, which leaves the subject as it is, or RULE:pattern/replacement/[LU].
type rule struct {
	pattern     *regexp.Regexp // nil for DEFAULT; must match the whole subject
	replacement string         // in Go's notation
	lower       bool
	upper       bool
}

// ruleText matches the first rule of a list.
var ruleText = regexp.MustCompile(`^\s*(?:(DEFAULT)|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:[,\n]|$)`)

// group matches a reference such as $1 in a replacement. Go needs it as ${1}, or would read the
// following letters as part of the name.
var group = regexp.MustCompile(`\$(\d+)`)

// parseRules parses a comma-separated list of rules. Patterns use Go's regexp syntax, so constructs
// that need backtracking are not supported.
func parseRules(text string) (rules, error) {
	var out rules
	for left := strings.TrimSpace(text); left != ""; {
		m := ruleText.FindStringSubmatch(left)
		if m == nil {
			return nil, fmt.Errorf(
				"invalid rule %d: expected DEFAULT or RULE:pattern/replacement/, optionally followed by L or U",
				len(out)+1)
		}
		left = strings.TrimSpace(left[len(m[0]):])
		if m[1] != "" {
			out = append(out, rule{})
			continue
		}
		re, err := regexp.Compile(`^(?:` + m[2] + `)$`)
		if err != nil {
			return nil, fmt.Errorf("rule %d: %w", len(out)+1, err)
		}
		out = append(out, rule{
			pattern: re, replacement: group.ReplaceAllString(m[3], `$${$1}`),
			lower: m[4] == "L", upper: m[4] == "U",
		})
	}
	return out, nil
}

// errNoRule means that no rule matches a subject.
var errNoRule = errors.New("no rule of ssl.principal.mapping.rules matches the certificate's subject")

// apply returns the principal name for a subject. Without rules, that is the subject itself.
func (rs rules) apply(dn string) (string, error) {
	if len(rs) == 0 {
		return dn, nil
	}
	for _, r := range rs {
		switch {
		case r.pattern == nil:
			return dn, nil
		case !r.pattern.MatchString(dn):
			continue
		}
		name := r.pattern.ReplaceAllString(dn, r.replacement)
		switch {
		case r.lower:
			name = strings.ToLower(name)
		case r.upper:
			name = strings.ToUpper(name)
		}
		return name, nil
	}
	return "", fmt.Errorf("%w: %s", errNoRule, dn)
}
