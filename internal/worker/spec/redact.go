package spec

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/secret"
)

// A database driver may put its whole URL, including the password, into an error, which then reaches
// the log and the connector's status. This file finds the secret values of a config, and builds a function that
// replaces them in any text.

// Hidden replaces a secret.
const Hidden = secret.Hidden

// Secrets returns the secret values in props: the values of properties whose type or name marks a password, and the
// passwords within URLs and JAAS configs.
func Secrets(def connect.ConfigDef, props map[string]string) (secrets []string) {
	for name, value := range props {
		p, _ := def.Lookup(name)
		// A boolean is no secret whatever its name, and hiding it would remove every "true" from the text.
		if p.Type == connect.PropertyPassword || secret.Strict(name) && p.Type != connect.PropertyBoolean {
			secrets = append(secrets, value)
		}
		secrets = append(secrets, secret.Within(value)...)
	}
	return secrets
}

// Redactor returns a function that removes secrets from text.
func Redactor(secrets []string) func(string) string { return secret.Redactor(secrets) }
