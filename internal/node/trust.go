package node

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/security/cert"
)

// ReportTrust adds the CAs of a store to the node's reports. of is as in condition.Trust.
func (n *Node) ReportTrust(of string, store *cert.Store) { n.security.reported.Store(of, store) }

func (set *securitySet) trust() (all []condition.Trust) {
	for of, store := range set.reported.Range {
		all = append(all, store.(*cert.Store).Trust(of.(string)))
	}
	slices.SortFunc(all, func(a, b condition.Trust) int { return strings.Compare(a.Of, b.Of) })
	return all
}
