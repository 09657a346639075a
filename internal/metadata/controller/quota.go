package controller

import (
	"cmp"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/quota"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/ptr"
)

// This file has two jobs. alterQuotas validates client quotas and stores them in the metadata, from where the brokers
// enforce most of them. The exception is controller_mutation_rate, which the controller enforces itself with the type
// mutations. It keeps a client that creates or deletes thousands of partitions from monopolizing the controller.

// quotaKeys lists the client quota keys. ip is set if a key applies to IP addresses instead of users and clients. whole
// is set if its value must be an integer.
var quotaKeys = map[string]struct{ ip, whole bool }{
	"producer_byte_rate":       {whole: true},
	"consumer_byte_rate":       {whole: true},
	"request_percentage":       {},
	"controller_mutation_rate": {},
	"connection_creation_rate": {ip: true, whole: true},
}

// alterQuotas handles AlterClientQuotas v0-1. Each entry succeeds or fails individually.
func (c *Controller) alterQuotas(env Env, req *kmsg.AlterClientQuotasRequest) Result {
	resp := kmsg.NewPtrAlterClientQuotasResponse()
	have := map[string]float64{}
	for q := range env.Image.Quotas() {
		have[quotaName(q.Entity)+q.Key] = q.Value
	}
	var recs []record.Metadata
	seen := map[string]bool{}
	for _, entry := range req.Entries {
		re := kmsg.NewAlterClientQuotasResponseEntry()
		var entity []record.EntityData
		for _, part := range entry.Entity {
			re.Entity = append(re.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: part.Type, Name: part.Name})
			entity = append(entity, record.EntityData{EntityType: part.Type, EntityName: part.Name})
		}
		// (user, client-id) and (client-id, user) are the same entity.
		slices.SortStableFunc(entity, func(a, b record.EntityData) int {
			return cmp.Compare(a.EntityType, b.EntityType)
		})
		name := quotaName(entity)
		add, e := quotaRecords(entity, entry.Ops, have, name)
		if e == nil && seen[name] {
			e = reject(kerr.InvalidRequest, "Entity %s appears more than once in the request.", name)
		}
		seen[name] = true
		if e != nil {
			re.ErrorCode = e.code
			re.ErrorMessage = text(e.text)
		} else {
			recs = append(recs, add...)
		}
		resp.Entries = append(resp.Entries, re)
	}
	if req.ValidateOnly {
		recs = nil
	}
	return Result{Records: recs, Response: resp}
}

// quotaName returns a string that uniquely identifies an entity. The parts must be sorted.
func quotaName(entity []record.EntityData) string {
	var b strings.Builder
	for _, p := range entity {
		b.WriteString(p.EntityType)
		if p.EntityName == nil {
			b.WriteString(" default\n")
		} else {
			b.WriteString("=" + *p.EntityName + "\n")
		}
	}
	return b.String()
}

// quotaRecords validates the operations on one entity, and returns a record for each quota that changes. name is the
// entity's quotaName, and have holds the current values by that name and the key.
func quotaRecords(
	entity []record.EntityData, ops []kmsg.AlterClientQuotasRequestEntryOp, have map[string]float64, name string,
) ([]record.Metadata, *apiError) {
	ip, e := checkEntity(entity)
	if e != nil {
		return nil, e
	}
	var recs []record.Metadata
	keys := map[string]bool{}
	for _, op := range ops {
		k, ok := quotaKeys[op.Key]
		switch {
		case op.Remove: // any key may be removed, even an unknown one
		case !ok || k.ip != ip:
			return nil, reject(kerr.InvalidRequest, "Invalid configuration key %s", op.Key)
		case math.IsNaN(op.Value) || math.IsInf(op.Value, 0) || op.Value <= 0:
			return nil, reject(kerr.InvalidRequest, "Quota %s must be greater than 0", op.Key)
		case k.whole && op.Value != math.Trunc(op.Value):
			return nil, reject(kerr.InvalidRequest, "%s cannot be a fractional value.", op.Key)
		case k.whole && op.Value >= 1<<63:
			return nil, reject(kerr.InvalidRequest, "Proposed value for %s is too large for a LONG.", op.Key)
		}
		if keys[op.Key] {
			return nil, reject(kerr.InvalidRequest, "Configuration key %s appears more than once.", op.Key)
		}
		keys[op.Key] = true
		old, had := have[name+op.Key]
		if op.Remove && !had || !op.Remove && had && old == op.Value {
			continue
		}
		r := record.NewClientQuotaRecord()
		r.Entity = slices.Clone(entity)
		r.Key = op.Key
		r.Remove = op.Remove
		if !op.Remove {
			r.Value = op.Value
		}
		recs = append(recs, r)
	}
	return recs, nil
}

