package api

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/security/acl"
)

// This file has the admin requests for client quotas; throttle.go enforces them. A quota belongs to an entity, which is
// a list of typed names such as {user=app, client-id=billing}. A nil name stands for the default of its type. Quotas
// are part of the cluster's metadata, so a broker describes them from its own image and forwards changes to the
// controller.

// Entity types of client quotas.
const (
	userEntity   = "user"
	clientEntity = "client-id"
	ipEntity     = "ip"
)

// describeClientQuotas handles DescribeClientQuotas (key 48, versions 0 and 1, KIP-546). It returns
// the entities that match every component of the filter, with their quotas. A strict filter also
// excludes entities that have a type which no component names.
func (c call) describeClientQuotas() {
	req := c.msg.(*kmsg.DescribeClientQuotasRequest)
	resp := kmsg.NewPtrDescribeClientQuotasResponse()
	err := checkQuotaFilter(req.Components)
	// A denial takes precedence over an invalid filter.
	if !c.mayCluster(acl.DescribeConfigs) {
		err = denied(acl.Cluster)
	}
	if err != nil {
		resp.ErrorCode = code(err)
		resp.ErrorMessage = errorMessage(err)
		c.reply(resp)
		return
	}
	resp.ErrorMessage = new(string)                           // Kafka returns "", not null, on success
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{} // null would indicate an error
	var last []record.EntityData
	for q := range c.image().Quotas() { // the quotas of one entity are adjacent
		if !matchesFilter(req, q.Entity) {
			continue
		}
		if n := len(resp.Entries); n == 0 || !sameEntity(last, q.Entity) {
			e := kmsg.NewDescribeClientQuotasResponseEntry()
			for _, part := range q.Entity {
				e.Entity = append(e.Entity,
					kmsg.DescribeClientQuotasResponseEntryEntity{Type: part.EntityType, Name: part.EntityName})
			}
			resp.Entries = append(resp.Entries, e)
			last = q.Entity
		}
		e := &resp.Entries[len(resp.Entries)-1]
		e.Values = append(e.Values, kmsg.DescribeClientQuotasResponseEntryValue{Key: q.Key, Value: q.Value})
	}
	c.reply(resp)
}

// checkQuotaFilter returns an error if a filter is malformed.
func checkQuotaFilter(filter []kmsg.DescribeClientQuotasRequestComponent) error {
	seen := make(map[string]bool)
	for _, f := range filter {
		switch f.EntityType {
		case userEntity, clientEntity, ipEntity:
		case "":
			return reject(kerr.InvalidRequest, "Invalid empty entity type.")
		default:
			return reject(kerr.UnsupportedVersion, "Unsupported entity type %s; supported are %s, %s, %s",
				f.EntityType, userEntity, clientEntity, ipEntity)
		}
		switch {
		case seen[f.EntityType]:
			return reject(kerr.InvalidRequest, "Entity type %s cannot appear more than once in the filter.",
				f.EntityType)
		case f.MatchType < kmsg.QuotasMatchTypeExact || f.MatchType > kmsg.QuotasMatchTypeAny:
			return reject(kerr.InvalidRequest, "Unknown match type %d", int8(f.MatchType))
		case (f.MatchType == kmsg.QuotasMatchTypeExact) != (f.Match != nil):
			return reject(kerr.InvalidRequest,
				"Invalid filter: a match string is required with MATCH_TYPE_EXACT (%d) and not allowed with other match types",
				int8(kmsg.QuotasMatchTypeExact))
		}
		seen[f.EntityType] = true
	}
	// An IP address is an entity by itself, so such a filter could match nothing.
	if seen[ipEntity] && len(seen) > 1 {
		return reject(kerr.InvalidRequest,
			"Invalid entity filter component combination. IP filter component should not be used with user or clientId filter component.")
	}
	return nil
}

// matchesFilter reports whether an entity satisfies every component of the request's filter. The filter {user=app}
// matches {user=app, client-id=billing} unless it is strict.
func matchesFilter(req *kmsg.DescribeClientQuotasRequest, entity []record.EntityData) bool {
	if req.Strict && len(entity) > len(req.Components) {
		return false
	}
	for _, f := range req.Components {
		found := false
		for _, part := range entity {
			if part.EntityType == f.EntityType {
				found = matches(f, part.EntityName)
			}
		}
		if !found {
			return false
		}
	}
	return true
}

func matches(f kmsg.DescribeClientQuotasRequestComponent, name *string) bool {
	switch f.MatchType {
	case kmsg.QuotasMatchTypeExact:
		return name != nil && *name == *f.Match
	case kmsg.QuotasMatchTypeDefault:
		return name == nil
	}
	return true
}

func sameEntity(a, b []record.EntityData) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		x := a[i].EntityName
		y := b[i].EntityName
		if a[i].EntityType != b[i].EntityType || (x == nil) != (y == nil) || x != nil && *x != *y {
			return false
		}
	}
	return true
}

// alterClientQuotas handles AlterClientQuotas (key 49, versions 0 and 1) by forwarding it to the
// controller.
func (c call) alterClientQuotas() {
	req := c.msg.(*kmsg.AlterClientQuotasRequest)
	c.forwardAs(acl.AlterConfigs, defaultTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrAlterClientQuotasResponse()
		for _, e := range req.Entries {
			fe := kmsg.NewAlterClientQuotasResponseEntry()
			fe.ErrorCode = code
			fe.ErrorMessage = why
			for _, part := range e.Entity {
				fe.Entity = append(fe.Entity,
					kmsg.AlterClientQuotasResponseEntryEntity{Type: part.Type, Name: part.Name})
			}
			r.Entries = append(r.Entries, fe)
		}
		return r
	})
}
