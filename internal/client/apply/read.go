package apply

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
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/secret"
)

// A reader collects the state of the resources that are wanted or in a scope.
type reader struct {
	*Cluster
	broker int32
	want   *manifest.Set
	scope  plan.Scope
	have   *plan.State
}

func (c *Cluster) newReader(broker int32, want *manifest.Set, scope plan.Scope) *reader {
	return &reader{Cluster: c, broker: broker, want: want, scope: scope, have: plan.NewState()}
}

// read reads only the kinds that are needed, so that it needs no rights to others.
func (r *reader) read(ctx context.Context) error {
	if err := r.checkUnmasked(); err != nil {
		return err
	}
	r.markBrokerSecrets()
	steps := []struct {
		kind   manifest.Kind
		wanted int
		read   func(context.Context) error
	}{
		{manifest.Topics, len(r.want.Topics) + len(r.want.Views), r.readTopics},
		{manifest.Brokers, len(r.want.Brokers), r.readBrokers},
		{manifest.Groups, len(r.want.Groups), r.readGroups},
		{manifest.Users, len(r.want.Users), r.readUsers},
		{manifest.ACLs, len(r.want.ACLs), r.readACLs},
		{manifest.Quotas, len(r.want.Quotas), r.readQuotas},
		{manifest.Schemas, len(r.want.Subjects), r.readSubjects},
		{manifest.Connectors, len(r.want.Connectors), r.readConnectors},
		{manifest.Views, len(r.want.Views), r.readViews},
	}
	for _, step := range steps {
		if step.wanted == 0 && len(r.want.Owned[step.kind]) == 0 && !r.scope.Covers(step.kind) {
			continue
		}
		if err := r.retry(ctx, func() error { return step.read(ctx) }); err != nil {
			return fmt.Errorf("cannot read the %s: %w", step.kind, err)
		}
	}
	return nil
}

func names[T any](resources map[string]T) []string { return slices.Sorted(maps.Keys(resources)) }

