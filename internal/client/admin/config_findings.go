package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/configcheck"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
)

// ConfigFindings returns what a user should know before changing the configs of a resource. It never fails: the change
// itself reports a resource that is missing, and a finding says so if the present values cannot be read.
func (c *Client) ConfigFindings(ctx context.Context, of Resource, changes []kadm.AlterConfig) []finding.Finding {
	level, own, isChecked := levelOf(of)
	if !isChecked || len(changes) == 0 {
		return nil
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()

	change := configcheck.Change{Level: level, Name: of.Name}
	for _, alter := range changes {
		change.Altered = append(change.Altered, alter.Name)
	}
	var state configcheck.State
	present, err := describeSoon(ctx, c.cl, of)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil
	}
	change.Before = overridesIn(present, own)
	change.After = afterChanges(of, change.Before, changes)
	switch {
	case err != nil:
		state.Unreadable = err
	case level == config.GroupLevel:
		state.Groups = c.GroupsToCheck(ctx, map[string][]string{of.Name: change.Altered})
	case !configcheck.NeedsDefaults(level, change.Altered):
	case level == config.TopicLevel:
		state.Brokers, state.Unreadable = c.brokerDefaults(ctx, func(int32) Resource { return of }, inheritedDefaults)
		state.Topics = map[string]configcheck.Topic{of.Name: {Internal: isInternalByName(of.Name)}}
	default:
		state.Brokers, state.Unreadable = c.brokerDefaults(ctx, BrokerResource, DefaultsOf)
		if configcheck.AltersRetention(level, change.Altered) {
			state.Topics, state.MayHideTopics = c.topicOverrides(ctx)
		}
	}
	return configcheck.Check(change, state)
}

// NewTopicFindings is ConfigFindings for the configs of a topic that is being created.
func (c *Client) NewTopicFindings(ctx context.Context, configs map[string]*string) []finding.Finding {
	change := configcheck.Change{Level: config.TopicLevel, After: map[string]string{}, Creates: true}
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		change.Altered = append(change.Altered, name)
		change.After[name] = ptr.Deref(configs[name])
	}
	var state configcheck.State
	if configcheck.NeedsDefaults(change.Level, change.Altered) {
		ctx, cancel := c.Step(ctx)
		defer cancel()
		state.Brokers, _ = c.brokerDefaults(ctx, BrokerResource, DefaultsOf) // the built-in values stand in for them
	}
	return configcheck.Check(change, state)
}

// levelOf also returns the source of the resource's own overrides.
func levelOf(of Resource) (level config.Level, own kmsg.ConfigSource, isChecked bool) {
	switch {
	case of.Type == kmsg.ConfigResourceTypeTopic:
		return config.TopicLevel, kmsg.ConfigSourceDynamicTopicConfig, true
	case of.Type == kmsg.ConfigResourceTypeGroupConfig:
		return config.GroupLevel, kmsg.ConfigSourceGroupConfig, true
	case of.Name == "":
		own = kmsg.ConfigSourceDynamicDefaultBrokerConfig
	default:
		own = kmsg.ConfigSourceDynamicBrokerConfig
	}
	return config.BrokerLevel, own, of.Type == kmsg.ConfigResourceTypeBroker
}

// checkTimeout limits the wait for a broker that has just failed, which must not hold up a change for long.
const checkTimeout = 5 * time.Second

func describeSoon(ctx context.Context, via kmsg.Requestor, of Resource) ([]ConfigEntry, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	described, err := ConfigsOf(ctx, via, ConfigQuery{Synonyms: true}, of)
	return described.Entries, err
}

func overridesIn(entries []ConfigEntry, own kmsg.ConfigSource) map[string]string {
	overrides := map[string]string{}
	for _, entry := range entries {
		if entry.Source == own {
			overrides[entry.Name] = ptr.Deref(entry.Value)
		}
	}
	return overrides
}

// afterChanges returns the overrides that a broker stores after some changes.
func afterChanges(of Resource, before map[string]string, changes []kadm.AlterConfig) map[string]string {
	after := maps.Clone(before)
	split := func(list string) []string {
		return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
	}
	for _, change := range changes {
		list, isSet := after[change.Name]
		if !isSet {
			_, list = config.ListDefault(int8(of.Type), change.Name)
		}
		named := split(ptr.Deref(change.Value))
		others := slices.DeleteFunc(split(list), func(item string) bool { return slices.Contains(named, item) })
		switch change.Op {
		case kadm.DeleteConfig:
			delete(after, change.Name)
		case kadm.AppendConfig:
			after[change.Name] = strings.Join(append(others, named...), ",")
		case kadm.SubtractConfig:
			after[change.Name] = strings.Join(others, ",")
		default:
			after[change.Name] = ptr.Deref(change.Value)
		}
	}
	return after
}

// brokerDefaults asks every broker, because their defaults can differ. It fails only if no broker responds.
func (c *Client) brokerDefaults(
	ctx context.Context, of func(broker int32) Resource, parse func([]ConfigEntry) configcheck.Defaults,
) (map[string]configcheck.Defaults, error) {
	brokers, err := c.adm.ListBrokers(ctx)
	if err != nil {
		return nil, err
	}
	entries := make([][]ConfigEntry, len(brokers))
	errs := make([]error, len(brokers))
	var requests sync.WaitGroup
	for i, b := range brokers {
		requests.Go(func() { entries[i], errs[i] = describeSoon(ctx, Once(c.cl.Broker(int(b.NodeID))), of(b.NodeID)) })
	}
	requests.Wait()
	all := map[string]configcheck.Defaults{}
	for i, b := range brokers {
		if err = errs[i]; err == nil {
			all[strconv.Itoa(int(b.NodeID))] = parse(entries[i])
		}
	}
	if len(all) == 0 {
		return nil, err
	}
	return all, nil
}

// inheritedDefaults is InheritedValues with the built-in value for each config that has no other source. A broker lists
// no synonym for retention.ms while log.retention.hours has its default.
func inheritedDefaults(entries []ConfigEntry) configcheck.Defaults {
	return configcheck.Defaults{Static: configcheck.BuiltIn().With(InheritedValues(entries))}
}

// describedPerRequest limits the topics in one DescribeConfigs request.
const describedPerRequest = 500

// topicOverrides returns all topics that the user may describe, and whether there may be others.
func (c *Client) topicOverrides(ctx context.Context) (topics map[string]configcheck.Topic, mayHide bool) {
	visible, err := Topics(ctx, c.cl)
	mayHide = err != nil || CheckAllTopicsVisible(ctx, c.cl) != nil
	topics = map[string]configcheck.Topic{}
	query := ConfigQuery{Keys: slices.Collect(maps.Keys(configcheck.Tracked()))}
	for names := range slices.Chunk(slices.Sorted(maps.Keys(visible)), describedPerRequest) {
		// Each result has the error of the request.
		described, _ := Configs(ctx, c.cl, query, Resources(kmsg.ConfigResourceTypeTopic, names)...)
		for _, r := range described {
			if r.Err != nil {
				mayHide = mayHide || !errors.Is(r.Err, kerr.UnknownTopicOrPartition)
				continue
			}
			own := overridesIn(r.Entries, kmsg.ConfigSourceDynamicTopicConfig)
			topics[r.Name] = configcheck.Topic{
				Overrides: configcheck.ValuesOf(config.TopicLevel, own),
				Internal:  isInternalByName(r.Name),
			}
		}
	}
	return topics, mayHide
}

func isInternalByName(topic string) bool {
	return RoleByName(topic, func(string) bool { return false }) != UserTopic
}
