package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/human"
)

// entity is a config resource: a topic, a broker, the cluster-wide broker default (a broker with an
// empty name), a group, or a client metrics subscription.
type entity struct {
	kind kmsg.ConfigResourceType
	name string
}

// clusterKind is the command-line name of the cluster-wide broker default.
const clusterKind = "cluster"

// kinds maps the command-line names of the named entity kinds to their resource types.
var kinds = []struct {
	word string
	kind kmsg.ConfigResourceType
}{
	{"topic", kmsg.ConfigResourceTypeTopic},
	{"broker", kmsg.ConfigResourceTypeBroker},
	{"group", kmsg.ConfigResourceTypeGroupConfig},
	{"client-metrics", kmsg.ConfigResourceTypeClientMetrics},
}

// kindAndName returns the entity as it is written on the command line, such as "topic" and
// "orders".
func (e entity) kindAndName() (kind, name string) {
	if e.kind == kmsg.ConfigResourceTypeBroker && e.name == "" {
		return clusterKind, ""
	}
	for _, k := range kinds {
		if k.kind == e.kind {
			return k.word, e.name
		}
	}
	return fmt.Sprint(e.kind), e.name
}

func (e entity) String() string {
	kind, name := e.kindAndName()
	return strings.TrimSpace(kind + " " + name)
}

func (e entity) resource() admin.Resource { return admin.Resource{Type: e.kind, Name: e.name} }

// explain adds the entity to an error.
func (e entity) explain(err error) error {
	if e.kind == kmsg.ConfigResourceTypeTopic {
		return admin.TopicError(e.name, err)
	}
	return fmt.Errorf("%s: %w", e, err)
}

// configItem is a config of an entity.
type configItem struct {
	Name      string     `json:"config"`
	Value     *string    `json:"value"`   // null if unset or sensitive
	Source    string     `json:"source"`  // see configSources
	Default   *string    `json:"default"` // the value without any override
	Type      string     `json:"type" show:"wide"`
	ReadOnly  human.Bool `json:"read_only" show:"wide"`
	Sensitive human.Bool `json:"sensitive" show:"wide"`
	Doc       string     `json:"documentation,omitempty" show:"-"`
}

// topicSource is the source of a topic-level override.
const topicSource = "topic"

// configSources maps Kafka's config sources to the names that the commands print.
var configSources = map[kmsg.ConfigSource]string{
	kmsg.ConfigSourceDynamicTopicConfig:         topicSource,
	kmsg.ConfigSourceDynamicBrokerConfig:        "broker",
	kmsg.ConfigSourceDynamicDefaultBrokerConfig: clusterKind,
	kmsg.ConfigSourceStaticBrokerConfig:         "file",
	kmsg.ConfigSourceDefaultConfig:              "default",
	kmsg.ConfigSourceClientMetricsConfig:        "client-metrics",
	kmsg.ConfigSourceGroupConfig:                "group",
}

// changed filters items in place, keeping the configs whose source is not the default.
func changed(items []configItem) []configItem {
	return slices.DeleteFunc(items, func(c configItem) bool { return c.Source == "default" })
}

// own reports whether the config is set on e itself rather than inherited.
func (c *configItem) own(e entity) bool {
	kind, _ := e.kindAndName()
	return c.Source == kind
}

// describeConfigs returns the named configs, or all configs if names is empty, of each entity. The
// results are in the same order as the entities.
func describeConfigs(ctx context.Context, client *kgo.Client, of []entity, names []string) ([][]configItem, error) {
	var resources []admin.Resource
	for _, e := range of {
		resources = append(resources, e.resource())
	}
	query := admin.ConfigQuery{Keys: names, Synonyms: true, Documentation: true}
	described, err := admin.Configs(ctx, client, query, resources...)
	if err != nil {
		return nil, err
	}
	var out [][]configItem
	for i, r := range described {
		if r.Err != nil {
			return nil, of[i].explain(r.Err)
		}
		items := make([]configItem, 0, len(r.Entries))
		for _, entry := range r.Entries {
			items = append(items, newConfigItem(r.Type, &entry))
		}
		slices.SortStableFunc(items, func(a, b configItem) int { return cmp.Compare(a.Name, b.Name) })
		out = append(out, items)
	}
	return out, nil
}

func newConfigItem(of kmsg.ConfigResourceType, c *kmsg.DescribeConfigsResponseResourceConfig) configItem {
	item := configItem{
		Name:      c.Name,
		Value:     c.Value,
		Source:    configSources[c.Source],
		Type:      strings.ToLower(c.ConfigType.String()),
		ReadOnly:  human.Bool(c.ReadOnly),
		Sensitive: human.Bool(c.IsSensitive),
		Doc:       ptr.Deref(c.Documentation),
		Default:   defaultOf(of, c.Name),
	}
	if c.Source == kmsg.ConfigSourceDefaultConfig {
		item.Default = c.Value
	}
	for _, s := range c.ConfigSynonyms {
		if s.Source == kmsg.ConfigSourceDefaultConfig && of == kmsg.ConfigResourceTypeBroker {
			item.Default = s.Value
		}
	}
	return item
}

