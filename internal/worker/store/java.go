package store

import (
	"encoding/json"
	"maps"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// A worker hands connectors with Java plugins to a Kafka Connect cluster, the Java cluster, and shows the connectors of
// both runtimes under one set of names. If that cluster were down and nothing recorded its connector "orders", a user
// could create a second "orders" in Ottla. This file defines the records of the config topic that prevent that, and
// that track a connector's move between the runtimes.

// JavaName records that a name belongs to a connector of the Java cluster. All workers then treat the name as taken and
// list the connector, even while that cluster is down. The record holds no secret.
type JavaName struct {
	Type string `json:"type"` // "source", "sink" or "unknown"
	// ReservedUntil is set while a request to create the connector may still take effect. Until then,
	// in milliseconds since the epoch, the record stays even if the Java cluster lacks the connector.
	ReservedUntil int64 `json:"reserved_until,omitempty"`
	Move          Move  `json:"move,omitzero"`
}

// Moving reports whether a move between the runtimes has started and not ended.
func (n JavaName) Moving() bool { return n.Move.To != "" }

// Move is the progress of a connector's move between the runtimes.
type Move struct {
	To    string `json:"to"`    // the destination runtime
	State string `json:"state"` // the target state from before the move
	// NewConfig means that the request has given the destination another config. The config itself is not stored here,
	// because it may hold secrets.
	NewConfig bool `json:"new_config,omitempty"`
	// Committed means that the destination has the config and the offsets, and is now their owner.
	Committed bool  `json:"committed,omitempty"`
	Lease     Lease `json:"lease,omitzero"`
}

// Lease identifies the request that is working on a move.
type Lease struct {
	Member string `json:"member"` // the member ID of its worker
	Until  int64  `json:"until"`  // in milliseconds since the epoch
}

// applyJava runs with c.mu held.
func (c *Configs) applyJava(name string, r *kgo.Record) {
	var value JavaName
	switch {
	case r.Value == nil:
		delete(c.java, name)
	case json.Unmarshal(r.Value, &value) != nil:
		c.logger.Warn("skipping a malformed record in the config topic", "key", string(r.Key), "offset", r.Offset)
	default:
		c.java[name] = value
	}
}

// JavaName returns the record of a connector of the Java cluster.
func (c *Configs) JavaName(name string) (JavaName, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, ok := c.java[name]
	return found, ok
}

// JavaNames returns the records of all connectors of the Java cluster.
func (c *Configs) JavaNames() map[string]JavaName {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.java)
}

// PutJavaName records a connector of the Java cluster.
func (b *Batch) PutJavaName(name string, value JavaName) { b.add(connecttopic.KeyJava+name, value) }

// DeleteJavaName removes the record of a connector of the Java cluster, which frees its name.
func (b *Batch) DeleteJavaName(name string) { b.add(connecttopic.KeyJava+name, nil) }
