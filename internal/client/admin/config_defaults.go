package admin

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/configcheck"
	"ottla.dev/ottla/internal/security/acl"
)

// This file finds the defaults that topics inherit, and whether the user sees all topics that inherit them.

// A ConfigEntry is one config in a DescribeConfigs response.
type ConfigEntry = kmsg.DescribeConfigsResponseResourceConfig

// DefaultsOf sorts the values in the description of a broker into their layers.
func DefaultsOf(entries []ConfigEntry) configcheck.Defaults {
	type origin struct {
		name   string
		source kmsg.ConfigSource
	}
	values := map[origin]string{}
	// A broker does not list Ottla's own properties while they have their defaults.
	for _, name := range configcheck.Tracked() {
		if property, known := config.Lookup(name); known && property.Undefined {
			values[origin{name, kmsg.ConfigSourceDefaultConfig}] = property.Default
		}
	}
	for _, entry := range entries {
		for _, synonym := range entry.ConfigSynonyms {
			if synonym.Value != nil {
				values[origin{synonym.Name, synonym.Source}] = inMillis(synonym.Name, *synonym.Value)
			}
		}
	}

	// Later sources and later units take precedence.
	layer := func(sources ...kmsg.ConfigSource) configcheck.Values {
		found := configcheck.Values{}
		for key, property := range configcheck.Tracked() {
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
	return configcheck.Defaults{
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

// InheritedValues returns the defaults that the description of a topic shows.
func InheritedValues(entries []ConfigEntry) configcheck.Values {
	tracked := configcheck.Tracked()
	inherited := configcheck.Values{}
	for _, entry := range entries {
		if value, known := inheritedValue(entry); known && tracked[entry.Name] != "" {
			inherited[entry.Name] = value
		}
	}
	return inherited
}

// inheritedValue returns the value that a topic's config has without an override.
func inheritedValue(entry ConfigEntry) (value string, known bool) {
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

// ProbeName is a part of a name that no topic has.
const ProbeName = "ottla-probe"

// CheckAllTopicsVisible returns a denial if the user may not describe some name. It tries one for the pattern of each
// ACL.
func CheckAllTopicsVisible(ctx context.Context, via kmsg.Requestor) error {
	rules, err := ListACLsVia(ctx, via)
	if errors.Is(err, ErrNoAuthorizer) {
		return nil
	} else if err != nil {
		return err
	}
	samples := []string{ProbeName}
	for _, rule := range rules {
		switch {
		case rule.Type != acl.Topic:
		case rule.Pattern == acl.Prefixed:
			samples = append(samples, rule.Name+ProbeName)
		default:
			samples = append(samples, rule.Name)
		}
	}
	slices.Sort(samples)
	results, err := Topics(ctx, via, slices.Compact(samples)...)
	for _, result := range results {
		if errclass.Denied(result.Err) {
			return result.Err
		}
	}
	return err
}
