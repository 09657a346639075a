package kafkatool

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/finding"
)

const configOptions = connection + `alter describe all entity-type= entity-name= entity-default add-config= add-config-file= delete-config= force
	topic= broker= group= client-metrics= user= client= ip= broker-defaults user-defaults client-defaults ip-defaults`

// entity is one part of what a config belongs to. A quota can belong to a user and a client together.
type entity struct {
	kind      string // the value of --entity-type
	name      string
	isDefault bool
}

func (e entity) specified() bool { return e.name != "" || e.isDefault }

func (c *call) entities() (entities []entity, err error) {
	for _, kind := range c.all("entity-type") {
		entities = append(entities, entity{kind: kind})
	}
	for i, o := range slices.DeleteFunc(slices.Clone(c.order), func(o occurrence) bool {
		return o.name != "entity-name" && o.name != "entity-default"
	}) {
		if i >= len(entities) || o.name == "entity-name" && o.value == "" {
			return nil, errors.New(
				"each --entity-name or --entity-default needs its own --entity-type, and a name cannot be empty")
		}
		entities[i].name = o.value
		entities[i].isDefault = o.name == "entity-default"
	}
	for _, option := range []string{"topic", "broker", "group", "client-metrics", "user", "client", "ip"} {
		if c.has(option) || c.has(option+"-defaults") {
			entities = append(entities, entity{strings.TrimSuffix(option, "s") + "s", c.get(option), !c.has(option)})
		}
	}
	slices.SortStableFunc(entities, func(a, b entity) int { return strings.Compare(b.kind, a.kind) })
	if len(entities) != 1 && (len(entities) != 2 || entities[0].kind != "users" || entities[1].kind != "clients") {
		return nil, errors.New("specify one entity type, or users and clients together")
	}
	return entities, nil
}

// splitConfigs splits a list at the commas that are not in square brackets.
func splitConfigs(list string) (items []string) {
	depth := 0
	start := 0
	for i, r := range list + "," {
		switch {
		case r == '[':
			depth++
		case r == ']':
			depth--
		case r == ',' && (depth <= 0 || i == len(list)):
			items = append(items, list[start:i])
			start = i + 1
		}
	}
	return slices.DeleteFunc(items, func(item string) bool { return strings.TrimSpace(item) == "" })
}

// configChanges returns the new values by name; nil deletes a config.
func (c *call) configChanges() (map[string]*string, error) {
	changes := make(map[string]*string)
	if c.has("add-config-file") {
		props, err := c.Properties(c.get("add-config-file"))
		if err != nil {
			return nil, err
		}
		for name, value := range props {
			changes[name] = &value
		}
	}
	for _, item := range splitConfigs(strings.Join(c.all("add-config"), ",")) {
		name, value, ok := strings.Cut(item, "=")
		if !ok {
			return nil, errors.New(`invalid entity config: all configs to be added must be in the format "key=val"`)
		}
		if value = strings.TrimSpace(value); strings.HasPrefix(value, "[") && strings.HasSuffix(value, "]") {
			value = value[1 : len(value)-1]
		}
		changes[strings.TrimSpace(name)] = &value
	}
	for _, name := range splitList(strings.Join(c.all("delete-config"), ",")) {
		changes[name] = nil
	}
	if len(changes) == 0 {
		return nil, errors.New(
			"at least one of --add-config, --add-config-file or --delete-config must be specified with --alter")
	}
	return changes, nil
}

func (c *call) configs(ctx context.Context) error {
	action, err := c.oneOf("alter", "describe")
	if err != nil {
		return err
	}
	entities, err := c.entities()
	if err != nil {
		return err
	}
	e := entities[0]
	kind, isResource := map[string]kmsg.ConfigResourceType{
		"topics": kmsg.ConfigResourceTypeTopic, "brokers": kmsg.ConfigResourceTypeBroker,
		"groups": kmsg.ConfigResourceTypeGroupConfig, "client-metrics": kmsg.ConfigResourceTypeClientMetrics,
	}[e.kind]
	switch {
	case !isResource && quotaType(e.kind) == "":
		return fmt.Errorf(
			"unsupported entity type %q: expected topics, brokers, groups, client-metrics, users, clients or ips",
			e.kind)
	case isResource && e.isDefault && e.kind != "brokers":
		return fmt.Errorf("--entity-default cannot be used with %s", e.kind)
	case action == "alter" && slices.ContainsFunc(entities, func(e entity) bool { return !e.specified() }):
		return errors.New("--alter requires --entity-name or --entity-default for each entity type")
	}
	if err := c.connect(ctx, 0); err != nil {
		return err
	}
	switch {
	case action == "alter":
		return c.alterEntity(ctx, entities, kind)
	case isResource:
		return c.describeResources(ctx, e, kind)
	}
	return c.describeQuotas(ctx, entities)
}

