package lint_test

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// secretForms are the patterns of private keys and access tokens. Passwords have no recognizable
// pattern; gosec finds those in Go code (.golangci.yml).
var secretForms = map[string]*regexp.Regexp{
	"private key":   regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY-----\s+(?:[A-Za-z-]+: .*\s+)*[A-Za-z0-9+/=]{40}`),
	"signed token":  regexp.MustCompile(`\beyJ[A-Za-z0-9_-]{10,}\.eyJ[A-Za-z0-9_-]{10,}\.[A-Za-z0-9_-]{20,}`),
	"AWS key":       regexp.MustCompile(`\b(?:AKIA|ASIA)[0-9A-Z]{16}\b`),
	"Google key":    regexp.MustCompile(`\bAIza[0-9A-Za-z_-]{35}\b`),
	"GitHub token":  regexp.MustCompile(`\b(?:gh[pousr]_[A-Za-z0-9]{36}|github_pat_[A-Za-z0-9_]{50})`),
	"Slack token":   regexp.MustCompile(`\bxox[abeoprs]-[A-Za-z0-9-]{10}`),
	"password, URL": regexp.MustCompile(`\b[a-z][a-z0-9+.-]*://[^\s/:@"'<>${}%]+:[^\s/:@"'<>${}%]{6,}@[a-z0-9]`),
}

// secretParts has, for each form that fits on a line, strings of which every match contains at least one.
var secretParts = map[string][]string{
	"signed token":  {".eyJ"},
	"AWS key":       {"AKIA", "ASIA"},
	"Google key":    {"AIza"},
	"GitHub token":  {"ghp_", "gho_", "ghu_", "ghs_", "ghr_", "github_pat_"},
	"Slack token":   {"xox"},
	"password, URL": {"://"},
}

// secretLine returns the number of the first line of text on which a secret of a form starts, or 0.
func secretLine(what, text string) int {
	form := secretForms[what]
	parts, hasParts := secretParts[what]
	if !hasParts {
		at := form.FindStringIndex(text)
		if at == nil {
			return 0
		}
		return 1 + strings.Count(text[:at[0]], "\n")
	}
	if !containsAny(text, parts) {
		return 0
	}
	return 1 + slices.IndexFunc(strings.Split(text, "\n"), func(line string) bool {
		return containsAny(line, parts) && form.MatchString(line)
	})
}

func TestNoSecretsAreCommitted(t *testing.T) {
	t.Chdir(root)
	for name, text := range textFiles(t) {
		for what := range secretForms {
			if line := secretLine(what, text); line > 0 {
				t.Errorf("%s:%d looks like a secret (%s): remove it and revoke it", name, line, what)
			}
		}
	}
}

func TestSecretsAreKnownByTheirForm(t *testing.T) {
	x := func(n int) string { return strings.Repeat("A1", n/2) }
	examples := map[string]string{ // each example secret is split into parts, so that the scan does not flag this file
		"private key":   "-----BEGIN RSA PRIVATE" + " KEY-----\n" + x(64),
		"signed token":  "eyJ" + x(20) + ".eyJ" + x(40) + "." + x(40),
		"AWS key":       "AKIA" + x(16),
		"Google key":    "AIza" + x(34) + "x",
		"GitHub token":  "ghp_" + x(36),
		"Slack token":   "xoxb-" + x(12),
		"password, URL": "https://me:" + "hunter22@host",
	}
	if !slices.Equal(slices.Sorted(maps.Keys(examples)), slices.Sorted(maps.Keys(secretForms))) {
		t.Fatal("each form needs an example")
	}
	for what, text := range examples {
		if secretLine(what, "\nx = \""+text+"\"") != 2 {
			t.Errorf("%s: %s is not found", what, text)
		}
	}
}