// checkEntity validates a quota entity, which must be a user, a client-id, both, or an ip alone. It
// reports whether the entity is an ip.
func checkEntity(entity []record.EntityData) (ip bool, e *apiError) {
	if len(entity) == 0 {
		return false, reject(kerr.InvalidRequest, "Invalid empty client quota entity")
	}
	for i, p := range entity {
		switch {
		case p.EntityType != "user" && p.EntityType != "client-id" && p.EntityType != "ip":
			return false, reject(kerr.InvalidRequest, "Unhandled client quota entity type: %s", p.EntityType)
		case p.EntityName != nil && *p.EntityName == "":
			return false, reject(kerr.InvalidRequest, "Empty %s not supported", p.EntityType)
		case i > 0 && entity[i-1].EntityType == p.EntityType:
			return false, reject(kerr.InvalidRequest, "Invalid client quota entity, contains duplicate entity type %s",
				p.EntityType)
		case p.EntityType == "ip" && p.EntityName != nil && !isAddress(*p.EntityName):
			return false, reject(kerr.InvalidRequest,
				"%s is not an IP address; host names are not accepted because their addresses can change",
				*p.EntityName)
		}
		ip = ip || p.EntityType == "ip"
	}
	if ip && len(entity) > 1 {
		return false, reject(kerr.InvalidRequest,
			"Invalid quota entity combination, IP entity should not be combined with User or ClientId")
	}
	return ip, nil
}

// isAddress reports whether name is valid for an ip quota: an IP address or localhost.
func isAddress(name string) bool {
	_, err := netip.ParseAddr(name)
	return err == nil || name == "localhost"
}

// mutations enforces the controller mutation quotas (KIP-599). It is soft state: a new active
// controller starts with no recorded usage.
type mutations struct {
	meters *quota.Meters
	img    *image.Image // the image whose quotas the meters use
}

func newMutations(cfg quota.Config) mutations {
	return mutations{meters: quota.NewMeters(cfg), img: image.Empty()}
}

// requestQuota charges one request's mutations to the client's quota. In strict mode, mutations
// over the quota are rejected. Otherwise they succeed and the client is throttled afterwards.
type requestQuota struct {
	*quota.Meters
	user, client string
	strict       bool
	now          time.Time
	wait         time.Duration // the throttle time for the response
}

// forRequest returns the requestQuota of a requester. strict is true if the request's version
// supports THROTTLING_QUOTA_EXCEEDED.
func (m *mutations) forRequest(env Env, requester Requester, strict bool) requestQuota {
	// Rebuild the limits only if a quota has changed since the last request.
	if !env.Image.SameQuotas(m.img) {
		m.meters.Set(quota.NewLimits(env.Image.Quotas()))
	}
	m.img = env.Image
	p := requestQuota{Meters: m.meters, user: requester.Principal.Name, strict: strict, now: env.Now}
	p.client = ptr.Deref(requester.ClientID)
	return p
}

// charge records a mutation of the given number of partitions. A node's own requests are exempt.
func (p *requestQuota) charge(partitions int) *apiError {
	if p.user == "" {
		return nil
	}
	wait, ok := p.Admit(p.user, p.client, partitions, p.strict, p.now)
	p.wait = max(p.wait, wait)
	if !ok {
		return reject(kerr.ThrottlingQuotaExceeded, "The throttling quota has been exceeded.")
	}
	return nil
}

func (p *requestQuota) millis() int32 { return int32(p.wait.Milliseconds()) }
