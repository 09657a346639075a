package store

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// Unit is the unit of work that the group assigns to a worker: a task, or the connector itself, whose job is to divide
// the work into tasks.
type Unit struct {
	Connector string
	Task      int // NoTask for the connector
}

// NoTask is the task number of the unit that is the connector itself.
const NoTask = -1

// IsTask reports whether the unit is a task and not the connector itself.
func (u Unit) IsTask() bool { return u.Task >= 0 }

// String returns "connector-NAME" or "task-NAME-I".
func (u Unit) String() string {
	if u.Task < 0 {
		return connecttopic.KeyConnector + u.Connector
	}
	return connecttopic.TaskKey(connecttopic.KeyTask, u.Connector, u.Task)
}

// MarshalText implements encoding.TextMarshaler.
func (u Unit) MarshalText() ([]byte, error) { return []byte(u.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (u *Unit) UnmarshalText(text []byte) error {
	switch kind, name, task := connecttopic.ParseConfigKey(string(text)); kind {
	case connecttopic.KeyConnector:
		*u = Unit{name, NoTask}
	case connecttopic.KeyTask:
		*u = Unit{name, task}
	default:
		return fmt.Errorf("%q is neither a connector nor a task", text)
	}
	return nil
}

// The states of a unit, besides Paused and Stopped.
const (
	Unassigned = connecttopic.Unassigned
	Running    = connecttopic.Running
	Failed     = connecttopic.Failed
	Restarting = connecttopic.Restarting
)

type (
	// State is the status of a connector or task.
	State = connectstatus.State
	// Details is what Ottla reports in addition to Kafka Connect's status.
	Details = connectstatus.Details
)

// Status is a value in the status topic.
type Status struct {
	State
	Generation int32 `json:"generation"`

	// Revision is how far the unit's worker had read the config topic when it last found the unit up to date. With it,
	// a reader can tell that a RUNNING status is from before a config change. It is 0 in a record of a Java worker.
	Revision int64 `json:"ottla_revision,omitempty"`
}

// Statuses reads and writes the status topic. Each worker publishes the state of its own connectors and tasks there, so
// that any worker can respond to a status request for all of them. The topic also has other kinds of records, which the
// prefixes of their keys tell apart.
type Statuses struct {
	log
	units  map[Unit]Status
	topics map[string]map[string]bool // the topics that each connector has used (KIP-558)
	java   map[string]JavaStatus

	verifications map[string]Verifications // by connector
	witnesses     map[string][]byte        // by record key; see witness.go
}

func newStatuses() *Statuses {
	return &Statuses{
		units:         map[Unit]Status{},
		topics:        map[string]map[string]bool{},
		java:          map[string]JavaStatus{},
		verifications: map[string]Verifications{},
		witnesses:     map[string][]byte{},
	}
}

// OpenStatuses reads the status topic.
func OpenStatuses(ctx context.Context, opts []kgo.Opt, t Topic) (*Statuses, error) {
	s := newStatuses()
	if err := s.open(ctx, opts, t.spec(), s.apply); err != nil {
		return nil, err
	}
	if err := s.Sync(ctx); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// apply runs with s.mu held. It skips records that it does not understand.
func (s *Statuses) apply(r *kgo.Record) {
	if name, ok := strings.CutPrefix(string(r.Key), connecttopic.KeyJavaStatus); ok {
		s.applyJava(name, r)
		return
	}
	if strings.HasPrefix(string(r.Key), connecttopic.KeyWitness) {
		s.witnesses[string(r.Key)] = slices.Clone(r.Value)
		if r.Value == nil {
			delete(s.witnesses, string(r.Key))
		}
		return
	}
	if s.applyVerify(r) {
		return
	}
	if name, topic, ok := connecttopic.ParseTopicStatusKey(string(r.Key)); ok {
		if s.topics[name] == nil {
			s.topics[name] = map[string]bool{}
		}
		s.topics[name][topic] = true
		if r.Value == nil {
			delete(s.topics[name], topic)
		}
		return
	}

	// Any other key should name a unit, as in status-task-orders-0.
	key := strings.TrimPrefix(string(r.Key), connecttopic.KeyStatus)
	var unit Unit
	var status Status
	switch {
	case unit.UnmarshalText([]byte(key)) != nil:
	case r.Value == nil:
		delete(s.units, unit)
	case json.Unmarshal(r.Value, &status) == nil:
		s.units[unit] = status
	}
}

// All returns the status of every unit.
func (s *Statuses) All() map[Unit]Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.units)
}

// Get returns the status of a unit, or the zero value.
func (s *Statuses) Get(u Unit) Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.units[u]
}

// Put stores statuses. A nil status deletes the unit's record.
func (s *Statuses) Put(ctx context.Context, statuses map[Unit]*Status) error {
	var batch Batch
	for unit, status := range statuses {
		if status == nil {
			batch.add(connecttopic.KeyStatus+unit.String(), nil)
		} else {
			batch.add(connecttopic.KeyStatus+unit.String(), status)
		}
	}
	return s.write(ctx, batch.records...)
}

// Topics returns the topics that a connector has used.
func (s *Statuses) Topics(connector string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The result is never nil, because clients expect [] in JSON and not null.
	return append([]string{}, slices.Sorted(maps.Keys(s.topics[connector]))...)
}

// Track records that a task uses a topic, unless that is known.
func (s *Statuses) Track(ctx context.Context, u Unit, topic string) error {
	s.mu.Lock()
	known := s.topics[u.Connector][topic]
	s.mu.Unlock()
	if known {
		return nil
	}
	var batch Batch
	batch.add(connecttopic.TopicStatusKey(u.Connector, topic), map[string]any{"topic": map[string]any{
		"name": topic, "connector": u.Connector, "task": u.Task, "discoverTimestamp": time.Now().UnixMilli(),
	}})
	return s.write(ctx, batch.records...)
}

// ResetTopics forgets the topics that a connector has used.
func (s *Statuses) ResetTopics(ctx context.Context, connector string) error {
	// Each topic needs its own tombstone, so first read the records that other workers have written.
	if err := s.Sync(ctx); err != nil {
		return err
	}
	var batch Batch
	for _, topic := range s.Topics(connector) {
		batch.add(connecttopic.TopicStatusKey(connector, topic), nil)
	}
	return s.write(ctx, batch.records...)
}
