package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/security/acl"
)

// The application "shop" of package streams uses the group "shop", internal topics such as shop-counts-changelog, and
// generated transactional IDs that start with "shop-". An ACL cannot match the end of a name, and one for the prefix
// "shop-" also covers a topic shop-archive, even if that is created years later. So the user names the internal topics,
// or states the prefix.

// noInternalTopics is the value of --internal-topics for an application without state. No internal topic has that name.
const noInternalTopics = "none"

// streamsGrants returns what the applications of --streams need to run and to be reset.
func (r appRights) streamsGrants() ([]grant, error) {
	if len(r.streams) == 0 {
		if len(r.internalTopics) > 0 {
			return nil, command.UsageErrorf("--internal-topics needs --streams")
		}
		return nil, nil
	}
	var prefixes []string
	for _, id := range r.streams {
		if !output.IsPlainName(id) {
			return nil, command.UsageErrorf("invalid --streams %q: expected letters, digits, '.', '_' and '-'", id)
		}
		prefixes = append(prefixes, id+"-*")
	}
	topics, err := r.ownTopics()
	if err != nil {
		return nil, err
	}
	return []grant{
		{"--streams", r.streams, acl.Group, []acl.Operation{acl.Read, acl.Delete}},
		{"--streams", prefixes, acl.TransactionalID, []acl.Operation{acl.Write}},
		// An application corrects retention.ms of its changelogs with AlterConfigs, which implies DescribeConfigs.
		{
			"--internal-topics",
			topics,
			acl.Topic,
			[]acl.Operation{acl.Create, acl.Read, acl.Write, acl.Delete, acl.AlterConfigs},
		},
		// With a prefix, a reset of "shop" keeps shop-eu-counts-changelog only if it can see the group "shop-eu".
		{"--internal-topics", r.topicPrefixes(), acl.Group, []acl.Operation{acl.Describe}},
		// Without this right, an application assumes Kafka's defaults for max.message.bytes and delete.retention.ms.
		{"--streams", slices.Concat(r.produce, r.consume), acl.Topic, []acl.Operation{acl.DescribeConfigs}},
	}, nil
}

// ownTopics returns the names and prefixes of --internal-topics.
func (r appRights) ownTopics() ([]string, error) {
	switch {
	case len(r.internalTopics) == 0:
		return nil, command.UsageErrorf("--streams needs --internal-topics: %[1]s-NAME-changelog for each store and "+
			"%[1]s-NAME-repartition for each repartition topic that Builder.Describe lists, or %[2]s. "+
			"'%[1]s-*' lets the user write and delete every topic that starts with %[1]s-, now or later",
			r.streams[0], noInternalTopics)
	case slices.Equal(r.internalTopics, []string{noInternalTopics}):
		return nil, nil
	}
	for _, topic := range r.internalTopics {
		hasID := slices.ContainsFunc(r.streams, func(id string) bool { return strings.HasPrefix(topic, id+"-") })
		if !hasID || !hasInternalSuffix(topic) && !strings.HasSuffix(topic, "*") {
			return nil, command.UsageErrorf("invalid --internal-topics %q: expected a name such as "+
				"%s-counts-changelog; pass other topics to --consume or --produce", topic, r.streams[0])
		}
	}
	return r.internalTopics, nil
}

// topicPrefixes returns those of --internal-topics that end in *.
func (r appRights) topicPrefixes() []string {
	return slices.DeleteFunc(slices.Clone(r.internalTopics), func(name string) bool {
		return !strings.HasSuffix(name, "*")
	})
}

// checkStreams refuses an ID whose transactional IDs overlap those of another user, because a producer fences any other
// with its ID. Only a prefix can allow the generated IDs. It then warns of the topics that are shared.
func (c *appCommand) checkStreams(ctx context.Context, a *admin.Client, stored []acl.Binding) error {
	for _, id := range c.rights.streams {
		prefix := id + "-"
		// The same prefix is another user of the same application.
		foreign := slices.DeleteFunc(slices.Clone(stored), func(b acl.Binding) bool { return b.Name == prefix })
		others := principalsSharing(acl.TransactionalID, prefix, foreign, "User:"+c.name)
		isGranted := slices.ContainsFunc(stored, func(b acl.Binding) bool {
			return b.Principal == "User:"+c.name && b.Type == acl.TransactionalID && b.Name == prefix
		})
		if len(others) > 0 && !isGranted && !slices.Contains(c.rights.transactionalIDs, prefix+"*") {
			return fmt.Errorf("the application's transactional IDs start with %q, and the ACLs of %s also allow "+
				"such IDs, so one could fence the other; choose another ID, or add --transactional-id '%s*'",
				prefix, strings.Join(others, ", "), prefix)
		}
	}
	c.warnOfSharedPrefixes(ctx, a, stored)
	return nil
}

// warnOfSharedPrefixes reports what the stated prefixes cover besides the application's own internal topics.
func (c *appCommand) warnOfSharedPrefixes(ctx context.Context, a *admin.Client, stored []acl.Binding) {
	patterns := c.rights.topicPrefixes()
	if len(patterns) == 0 {
		return
	}
	topics, _ := a.Kadm().ListTopics(ctx) // they only add a warning
	for _, pattern := range patterns {
		prefix := strings.TrimSuffix(pattern, "*")
		covered := slices.DeleteFunc(topics.Names(), func(topic string) bool {
			return !strings.HasPrefix(topic, prefix) || hasInternalSuffix(topic)
		})
		if len(covered) > 0 {
			c.Warn("%s may also write and delete these topics, because they start with %q: %s",
				c.name, prefix, strings.Join(covered, ", "))
		}
		if others := principalsSharing(acl.Topic, prefix, stored, "User:"+c.name); len(others) > 0 {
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

// principalsSharing returns the other principals that an ACL allows resources with a prefix. For "shop-eu-",
// they include the users of the applications "shop" and "shop-eu-west".
func principalsSharing(kind acl.ResourceType, prefix string, stored []acl.Binding, own string) []string {
	found := map[string]bool{}
	for _, b := range stored {
		overlaps := strings.HasPrefix(b.Name, prefix) || b.Pattern == acl.Prefixed && strings.HasPrefix(prefix, b.Name)
		if overlaps && b.Type == kind && b.Permission == acl.Allow && b.Principal != own {
			found[b.Principal] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}
