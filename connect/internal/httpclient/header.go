package httpclient

import (
	"slices"
	"strings"
)

// ValidHeaderName reports whether name is a token of RFC 9110.
func ValidHeaderName(name string) bool {
	return name != "" &&
		!strings.ContainsFunc(name, func(r rune) bool {
			return r <= ' ' || r >= 0x7f || strings.ContainsRune(`"(),/:;<=>?@[\]{}`, r)
		})
}

// SecretHeader reports whether the name of a header suggests that it carries a credential.
func SecretHeader(name string) bool {
	name = strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(name))
	words := []string{
		"authorization", "authentication", "cookie", "token", "secret", "password", "signature", "hmac", "jwt",
		"credential", "apikey", "accesskey", "authkey",
	}
	return strings.HasSuffix(name, "auth") ||
		slices.ContainsFunc(words, func(word string) bool { return strings.Contains(name, word) })
}
