package apply

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/acl"
)

// readRetention reads what is needed to tell which records are kept after some changes.
func (r *reader) readRetention(ctx context.Context, changes []*plan.Change) error {
	altered := map[manifest.Kind][]string{}
	for _, change := range changes {
		if change.AltersRetention() {
			altered[change.Kind] = append(altered[change.Kind], change.Name)
		}
	}
	if len(altered) == 0 {
		return nil
	}

	err := r.describeBrokers(ctx, func(id string, entries []configEntry) { r.have.Defaults[id] = defaultsOf(entries) })
	switch {
	case isDenied(err):
		return r.inferDefaults(ctx, altered[manifest.Topics])
	case err != nil || len(altered[manifest.Brokers]) == 0:
		return err
	}
	return r.readAllOverrides(ctx)
}

// describeBrokers calls found with the configs of each running broker.
func (c *Cluster) describeBrokers(ctx context.Context, found func(id string, entries []configEntry)) error {
	ids, err := c.brokerIDs(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		broker := []string{strconv.Itoa(int(id))}
		if err := describe(ctx, c.via(anyBroker), manifest.Brokers, broker, found); err != nil {
			return err
		}
	}
	return nil
}

// defaultsOf sorts the values in the description of a broker into their layers.
func defaultsOf(entries []configEntry) plan.Defaults {
	type origin struct {
		name   string
		source kmsg.ConfigSource
	}
	values := map[origin]string{}
	// A broker does not list these while they have their defaults.
	for _, key := range []config.LongKey{config.OttlaBackupRetentionMs, config.OttlaTopicUndeleteMs} {
		property, _ := config.Lookup(string(key))
		values[origin{property.Name, kmsg.ConfigSourceDefaultConfig}] = property.Default
	}
	for _, entry := range entries {
		for _, synonym := range entry.ConfigSynonyms {
			if synonym.Value != nil {
				values[origin{synonym.Name, synonym.Source}] = inMillis(synonym.Name, *synonym.Value)
			}
		}
	}

	// Later sources and later units take precedence.
	layer := func(sources ...kmsg.ConfigSource) plan.Retention {
		found := plan.Retention{}
		for key, property := range plan.RetentionConfigs() {
			stem := strings.TrimSuffix(property, ".ms")
			for _, source := range sources {
				for _, name := range []string{stem + ".hours", stem + ".minutes", property} {
					if value, isSet := values[origin{name, source}]; isSet {
						found[key] = value
					}
				}
			}
		}
		return found
	}
	return plan.Defaults{
		Own:    layer(kmsg.ConfigSourceDynamicBrokerConfig),
		Shared: layer(kmsg.ConfigSourceDynamicDefaultBrokerConfig),
		Static: layer(kmsg.ConfigSourceDefaultConfig, kmsg.ConfigSourceStaticBrokerConfig),
	}
}

// inMillis converts the value of a property that counts hours or minutes, and returns any other as it is.
func inMillis(name, value string) string {
	value = strings.TrimSpace(value)
	n, err := strconv.ParseInt(value, 10, 32)
	switch {
	case err != nil:
	case strings.HasSuffix(name, ".hours"):
		return strconv.FormatInt(n*time.Hour.Milliseconds(), 10)
	case strings.HasSuffix(name, ".minutes"):
		return strconv.FormatInt(n*time.Minute.Milliseconds(), 10)
	}
	return value
}

// inferDefaults takes each broker's defaults from its description of some topics, for a user who may not describe
// brokers. The plan of such a user changes no defaults, so their layers do not matter.
func (r *reader) inferDefaults(ctx context.Context, topics []string) error {
	ids, err := r.brokerIDs(ctx)
	if err != nil {
		return err
	}
	relevant := plan.RetentionConfigs()
	for _, id := range ids {
		inherited := plan.Retention{}
		err := describe(ctx, r.via(id), manifest.Topics, topics, func(_ string, entries []configEntry) {
			for _, entry := range entries {
				if value, known := inheritedValue(entry); known && relevant[entry.Name] != "" {
					inherited[entry.Name] = value
				}
			}
		})
		if err != nil {
			return err
		}
		r.have.Defaults[strconv.Itoa(int(id))] = plan.Defaults{Static: inherited}
	}
	return nil
}

// inheritedValue returns the value that a topic's config has without an override.
func inheritedValue(entry configEntry) (value string, known bool) {
	if entry.Source != kmsg.ConfigSourceDynamicTopicConfig && entry.Value != nil {
		return *entry.Value, true
	}
	for _, synonym := range entry.ConfigSynonyms { // in the order of precedence
		if synonym.Source != kmsg.ConfigSourceDynamicTopicConfig && synonym.Value != nil {
			return inMillis(synonym.Name, *synonym.Value), true
		}
	}
	return "", false
}

// readAllOverrides reads all topics, because a default also applies to those that the files do not have.
func (r *reader) readAllOverrides(ctx context.Context) error {
	visible, err := admin.Topics(ctx, r.via(r.broker))
	if err != nil {
		return err
	}
	r.markInternal(visible)
	err = describe(ctx, r.via(anyBroker), manifest.Topics, names(visible), func(name string, entries []configEntry) {
		own := overrides(manifest.Key{Kind: manifest.Topics, Name: name}, entries)
		r.have.Overrides[name] = plan.RetentionOf(manifest.Topics, own)
	})
	if err == nil {
		err = r.checkAllVisible(ctx)
	}
	if isDenied(err) {
		r.have.MayHideTopics = true
		return nil
	}
	return err
}

// checkAllVisible returns a denial if the user may not describe some name. It tries one for the pattern of each ACL.
func (r *reader) checkAllVisible(ctx context.Context) error {
	rules, err := admin.ListACLsVia(ctx, r.via(anyBroker))
	if errors.Is(err, admin.ErrNoAuthorizer) {
		return nil
	} else if err != nil {
		return err
	}
	samples := []string{probeName}
	for _, rule := range rules {
		switch {
		case rule.Type != acl.Topic:
		case rule.Pattern == acl.Prefixed:
			samples = append(samples, rule.Name+probeName)
		default:
			samples = append(samples, rule.Name)
		}
	}
	slices.Sort(samples)
	results, err := admin.Topics(ctx, r.via(r.broker), slices.Compact(samples)...)
	for _, result := range results {
		if isDenied(result.Err) {
			return result.Err
		}
	}
	return err
}