// alterEntity changes the configs of a resource or, if kind is zero, quotas or credentials.
func (c *call) alterEntity(ctx context.Context, entities []entity, kind kmsg.ConfigResourceType) error {
	changes, err := c.configChanges()
	if err != nil {
		return err
	}
	e := entities[0]
	if kind != 0 {
		err = c.alterResource(ctx, kind, e.name, changes)
	} else {
		err = c.alterQuotas(ctx, entities, changes)
	}
	switch {
	case err != nil:
		return err
	case e.isDefault:
		c.printf("Completed updating default config for %s in the cluster.", e.kind)
	default:
		c.printf("Completed updating config for %s %s.", strings.TrimSuffix(e.kind, "s"), e.name)
	}
	return nil
}

func (c *call) alterResource(
	ctx context.Context, kind kmsg.ConfigResourceType, name string, changes map[string]*string,
) error {
	resource := admin.Resource{Type: kind, Name: name}
	planned := admin.ConfigChanges{}
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		planned.Set(resource, key, changes[key])
	}
	if kind == kmsg.ConfigResourceTypeTopic {
		c.warnOfRisks(ctx, admin.TopicChange{Configs: planned[resource]}, name)
	}
	c.warnOfFindings(c.admin.ConfigFindings(ctx, resource, planned[resource]))
	ctx, cancel := c.admin.Step(ctx)
	defer cancel()
	return admin.AlterConfigsOf(ctx, c.client, admin.AlterOptions{}, resource, planned[resource]...)
}

// warnOfFindings leaves stdout as Kafka's scripts have it, and asks nothing.
func (c *call) warnOfFindings(findings []finding.Finding) {
	for _, f := range findings {
		c.warn(f.String())
	}
}

// resourceNames lists the resources of a kind. The brokers' defaults have the name "".
func (c *call) resourceNames(ctx context.Context, kind kmsg.ConfigResourceType) (names []string, err error) {
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		topics, err := c.adm.ListTopicsWithInternal(ctx)
		return topics.Names(), err
	case kmsg.ConfigResourceTypeBroker:
		brokers, err := c.adm.ListBrokers(ctx)
		for _, id := range brokers.NodeIDs() {
			names = append(names, strconv.Itoa(int(id)))
		}
		return append(names, ""), err
	}
	resp, err := (&kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{int8(kind)}}).RequestWith(ctx, c.client)
	if err != nil {
		return nil, err
	}
	for _, r := range resp.ConfigResources {
		names = append(names, r.Name)
	}
	return names, admin.ResponseError(resp.ErrorCode, nil)
}

func (c *call) describeResources(ctx context.Context, e entity, kind kmsg.ConfigResourceType) (err error) {
	names := []string{e.name}
	if !e.specified() {
		if names, err = c.resourceNames(ctx, kind); err != nil {
			return err
		}
	}
	for _, name := range names {
		step, cancel := c.admin.Step(ctx)
		resource := admin.Resource{Type: kind, Name: name}
		r, err := admin.ConfigsOf(step, c.client, admin.ConfigQuery{Synonyms: true}, resource)
		cancel()
		switch {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			c.printf("The topic '%s' doesn't exist and doesn't have dynamic config.", name)
			continue
		case err != nil:
			return err
		case name == "":
			c.printf("Default configs for %s in the cluster are:", e.kind)
		case c.has("all"):
			c.printf("All configs for %s %s are:", strings.TrimSuffix(e.kind, "s"), name)
		default:
			c.printf("Dynamic configs for %s %s are:", strings.TrimSuffix(e.kind, "s"), name)
		}
		c.printConfigs(r.Entries, name == "")
	}
	return nil
}

// printConfigs prints the configs that are set on the resource itself or, with --all, all of them.
func (c *call) printConfigs(configs []kmsg.DescribeConfigsResponseResourceConfig, defaults bool) {
	sources := strings.Fields(`UNKNOWN DYNAMIC_TOPIC_CONFIG DYNAMIC_BROKER_CONFIG DYNAMIC_DEFAULT_BROKER_CONFIG STATIC_BROKER_CONFIG DEFAULT_CONFIG
		DYNAMIC_BROKER_LOGGER_CONFIG DYNAMIC_CLIENT_METRICS_CONFIG DYNAMIC_GROUP_CONFIG`)
	source := func(s kmsg.ConfigSource) string {
		if s < 0 || int(s) >= len(sources) {
			return sources[0]
		}
		return sources[s]
	}
	slices.SortStableFunc(configs, func(a, b kmsg.DescribeConfigsResponseResourceConfig) int {
		return strings.Compare(a.Name, b.Name)
	})
	for _, config := range configs {
		own := strings.HasPrefix(source(config.Source), "DYNAMIC") &&
			defaults == (config.Source == kmsg.ConfigSourceDynamicDefaultBrokerConfig)
		if !own && !c.has("all") {
			continue
		}
		var synonyms []string
		for _, s := range config.ConfigSynonyms {
			synonyms = append(synonyms, source(s.Source)+":"+s.Name+"="+orNull(s.Value))
		}
		c.printf("  %s=%s sensitive=%t synonyms={%s}",
			config.Name, orNull(config.Value), config.IsSensitive, strings.Join(synonyms, ", "))
	}
}
