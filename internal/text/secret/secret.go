// Package secret tells from the name of a property whether its value is a secret.
//
// A property's definition says so best, but often there is none. For example, a broker that writes a backup sees
// iceberg.catalog.s3.secret-access-key in Connect's config topic, and does not have the connector's plugin.
//
// A guess can be wrong in both directions, so choose the test by what a false match costs:
//
//   - [Strict] is for a caller that loses something by hiding an ordinary value. A connector whose value is left out
//     of a backup does not start after the restore until an operator supplies the value.
//   - [Cautious] is for a caller that can hide a value when in doubt, such as a warning about an unknown property.
//   - The Guarded functions are for the checks that reject a config. Unlike the other two, they must not grow.
package secret

import (
	"regexp"
	"strings"
	"sync"
)

var (
	strictNames = anyOf(
		`(password|passwd|passphrase|secret|token|credentials?|authorization)$`,
		`(secret|secret[._-]?access|keystore|api|private|master|account|sse\.customer)[._-]?key$`,
		`(credentials[.-]json|keyfile|key\.pem)$`,         // the content of a key file
		`adls\.(sas-token\..+|connection-string(\..+)?)$`, // Iceberg appends the storage account
		`gcs\.(en|de)cryption-key$`,
		`(jaas\.config|user\.info|external\.id|query\.masked|sensitive\.headers)$`,
	)
	cautiousNames = anyOf(
		`passw|passphrase|pwd|secret|jaas|user\.info|authorization|keyfile|connection[._-]?string`,
		`(^|[._-])(pass|pin|sas|dsn)($|[._-])`, // too short to match within a word
		`token[._-](value|string)|credentials?[._-](json|value)`,
		`(headers?|license)$`,
		`(access|sas|sse|license|ssl|signing|encryption|auth|shared|client|service)[._-]?key$`,
	)
)

// Strict reports whether a name almost certainly belongs to a secret. Only the end of the name counts, in any case:
// db.password matches, and password.file does not.
func Strict(name string) bool { return strictNames().MatchString(name) }

// Cautious reports whether a name may belong to a secret. It matches every name that Strict matches.
func Cautious(name string) bool { return Strict(name) || cautiousNames().MatchString(name) }

// anyOf returns a pattern that ignores case. It is compiled on first use, so that it costs an idle node no memory.
func anyOf(alternatives ...string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)` + strings.Join(alternatives, "|")) })
}
