package spec

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/secret"
)

// A database driver may put its whole URL, including the password, into an error, which then reaches
// the log and the connector's status. This file finds the secret values of a config, and builds a function that
// replaces them in any text.

// Hidden replaces a secret, as in Kafka.
const Hidden = "[hidden]"

// minSecret is the length below which a secret is not replaced. A shorter value would match parts of ordinary words and
// numbers, and the pattern of replacements would reveal it.
const minSecret = 4

// Secrets returns the secret values in props: the values of properties whose type or name marks a password, and the
// passwords within URLs and JAAS configs.
func Secrets(def connect.ConfigDef, props map[string]string) []string {
	return findSecrets(def, props, secret.Strict)
}

// GuardedSecrets is like Secrets, for the check that rejects an unresolved reference in a secret. It recognizes a fixed
// set of names, so that hiding a further property does not stop a connector that has been running.
func GuardedSecrets(def connect.ConfigDef, props map[string]string) []string {
	return findSecrets(def, props, secret.GuardedInConnector)
}

func findSecrets(def connect.ConfigDef, props map[string]string, isSecretName func(string) bool) (secrets []string) {
	// Matches user:PASSWORD@ in a URL, and password=VALUE with double, single or no quotes. Each
	// alternative has one group, so the secret is the only group that is not empty.
	within := regexp.MustCompile(
		`(?i)://[^/:@\s]*:([^\s/]+)@|(?:password|pwd|secret|token)\s*=\s*(?:"([^"]*)"|'([^']*)'|([^&;\s]+))`)
	for name, value := range props {
		p, _ := def.Lookup(name)
		// A boolean is no secret whatever its name, and hiding it would remove every "true" from the text.
		if p.Type == connect.PropertyPassword || isSecretName(name) && p.Type != connect.PropertyBoolean {
			secrets = append(secrets, value)
		}
		for _, match := range within.FindAllStringSubmatch(value, -1) {
			password := cmp.Or(match[1:]...)
			decoded, _ := url.QueryUnescape(password) // empty if it is not URL-encoded
			secrets = append(secrets, password, decoded)
		}
	}
	return secrets
}

// Redactor returns a function that removes secrets from text, also in quoted and URL-encoded form.
func Redactor(secrets []string) func(string) string {
	var forms []string
	for _, secret := range secrets {
		if secret = strings.TrimSpace(secret); len(secret) >= minSecret {
			quoted := strconv.Quote(secret)

			// Error messages quote a value with %.200q, which shows only the start of a long secret.
			truncated := strconv.Quote(string([]rune(secret)[:min(200, len([]rune(secret)))]))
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
