package httpclient

import "strings"

// ValidHeaderName reports whether name is a token of RFC 9110.
func ValidHeaderName(name string) bool {
	return name != "" &&
		!strings.ContainsFunc(name, func(r rune) bool {
			return r <= ' ' || r >= 0x7f || strings.ContainsRune(`"(),/:;<=>?@[\]{}`, r)
		})
}