// selected returns the wanted names, and those of the existing ones that are in the scope.
func selected[T any](r *reader, kind manifest.Kind, want map[string]T, existing []string) []string {
	all := names(want)
	for _, name := range existing {
		if r.scope.Has(kind, name) {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// resourceOf returns the protocol's name for a resource with configs, and the source of the resource's own overrides.
func resourceOf(key manifest.Key) (admin.Resource, kmsg.ConfigSource) {
	switch {
	case key.Kind == manifest.Topics:
		return admin.TopicResource(key.Name), kmsg.ConfigSourceDynamicTopicConfig
	case key.Kind == manifest.Groups:
		return admin.Resource{Type: kmsg.ConfigResourceTypeGroupConfig, Name: key.Name}, kmsg.ConfigSourceGroupConfig
	case key.Name == manifest.DefaultBroker:
		return admin.Resource{Type: kmsg.ConfigResourceTypeBroker}, kmsg.ConfigSourceDynamicDefaultBrokerConfig
	}
	return admin.Resource{Type: kmsg.ConfigResourceTypeBroker, Name: key.Name}, kmsg.ConfigSourceDynamicBrokerConfig
}

type configEntry = kmsg.DescribeConfigsResponseResourceConfig

// describedPerRequest keeps a response, which has all configs of each resource, at a few megabytes.
const describedPerRequest = 500

// describe calls found with the configs of each resource.
func describe(
	ctx context.Context, via kmsg.Requestor, kind manifest.Kind, all []string, found func(string, []configEntry),
) error {
	for batch := range slices.Chunk(all, describedPerRequest) {
		resources := make([]admin.Resource, len(batch))
		for i, name := range batch {
			resources[i], _ = resourceOf(manifest.Key{Kind: kind, Name: name})
		}
		results, err := admin.Configs(ctx, via, admin.ConfigQuery{Synonyms: true}, resources...)
		if err != nil {
			return err
		}
		for i, name := range batch {
			if err := results[i].Err; isDenied(err) {
				return fmt.Errorf("%s %s: the user needs DescribeConfigs: %w", kind.Singular(), name, err)
			} else if err != nil {
				return fmt.Errorf("%s %s: %w", kind.Singular(), name, err)
			}
			found(name, results[i].Entries)
		}
	}
	return nil
}

// overrides returns the configs that are set on a resource itself.
func overrides(key manifest.Key, entries []configEntry) manifest.Config {
	_, own := resourceOf(key)
	all := manifest.Config{}
	for _, entry := range entries {
		// The source is that of the first synonym, so log.retention.hours has the source of log.retention.ms.
		bySynonym := key.Kind == manifest.Brokers && len(entry.ConfigSynonyms) > 0 && !hasSynonym(entry, own)
		if entry.Source != own || bySynonym {
			continue
		}
		value := manifest.Value{Type: config.Type(entry.ConfigType)}
		if entry.IsSensitive {
			value.Secret = true
			value.Hidden = true
		} else if entry.Value != nil {
			value.Text = *entry.Value
			value.Secret = secret.Contains(value.Text)
		}
		all[entry.Name] = value
	}
	return all
}

func hasSynonym(entry configEntry, source kmsg.ConfigSource) bool {
	return slices.ContainsFunc(entry.ConfigSynonyms,
		func(s kmsg.DescribeConfigsResponseResourceConfigConfigSynonym) bool {
			return s.Name == entry.Name && s.Source == source
		})
}

// brokerIDs returns the brokers that are running.
func (c *Cluster) brokerIDs(ctx context.Context) (ids []int32, _ error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil would mean all
	resp, err := req.RequestWith(ctx, c.via(anyBroker))
	if err != nil {
		return nil, err
	}
	for _, broker := range resp.Brokers {
		ids = append(ids, broker.NodeID)
	}
	slices.Sort(ids)
	return ids, nil
}

func (r *reader) readBrokers(ctx context.Context) error {
	ids, err := r.brokerIDs(ctx)
	if err != nil {
		return err
	}
	existing := []string{manifest.DefaultBroker}
	for _, id := range ids {
		existing = append(existing, strconv.Itoa(int(id)))
	}
	for _, name := range selected(r, manifest.Brokers, r.want.Brokers, existing) {
		key := manifest.Key{Kind: manifest.Brokers, Name: name}
		if !slices.Contains(existing, name) {
			return fmt.Errorf("%s: broker %s is not running; the brokers are %v", r.want.Positions[key], name, ids)
		}
		via := r.via(anyBroker) // the client sends the request to the broker that it names
		if name == manifest.DefaultBroker {
			via = r.via(r.broker)
		}
		err := describe(ctx, via, manifest.Brokers, []string{name}, func(_ string, entries []configEntry) {
			r.have.Brokers[name] = overrides(key, entries)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) readGroups(ctx context.Context) error {
	var existing []string
	guessed := false
	if r.scope.Covers(manifest.Groups) {
		var err error
		if existing, guessed, err = r.configuredGroups(ctx); err != nil {
			return err
		}
	}
	all := selected(r, manifest.Groups, r.want.Groups, existing)
	err := describe(ctx, r.via(r.broker), manifest.Groups, all, func(name string, entries []configEntry) {
		r.have.Groups[name] = overrides(manifest.Key{Kind: manifest.Groups, Name: name}, entries)
	})
	switch {
	case !errors.Is(err, kerr.InvalidRequest):
		return err
	case guessed && len(r.want.Groups) == 0:
		return nil // the cluster has no group configs at all
	}
	return errors.New("the cluster rejects the request; group configs need Kafka 4.0 or newer")
}

// configuredGroups returns the groups that have configs. Kafka lists them since 4.1; for an older cluster, it guesses
// the groups that exist.
func (r *reader) configuredGroups(ctx context.Context) (groups []string, guessed bool, _ error) {
	req := kmsg.NewPtrListConfigResourcesRequest()
	req.ResourceTypes = []int8{int8(kmsg.ConfigResourceTypeGroupConfig)}
	resp, err := req.RequestWith(ctx, r.via(r.broker))
	if errclass.Unsupported(err) || err == nil && resp.Version == 0 {
		listed, err := r.admin().ListGroups(ctx)
		for _, group := range listed {
			groups = append(groups, group.Group)
		}
		return groups, true, err
	}
	if err != nil {
		return nil, false, err
	}
	for _, resource := range resp.ConfigResources {
		groups = append(groups, resource.Name)
	}
	return groups, false, kerr.ErrorForCode(resp.ErrorCode)
}

func (r *reader) readQuotas(ctx context.Context) error {
	resp, err := kmsg.NewPtrDescribeClientQuotasRequest().RequestWith(ctx, r.via(r.broker))
	if err != nil {
		return err
	}
	if err := admin.ResponseError(resp.ErrorCode, resp.ErrorMessage); err != nil {
		return err
	}
	for _, entry := range resp.Entries {
		quota := manifest.Quota{Config: manifest.Config{}}
		for _, part := range entry.Entity {
			setEntityPart(&quota.Entity, part.Type, part.Name)
		}
		for _, limit := range entry.Values {
			quota.Config[limit.Key] = manifest.QuotaValue(limit.Value)
		}
		if len(quota.Config) > 0 {
			r.have.Quotas[quota.Entity.String()] = quota
		}
	}
	return nil
}

// The types of the parts of a quota's entity.
const (
	userEntity   = "user"
	clientEntity = "client-id"
	ipEntity     = "ip"
)

func setEntityPart(entity *manifest.Entity, partType string, name *string) {
	text := manifest.DefaultEntity
	if name != nil {
		text = *name
	}
	switch strings.ToLower(partType) {
	case userEntity:
		entity.User = text
	case clientEntity:
		entity.Client = text
	case ipEntity:
		entity.IP = text
	}
}

// entityParts is the inverse of setEntityPart.
func entityParts(entity manifest.Entity) (parts []kmsg.AlterClientQuotasRequestEntryEntity) {
	add := func(partType, text string) {
		part := kmsg.AlterClientQuotasRequestEntryEntity{Type: partType, Name: &text}
		switch text {
		case "":
			return
		case manifest.DefaultEntity:
			part.Name = nil
		}
		parts = append(parts, part)
	}
	add(userEntity, entity.User)
	add(clientEntity, entity.Client)
	add(ipEntity, entity.IP)
	return parts
}

func (r *reader) readViews(ctx context.Context) error {
	if r.SQL == nil {
		return errCoreBuild
	}
	views, inserts, err := r.SQL.List(ctx)
	r.have.Inserts = inserts
	for _, view := range views {
		r.have.Views[view.Name] = view
		if view.IsMaterialized() {
			r.have.Internal[view.Name] = "the rows of a materialized view"
		}
	}
	return err
}
