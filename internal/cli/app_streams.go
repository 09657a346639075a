package cli

import (
	"context"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/security/acl"
)

// The application "shop" of package streams uses the group "shop", internal topics such as shop-counts-changelog, and
// generated transactional IDs that start with "shop-". The names of its steps change with the program, so the ACLs of
// `ottla app create --streams shop` are for the prefix "shop-".

// streamsGrants returns what the applications of --streams need to run and to be reset.
func (r appRights) streamsGrants() ([]grant, error) {
	if len(r.streams) == 0 {
		return nil, nil
	}
	var prefixes []string
	for _, id := range r.streams {
		if !output.IsPlainName(id) {
			return nil, command.UsageErrorf("invalid --streams %q: expected letters, digits, '.', '_' and '-'", id)
		}
		prefixes = append(prefixes, id+"-*")
	}
	return []grant{
		{"--streams", r.streams, acl.Group, []acl.Operation{acl.Read, acl.Delete}},
		// A reset of "shop" keeps the topic shop-eu-counts-changelog only if it can see the group "shop-eu".
		{"--streams", prefixes, acl.Group, []acl.Operation{acl.Describe}},
		{"--streams", prefixes, acl.TransactionalID, []acl.Operation{acl.Write}},
		// An application corrects retention.ms of its changelogs with AlterConfigs, which implies DescribeConfigs.
		{
			"--streams",
			prefixes,
			acl.Topic,
			[]acl.Operation{acl.Create, acl.Read, acl.Write, acl.Delete, acl.AlterConfigs},
		},
		// Without this right, an application assumes Kafka's defaults for max.message.bytes and delete.retention.ms.
		{"--streams", slices.Concat(r.produce, r.consume), acl.Topic, []acl.Operation{acl.DescribeConfigs}},
	}, nil
}

// warnOfSharedPrefixes reports what the prefix of an application covers besides its own internal topics.
func (c *appCommand) warnOfSharedPrefixes(ctx context.Context, a *admin.Client, stored []acl.Binding) {
	if len(c.rights.streams) == 0 {
		return
	}
	topics, _ := a.Kadm().ListTopics(ctx) // they only add a warning
	for _, id := range c.rights.streams {
		prefix := id + "-"
		covered := slices.DeleteFunc(topics.Names(), func(topic string) bool {
			return !strings.HasPrefix(topic, prefix) || hasInternalSuffix(topic)
		})
		if len(covered) > 0 {
			c.Warn("%s may also write and delete these topics, because they start with %q: %s",
				c.name, prefix, strings.Join(covered, ", "))
		}
		if others := principalsSharing(prefix, stored, "User:"+c.name); len(others) > 0 {
			c.Warn("%s may write and delete all topics that start with %q, and the ACLs of %s also name such topics",
				c.name, prefix, strings.Join(others, ", "))
		}
	}
}

func hasInternalSuffix(topic string) bool {
	suffixes := []string{
		"-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic", "-ottla-late",
	}
	return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(topic, suffix) })
}

// principalsSharing returns the other principals that an ACL allows topics with a prefix. For the prefix "shop-eu-",
// they include the users of the applications "shop" and "shop-eu-west".
func principalsSharing(prefix string, stored []acl.Binding, own string) []string {
	found := map[string]bool{}
	for _, b := range stored {
		overlaps := strings.HasPrefix(b.Name, prefix) || b.Pattern == acl.Prefixed && strings.HasPrefix(prefix, b.Name)
		if overlaps && b.Type == acl.Topic && b.Permission == acl.Allow && b.Principal != own {
			found[b.Principal] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}
