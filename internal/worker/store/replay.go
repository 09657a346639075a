package store

import (
	"encoding/json"
	"log/slog"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
)

// keySessionKey is the key with which Kafka Connect's workers sign their requests. Ottla's never write it.
const keySessionKey = "session-key"

// Replay holds what the records of a config topic and a status topic amount to. It is for an observer that fetches
// them itself, and neither creates nor writes a topic. It is not safe for concurrent use.
type Replay struct {
	configs  Configs
	statuses Statuses
	byJava   bool
}

// NewReplay returns the state of empty topics.
func NewReplay() *Replay {
	return &Replay{
		configs: Configs{
			logger:     slog.New(slog.DiscardHandler), // the workers log malformed records
			connectors: map[string]Connector{},
			java:       map[string]JavaName{},
		},
		statuses: Statuses{units: map[Unit]Status{}, topics: map[string]map[string]bool{}},
	}
}

// IsConfigKey reports whether a record with this key belongs into a config topic.
func IsConfigKey(key []byte) bool {
	if statetopic.IsMark(&kgo.Record{Key: key}) { // the first record of a topic that was lost
		return true
	}
	kind, _, _ := parseConfigKey(string(key))
	return kind != "" || string(key) == keySessionKey || strings.HasPrefix(string(key), keyJava)
}

// ApplyConfig applies the next record of the config topic.
func (p *Replay) ApplyConfig(r *kgo.Record) {
	p.configs.apply(r)

	var task configValue
	switch kind, _, _ := parseConfigKey(string(r.Key)); {
	case string(r.Key) == keySessionKey:
		p.byJava = true
	case kind == keyTask && json.Unmarshal(r.Value, &task) == nil:
		p.byJava = task.Properties["task.class"] != ""
	}
}

// ApplyStatus applies the next record of the status topic.
func (p *Replay) ApplyStatus(r *kgo.Record) { p.statuses.apply(r) }

// Connectors returns the connectors in the order of their names.
func (p *Replay) Connectors() []Connector {
	all, _ := p.configs.All()
	return all
}

// Status returns the status of a unit, or the zero value.
func (p *Replay) Status(u Unit) Status { return p.statuses.Get(u) }

// SetUsedByJava records whose workers were seen to use the topic. A later record that shows its writer overrules it.
func (p *Replay) SetUsedByJava(byJava bool) { p.byJava = byJava }

// LastUsedByJava reports whether the last sign of the topic's workers is from those of Kafka Connect.
func (p *Replay) LastUsedByJava() bool { return p.byJava }
