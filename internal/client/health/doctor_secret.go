package health

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/text/finding"
)

// checkSecretTopics lists the literal ACLs that the controller has stored so that workers and standbys keep a secret
// topic. It has judged by their rights, so an application with the same rights has got them too. The check is silent
// for a user who may not list the ACLs.
func checkSecretTopics(ctx context.Context, c *admin.Client) []finding.Finding {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	marks, _ := admin.ReadSecretTopics(ctx, c.Kafka()) // the cluster's checks report an outage
	if len(marks.Protected()) == 0 || !c.MayListACLs(ctx) {
		return nil
	}
	all, _ := c.ListACLs(ctx) // a cluster without an authorizer has none
	return keptSecretAccess(marks.Protected(), all)
}

// keptSecretAccess knows a stored ACL by its form: it allows exactly Read, to all users or to a principal that also has
// an ACL for all topics. An operator confirms it by allowing the topic as a prefix, which has the same effect.
func keptSecretAccess(topics []string, all []acl.Binding) (found []finding.Finding) {
	allows := func(principal, name string, pattern acl.Pattern) bool {
		return slices.ContainsFunc(all, func(b acl.Binding) bool {
			return b.Type == acl.Topic && b.Permission == acl.Allow &&
				b.Principal == principal && b.Name == name && b.Pattern == pattern
		})
	}
	for _, topic := range topics {
		var readers []string
		for _, b := range all {
			reads := b.Type == acl.Topic && b.Name == topic && b.Pattern == acl.Literal &&
				b.Permission == acl.Allow && b.Operation == acl.Read
			if reads && (b.Principal == acl.Everyone || allows(b.Principal, acl.Wildcard, acl.Literal)) &&
				!allows(b.Principal, topic, acl.Prefixed) {
				readers = append(readers, b.Principal)
			}
		}
		if len(readers) == 0 {
			continue
		}
		slices.Sort(readers)
		found = append(found, finding.Finding{
			Level: finding.Warn,
			What: fmt.Sprintf("besides all other topics, %s may read the passwords in the secret topic %s",
				strings.Join(slices.Compact(readers), ", "), topic),
			Fix: fmt.Sprintf("remove the ACLs that %s shows, except for workers and standbys; "+
				"confirm each of these with %s",
				finding.Ottla("acl list --topic %s", topic),
				finding.Ottla("acl add --principal PRINCIPAL --operation read --topic %s --prefix", topic)),
		})
	}
	return found
}