// defaultOf returns the built-in default of a topic or group config, because brokers report only
// the effective values of these. It returns nil if the defaults of Ottla and Apache Kafka differ.
func defaultOf(kind kmsg.ConfigResourceType, name string) *string {
	lookUp := map[kmsg.ConfigResourceType]func(string) (*config.Property, bool){
		kmsg.ConfigResourceTypeTopic: config.LookupTopic, kmsg.ConfigResourceTypeGroupConfig: config.LookupGroup,
	}[kind]
	if lookUp == nil {
		return nil
	}
	p, ok := lookUp(name)
	if !ok || !p.HasDefault || p.Null || p.KafkaDefault != "" {
		return nil
	}
	return &p.Default
}

// configured returns the entities that may have config overrides: topics, brokers, and the groups
// and client metrics subscriptions that the cluster lists. Groups and subscriptions are requested
// only if the only argument is empty or names one of those two kinds.
func configured(ctx context.Context, client *kgo.Client, only string) (all []entity, err error) {
	meta, err := kadm.NewClient(client).Metadata(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range meta.Topics.Names() {
		all = append(all, entity{kmsg.ConfigResourceTypeTopic, t})
	}
	all = append(all, entity{kind: kmsg.ConfigResourceTypeBroker})
	for _, id := range meta.Brokers.NodeIDs() {
		all = append(all, entity{kmsg.ConfigResourceTypeBroker, fmt.Sprint(id)})
	}
	if only == "topic" || only == "broker" || only == clusterKind {
		return all, nil
	}
	resp, err := kmsg.NewPtrListConfigResourcesRequest().RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if errclass.Unsupported(err) { // older clusters have neither this request nor such configs
		return all, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot list the groups and client metrics that have configs: %w", err)
	}
	for _, r := range resp.ConfigResources {
		kind := kmsg.ConfigResourceType(r.Type)
		if kind == kmsg.ConfigResourceTypeGroupConfig || kind == kmsg.ConfigResourceTypeClientMetrics {
			all = append(all, entity{kind, r.Name})
		}
	}
	return all, nil
}

// changesOf parses config changes. Elements of set have the form key=value or, for lists,
// key+=value or key-=value. Elements of unset are keys to delete.
func changesOf(set, unset []string) (changes []kadm.AlterConfig, err error) {
	for _, word := range set {
		key, value, ok := strings.Cut(command.WithoutUnit(word), "=")
		op := kadm.SetConfig
		if name, found := strings.CutSuffix(key, "+"); found {
			key = name
			op = kadm.AppendConfig
		} else if name, found := strings.CutSuffix(key, "-"); found {
			key = name
			op = kadm.SubtractConfig
		}
		if !ok || key == "" {
			return nil, command.UsageErrorf(
				"invalid config %q: expected key=value, or key+=value or key-=value for a list", word)
		}
		changes = append(changes, kadm.AlterConfig{Op: op, Name: key, Value: &value})
	}
	for _, key := range unset {
		changes = append(changes, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: key})
	}
	return changes, nil
}

// alterConfigs applies changes to an entity atomically and prints them. If try is set, it only
// validates them.
func alterConfigs(
	ctx context.Context, h command.Host, client *kgo.Client, e entity, changes []kadm.AlterConfig, try bool,
) error {
	opts := admin.AlterOptions{ValidateOnly: try}
	results, err := admin.AlterConfigs(ctx, client, opts, admin.ConfigChanges{e.resource(): changes})
	if err != nil {
		return err
	}
	if err := results[e.resource()]; err != nil {
		return withConfigHint(e.explain(err), changes)
	}
	for _, c := range changes {
		if e.kind == kmsg.ConfigResourceTypeGroupConfig && c.Name == admin.DeadLetterTopicKey && c.Value != nil {
			command.WarnDeadLetters(ctx, h, admin.New(client, admin.Options{}), e.name, *c.Value)
		}
	}
	if try {
		fmt.Fprintf(h.Out, "%s: the changes are valid; nothing was changed\n", e)
		return nil
	}
	for _, c := range changes {
		switch c.Op {
		case kadm.DeleteConfig:
			fmt.Fprintf(h.Out, "%s: removed the override of %s\n", e, c.Name)
		case kadm.AppendConfig:
			fmt.Fprintf(h.Out, "%s: appended %s to %s\n", e, *c.Value, c.Name)
		case kadm.SubtractConfig:
			fmt.Fprintf(h.Out, "%s: removed %s from %s\n", e, *c.Value, c.Name)
		default:
			fmt.Fprintf(h.Out, "%s: set %s to %s\n", e, c.Name, *c.Value)
		}
	}
	return nil
}

// unknownConfigError returns the error for a config name that the entity does not have.
func unknownConfigError(e entity, name string) error {
	return fmt.Errorf("%s has no config %s; `ottla config describe %s --all` lists its configs: %w",
		e, name, e, kerr.InvalidConfig)
}
