package secret

import (
	"slices"
	"strings"
)

// Four checks reject a config because of a secret's name. For example, a worker without the config provider "vault"
// rejects db.password=${vault:db}, because the text of the reference would become the password.
//
// The names of each check are released behaviour. With one name more, a node or a connector that runs today would not
// start after an upgrade; with one name less, a secret would lose its protection. So the lists below stay as they are,
// although they differ. Add a new name to Strict or Cautious instead.

// GuardedInNode reports whether a property of a node, a client or a service must not have an unresolved reference.
func GuardedInNode(name string) bool {
	return endsWithAny(name, "password", "passphrase", "secret", "token", "user.info", "key.pem", "secret.access.key")
}

// GuardedInConnector reports whether a property of a connector must not have an unresolved reference.
func GuardedInConnector(name string) bool {
	return endsWithAny(strings.ToLower(name), "password", "passwd", "secret", "secret.key", "secret.access.key",
		"token", "jaas.config", "user.info", "keystore.key", "api.key")
}

// GuardedInJAAS reports whether an option of a JAAS file must not have an unresolved reference. The option user_NAME
// holds the password of a user of SASL/PLAIN.
func GuardedInJAAS(name string) bool {
	name = strings.ToLower(name)
	return endsWithAny(name, ".pem", ".key") ||
		containsAny(name, "passw", "user_", "secret", "jaas", "token", "user.info", "license", "credential")
}

// GuardedHeader reports whether an HTTP header may carry a credential, so that it must not be written to records.
func GuardedHeader(name string) bool {
	name = strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(name))
	return strings.HasSuffix(name, "auth") ||
		containsAny(name, "authorization", "authentication", "cookie", "token", "secret", "password", "signature",
			"hmac", "jwt", "credential", "apikey", "accesskey", "authkey")
}

func endsWithAny(name string, endings ...string) bool {
	return slices.ContainsFunc(endings, func(ending string) bool { return strings.HasSuffix(name, ending) })
}

func containsAny(name string, words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(name, word) })
}
