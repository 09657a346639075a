package quota

import (
	"iter"
	"net/netip"

	"ottla.dev/ottla/internal/kafka/record"
)

// Limits is an immutable snapshot of a cluster's quotas.
type Limits struct {
	kinds [kinds]table
	ips   map[netip.Addr]float64
	// anyIP is the default limit for addresses without their own; 0 means none.
	anyIP float64
}

// table holds the limits of one Kind.
type table struct {
	// levels has one bit set for each level that has a limit.
	levels uint8
	limits map[entity]float64
}

// entity identifies the user and client ID that a limit is set for or that usage is measured for.
// An empty name in a limit means the default entity; configured names are never empty.
type entity struct {
	level        uint8
	user, client string
}

// The levels at which limits can be set, in order of precedence. In the comments, "user" and
// "client" are specific names and * is the default entity of that type.
const (
	userClient    uint8 = iota // user, client
	userAnyClient              // user, *
	userOnly                   // user
	anyUserClient              // *, client
	anyUserAnyClient
	anyUser    // *
	clientOnly // client
	anyClient  // *
	levels
)

// NewLimits builds Limits from an image's quota records. It ignores unknown keys and entity types,
// so a quota from a later release is not enforced.
func NewLimits(quotas iter.Seq[*record.ClientQuotaRecord]) *Limits {
	l := &Limits{ips: map[netip.Addr]float64{}}
	for q := range quotas {
		l.add(q)
	}
	return l
}

func (l *Limits) add(q *record.ClientQuotaRecord) {
	k := kindOf(q.Key)
	if k == kinds || !(q.Value > 0) {
		return
	}
	if k == Connect {
		l.addIP(q)
		return
	}
	e, ok := entityOf(q.Entity)
	if !ok {
		return
	}
	t := &l.kinds[k]
	if t.limits == nil {
		t.limits = map[entity]float64{}
	}
	t.levels |= 1 << e.level
	t.limits[e] = q.Value
}

func kindOf(key string) Kind {
	for k, name := range keys {
		if name == key {
			return Kind(k)
		}
	}
	return kinds
}

// addIP adds the limit for one address, or the default limit for all addresses.
func (l *Limits) addIP(q *record.ClientQuotaRecord) {
	switch {
	case len(q.Entity) != 1 || q.Entity[0].EntityType != IP:
	case q.Entity[0].EntityName == nil:
		l.anyIP = q.Value
	case *q.Entity[0].EntityName == "localhost":
		l.ips[netip.AddrFrom4([4]byte{127, 0, 0, 1})] = q.Value
	default:
		if a, err := netip.ParseAddr(*q.Entity[0].EntityName); err == nil {
			l.ips[a.Unmap()] = q.Value
		}
	}
}

// entityOf converts a quota record's entity. ok is false for an unsupported combination of types.
func entityOf(parts []record.EntityData) (e entity, ok bool) {
	const (
		none  = 0
		named = 1
		any   = 2
	)
	var user, client int
	for _, p := range parts {
		name := ""
		how := any
		if p.EntityName != nil {
			name = *p.EntityName
			how = named
		}
		switch p.EntityType {
		case User:
			e.user = name
			user = how
		case Client:
			e.client = name
			client = how
		default:
			return e, false
		}
	}
	// The levels are indexed by user and then by client ID, each in the order: absent, named,
	// default.
	e.level = [3][3]uint8{
		none:  {levels, clientOnly, anyClient},
		named: {userOnly, userClient, userAnyClient},
		any:   {anyUser, anyUserClient, anyUserAnyClient},
	}[user][client]
	return e, e.level < levels
}

// Any reports whether any limit of kind k is set.
func (l *Limits) Any(k Kind) bool {
	if k == Connect {
		return len(l.ips) > 0 || l.anyIP > 0
	}
	return l.kinds[k].levels != 0
}

// find returns the limit that applies to a user and client ID, and the entity whose usage counts
// against it. ok is false if no limit applies.
func (l *Limits) find(k Kind, user, client string) (who entity, limit float64, ok bool) {
	t := &l.kinds[k]
	if t.levels == 0 {
		return entity{}, 0, false
	}
	for level := range levels {
		if t.levels&(1<<level) == 0 {
			continue
		}
		set, measured := at(level, user, client)
		if limit, ok := t.limits[set]; ok {
			return measured, limit, true
		}
	}
	return entity{}, 0, false
}

// at returns, for a user and client ID at one level, the entity whose limit applies and the entity
// whose usage is measured. Under a default limit, each name is measured separately. The measured
// entity always uses a named level, so replacing a default with a specific limit keeps the recorded
// usage.
func at(level uint8, user, client string) (set, measured entity) {
	set.level = level
	switch level {
	case userClient:
		set.user = user
		set.client = client
	case userAnyClient, userOnly:
		set.user = user
	case anyUserClient, clientOnly:
		set.client = client
	}
	switch level {
	case userOnly, anyUser:
		return set, entity{level: userOnly, user: user}
	case clientOnly, anyClient:
		return set, entity{level: clientOnly, client: client}
	}
	return set, entity{level: userClient, user: user, client: client}
}

// ip returns the limit for an address in string form.
func (l *Limits) ip(addr string) (limit float64, ok bool) {
	if len(l.ips) > 0 {
		if a, err := netip.ParseAddr(addr); err == nil {
			if limit, ok := l.ips[a.Unmap().WithZone("")]; ok {
				return limit, true
			}
		}
	}
	return l.anyIP, l.anyIP > 0
}
