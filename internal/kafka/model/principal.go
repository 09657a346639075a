package model

import (
	"fmt"
	"strings"
)

// UserPrincipal is the type of every principal that Kafka's default principal builder creates.
const UserPrincipal = "User"

// Principal is a client's identity in ACLs, quotas and delegation tokens. Principals are compared
// with ==. The zero value means no principal.
type Principal struct{ Type, Name string }

// Anonymous returns the principal of clients on a listener without authentication.
func Anonymous() Principal { return Principal{UserPrincipal, "ANONYMOUS"} }

// String returns type:name, Kafka's text form.
func (p Principal) String() string { return p.Type + ":" + p.Name }

// ParsePrincipal parses type:name. The name is everything after the first colon, and may itself
// contain colons.
func ParsePrincipal(s string) (Principal, error) {
	kind, name, ok := strings.Cut(s, ":")
	if !ok || kind == "" {
		return Principal{}, fmt.Errorf("principal %q: want type:name, for example User:alice", s)
	}
	return Principal{kind, name}, nil
}
