// Package secret finds secrets in configs and messages, and hides them. It is pure.
//
// A property's definition tells best whether its value is a secret, but often there is none. For example, a broker that
// writes a backup sees iceberg.catalog.s3.secret-access-key in Connect's config topic, and does not have the
// connector's plugin. So this package guesses from the name, and from the value if that is a URL or a JAAS line.
//
// A guess can be wrong in both directions, so choose by what a false match costs:
//
//   - [Strict] and [Within] are for a caller that loses something by taking an ordinary value for a secret. A connector
//     whose value is left out of a backup does not start after the restore until an operator supplies the value.
//   - [Cautious], [Mask] and [Shown] are for a caller that can hide a value when in doubt, such as the console.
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
		`(headers?|license|cookie|jwt|\.pem)$`,
		`(access|sas|sse|license|ssl|signing|encryption|auth|shared|client|service)[._-]?key$`,
		`(^|\s)user_`, // the JAAS option with the password of a user of SASL/PLAIN
	)
	credentialHeaders = anyOf(
		`auth$|authorization|authentication|cookie|token|secret|password|signature|hmac|jwt|credential`,
		`(api|access|auth)key`)
)

// Strict reports whether a name almost certainly belongs to a secret. Only the end of the name counts, in any case:
// db.password matches, and password.file does not.
func Strict(name string) bool { return strictNames().MatchString(name) }

// Cautious reports whether a name may belong to a secret. It matches every name that Strict matches.
func Cautious(name string) bool { return Strict(name) || cautiousNames().MatchString(name) }

// Header reports whether an HTTP header may carry a credential. Headers are named by other conventions than properties:
// X-Signature is a secret, and signature.algorithm is not.
func Header(name string) bool {
	return credentialHeaders().MatchString(strings.NewReplacer("-", "", "_", "").Replace(name))
}

// anyOf returns a pattern that ignores case. It is compiled on first use, so that it costs an idle node no memory.
func anyOf(alternatives ...string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)` + strings.Join(alternatives, "|")) })
}
