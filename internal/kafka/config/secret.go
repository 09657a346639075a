package config

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/text/secret"
)

// This file keeps a reference from becoming a secret. Kafka leaves a reference to an undeclared config provider in the
// value, so that a password would be a text that anyone can read in a manual.

// builtInProviders returns the classes of the providers whose names imply them.
func builtInProviders() map[string]string {
	return map[string]string{"env": envProvider, "file": fileProvider, "directory": dirProvider, "dir": dirProvider}
}

// isSecret reports whether a property of a node, a client or a service holds a secret, under any prefix.
func isSecret(key string) bool {
	return secret.Strict(key) ||
		slices.ContainsFunc(brokerTable().rows, func(p *Property) bool {
			return p.Sensitive() && strings.HasSuffix(key, p.Name)
		})
}

// A Reference is the text ${provider:…} in a value.
type Reference struct{ Text, Provider string }

// IntendedReferences returns the references in a secret that are no coincidence of its characters. Such a reference
// names a built-in provider, or is a whole part of the value, such as a JAAS option or the password in a URL.
func IntendedReferences(secret string) (found []Reference) {
	const (
		opening = `"' :=`
		closing = `"' :;,@&|`
	)
	for _, at := range reference.FindAllStringSubmatchIndex(secret, -1) {
		start := at[0]
		end := at[1]
		provider := secret[at[2]:at[3]]
		startsPart := start == 0 || strings.IndexByte(opening, secret[start-1]) >= 0
		endsPart := end == len(secret) || strings.IndexByte(closing, secret[end]) >= 0
		if builtInProviders()[provider] != "" || startsPart && endsPart {
			found = append(found, Reference{Text: secret[start:end], Provider: provider})
		}
	}
	return found
}

// resolveSecret is like resolve, but a built-in provider needs no declaration, and a reference to any other undeclared
// provider is an error.
func resolveSecret(key string, props map[string]string, declared map[string]*provider, from Sources) (string, error) {
	providers := maps.Clone(declared)
	for _, ref := range IntendedReferences(props[key]) {
		if providers[ref.Provider] != nil {
			continue
		}
		if builtInProviders()[ref.Provider] == "" {
			return "", fmt.Errorf("config provider %q is not declared, so the reference itself would be the secret; "+
				"declare it in config.providers, or put the secret in a variable and write ${env:NAME}", ref.Provider)
		}
		implied, err := newProvider(ref.Provider, props, from)
		if err != nil {
			return "", err
		}
		providers[ref.Provider] = implied
	}
	return resolve(props[key], providers)
}

var secretPlaceholder = regexp.MustCompile(`(^|")\$(\{[A-Za-z_][\w.-]*\}|\([A-Za-z_][\w.-]*\))("|$)`)

// hasPlaceholder reports whether a secret, or a quoted JAAS option in it, is ${NAME} or $(NAME). Nothing resolves that:
// it is left over from a template, or lacks the name of its provider.
func hasPlaceholder(secret string) bool {
	return secretPlaceholder.MatchString(secret)
}

// IsUnresolvedKey reports whether a value of ottla.backup.key only names the key, so that anyone can guess it.
func IsUnresolvedKey(key string) bool { return len(IntendedReferences(key)) > 0 || hasPlaceholder(key) }

// BackupKey returns the passphrase for the secrets in restore points, or "". It is "" with an error if
// ottla.backup.key is an unresolved reference.
func (c *Config) BackupKey() (string, error) {
	key := c.String(OttlaBackupKey)
	if refs := IntendedReferences(key); len(refs) > 0 {
		return "", fmt.Errorf("%s has a reference to config provider %q that cannot be resolved; "+
			"supply the variable or file that it names", OttlaBackupKey, refs[0].Provider)
	}
	if hasPlaceholder(key) {
		return "", fmt.Errorf("%s is a placeholder that cannot be resolved; for a variable, write ${env:NAME}",
			OttlaBackupKey)
	}
	return key, nil
}

// unresolvedOption returns an error if a secret option of a JAAS file is a reference. Such a file can refer only to
// Java system properties, as ${name}.
func unresolvedOption(options map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(options)) {
		value := options[name]
		isWholeReference := strings.HasPrefix(value, "${") && strings.IndexByte(value, '}') == len(value)-1
		if secret.Cautious(name) && (isWholeReference || len(IntendedReferences(value)) > 0) {
			return fmt.Errorf("option %s of the JAAS file has an unresolved reference; for ${name}, set -Dname in "+
				"KAFKA_OPTS, and for a config provider, use sasl.jaas.config instead of the file", name)
		}
	}
	return nil
}
