package link

import (
	"strings"

	"ottla.dev/ottla/internal/security/acl"
)

// GroupsTag carries the groups of a client's OAuth token to a node that has not seen the token. It is a tagged field of
// an Envelope's principal, and of a request with feature.AssumeTag. In both places the sender may name any principal,
// so the field gives it no further right. Apache Kafka skips the field, and grants less.
const GroupsTag = 10_065

// groupSeparator cannot occur in a group's name.
const groupSeparator = "\n"

func formatGroups(groups *acl.TokenGroups) []byte {
	return []byte(strings.Join(groups.Names(), groupSeparator))
}

// ParseGroups parses the value of GroupsTag. ok is false if it has more groups than a token can.
func ParseGroups(value []byte) (_ *acl.TokenGroups, ok bool) {
	names := strings.SplitN(string(value), groupSeparator, acl.MaxTokenGroups+1)
	if len(names) > acl.MaxTokenGroups {
		return nil, false
	}
	return acl.NewTokenGroups(names...), true
}
