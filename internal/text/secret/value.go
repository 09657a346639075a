package secret

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file finds the secrets within a value, such as the password of a URL, and replaces them.

// Hidden takes the place of a secret, as in Kafka.
const Hidden = "[hidden]"

// assigned matches what follows the equals sign of an option.
const assigned = `\s*(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|\{([^}]*)\}|([^&;\s]+))`

// In these patterns, each group is a secret.
var (
	strictValues = anyOf(
		`://[^/\s:@]*:(\S+)@`, // user:password@host; the password may have any character
		`(?:password|passwd|pwd|secret|token)\s*=`+assigned,
		`\buser_[\w.@-]+\s*=\s*"((?:[^"\\]|\\.)*)"`, // a JAAS line of SASL/PLAIN
	)
	cautiousValues = anyOf(
		`\b(?:abfs|wasb)s?://[a-z0-9-]+@`, // the user part is an Azure container, and no token
		`://([^/\s:@]+)@`,                 // a token in place of a user
		`(?:password|passwd|pwd|secret|token|[?&;]key|(?:api|access|account|private)[_-]?key|sig|signature|credential)`+
			`["']?\s*[=:]`+assigned,
		`:[^\s/:@]+/([^\s/@]+)@`, // Oracle's user/password@host
		`(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----(.+)`,
		`\b(?:bearer|basic) ([\w+/.=-]{8,})`,
		`://\S*?hooks?\.[^/\s]+/(\S{16,})|://\S*?hooks?/(\S{16,})`, // the path of a webhook is its password
	)
	// reference matches what a config provider resolves, such as ${env:PASSWORD}.
	reference = anyOf(`\$\{[^}:\s]+:[^}]*\}`)
)

// A span is the position of a secret in a value.
type span struct{ start, end int }

func find(value string, patterns ...*regexp.Regexp) (spans []span) {
	// A reference is no secret, and its punctuation must not confuse the patterns.
	const filler = "\x00"
	plain := reference().ReplaceAllStringFunc(value, func(text string) string {
		return strings.Repeat(filler, len(text))
	})
	for _, pattern := range patterns {
		for _, match := range pattern.FindAllStringSubmatchIndex(plain, -1) {
			for group := range slices.Chunk(match[2:], 2) {
				if group[0] >= 0 && strings.Trim(plain[group[0]:group[1]], filler) != "" {
					spans = append(spans, span{group[0], group[1]})
				}
			}
		}
	}
	return spans
}

// Within returns the passwords in a URL, a connection string or a JAAS line, both as written and decoded.
func Within(value string) (secrets []string) {
	for _, at := range find(value, strictValues()) {
		written := value[at.start:at.end]
		secrets = append(secrets, written)
		if decoded, err := url.QueryUnescape(written); err == nil && decoded != written {
			secrets = append(secrets, decoded)
		}
	}
	return secrets
}

// Contains reports whether a part of a value may be a secret.
func Contains(value string) bool { return len(find(value, strictValues(), cautiousValues())) > 0 }

// Mask replaces each part of a value that may be a secret with Hidden.
func Mask(value string) string { return hide(value, find(value, strictValues(), cautiousValues())) }

// hide replaces spans, which may overlap, with Hidden.
func hide(text string, spans []span) string {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.start, b.start) })
	var shown strings.Builder
	done := 0
	for i, at := range spans {
		if i == 0 || at.start > done {
			shown.WriteString(text[done:at.start] + Hidden)
		}
		done = max(done, at.end)
	}
	return shown.String() + text[done:]
}

// WithoutReferences returns a value without its references to config providers, and without surrounding space.
func WithoutReferences(value string) string {
	return strings.TrimSpace(reference().ReplaceAllString(value, ""))
}

// RevealsNothing reports whether a value can be shown even if its property is a secret.
func RevealsNothing(value string) bool {
	literal := WithoutReferences(value)
	return literal == "" || literal == "true" || literal == "false"
}

// Shown returns a property's value for people. isPassword is set if its definition marks it as a secret.
func Shown(name, value string, isPassword bool) string {
	if (isPassword || Cautious(name)) && !RevealsNothing(value) {
		return Hidden
	}
	return Mask(value)
}

// CheckUnmasked returns an error if a value to be stored has the placeholder. It was then copied from a config that was
// shown without its secrets, and would overwrite the real secret.
func CheckUnmasked(name, value string) error {
	// What a transform such as MaskField puts into records may be any text.
	isText := strings.HasSuffix(name, ".replacement") || strings.HasSuffix(name, ".placeholder")
	if isText || !strings.Contains(value, Hidden) {
		return nil
	}
	return fmt.Errorf("the value of %.200s has the placeholder %s; replace it with the secret", name, Hidden)
}

// minRedacted is the length below which a secret is not replaced in a message. It would match parts of ordinary words
// and numbers, and the pattern of the replacements would reveal it.
const minRedacted = 4

// Redactor returns a function that removes known secrets from a message, also in quoted and URL-encoded form.
func Redactor(secrets []string) func(string) string {
	var forms []string
	for _, secret := range secrets {
		if secret = strings.TrimSpace(secret); len(secret) >= minRedacted {
			quoted := strconv.Quote(secret)
			truncated := fmt.Sprintf("%.200q", secret) // as messages quote a long value
			forms = append(forms, secret, quoted[1:len(quoted)-1], truncated[1:len(truncated)-1],
				url.QueryEscape(secret))
		}
	}

	// Longest first, or a secret that starts with another would be only partly replaced.
	slices.SortFunc(forms, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, form := range forms {
		pairs = append(pairs, form, Hidden)
	}
	return strings.NewReplacer(pairs...).Replace
}
