// Package quota implements Kafka's client quotas (KIP-13, KIP-55, KIP-124, KIP-599, KIP-612). It is
// pure: it uses no clock, network or logging.
//
// Limits and measurements are separate. Limits is an immutable table of the configured quotas,
// rebuilt when the quotas in the metadata image change. Meters records the usage of each entity
// that has a limit, and keeps it across changes of the limits. A throttle time is computed in two
// steps:
//
//	(user, client ID) ──Limits──▶ the measured entity and its limit
//	                                  │
//	      amount, now ──Meters──▶ the entity's rate ──▶ throttle time
//
// The most specific limit determines the entity (Limits.find). A user limit is shared by all
// clients of that user. A limit for a user and client ID, or for the default client ID, applies to
// each client ID separately.
//
// # Throttling
//
// Requests are never rejected, except by Admit in strict mode. Usage is recorded, and the client is
// then throttled for as long as its rate would take to fall to the limit if it stayed idle. This
// package only computes that time; the caller enforces it.
//
// # Cost
//
// If no limit of a kind is set, a check is one atomic load. Otherwise it takes map lookups and a
// per-entity lock, and only the first check for an entity allocates. An entity whose windows have
// all expired can be discarded. Beyond maxLive entities, new ones share one meter per level, which
// is stricter than their own limit and so cannot be used to evade it.
//
// Concurrency: Limits is immutable, and all methods of Meters are safe for concurrent use. Windows,
// Rate and Bucket are not. The callers are api (bytes and request time), controller (partition
// mutations) and wire (connections).
package quota

// A Kind is the type of usage that a quota limits, such as produced bytes or request time.
type Kind uint8

// The kinds of quota, with the unit of their limits.
const (
	Produce  Kind = iota // bytes of Produce requests, per second
	Fetch                // bytes of Fetch responses, per second
	Request              // request processing time, in percent of one CPU
	Mutation             // partitions created and deleted, per second
	Connect              // new connections from one address, per second
	kinds    = iota
)

// String returns the kind's quota key in Kafka.
func (k Kind) String() string { return keys[k] }

var keys = [kinds]string{
	Produce:  "producer_byte_rate",
	Fetch:    "consumer_byte_rate",
	Request:  "request_percentage",
	Mutation: "controller_mutation_rate",
	Connect:  "connection_creation_rate",
}

// The entity types that quotas can be set for.
const (
	User   = "user"
	Client = "client-id"
	IP     = "ip"
)
