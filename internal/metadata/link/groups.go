package link

import (
	"strings"

	"ottla.dev/ottla/internal/security/acl"
)

// groupSeparator cannot occur in a group's name.
const groupSeparator = "\n"

func formatGroups(groups *acl.TokenGroups) []byte {
	return []byte(strings.Join(groups.Names(), groupSeparator))
}

// ParseGroups parses the value of ottlatag.OAuthGroups. ok is false if it has more groups than a token can.
func ParseGroups(value []byte) (_ *acl.TokenGroups, ok bool) {
	names := strings.SplitN(string(value), groupSeparator, acl.MaxTokenGroups+1)
	if len(names) > acl.MaxTokenGroups {
		return nil, false
	}
	return acl.NewTokenGroups(names...), true
}
