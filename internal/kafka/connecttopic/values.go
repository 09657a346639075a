package connecttopic

import (
	"cmp"
	"encoding/json"
	"strings"
)

// The target states of a connector.
const (
	Started = "STARTED"
	Paused  = "PAUSED"
	Stopped = "STOPPED"
)

// The states of a connector or task in the status topic, besides Paused and Stopped.
const (
	Unassigned = "UNASSIGNED"
	Running    = "RUNNING"
	Failed     = "FAILED"
	Restarting = "RESTARTING"
)

// CutoverMark starts the metadata of the committed offsets of a sink whose cut-over has ended. The source's name follows.
const CutoverMark = "ottla-cutover1:"

// Config is the value of a record with KeyConnector or KeyTask.
type Config struct {
	Properties map[string]string `json:"properties"`
}

// ParseConfig returns the properties of a Config, or nil for a tombstone or any other value.
func ParseConfig(value []byte) map[string]string {
	var stored Config
	if json.Unmarshal(value, &stored) != nil {
		return nil
	}
	return stored.Properties
}

// Target is the value of a record with KeyTarget.
type Target struct {
	State   string `json:"state"`
	StateV2 string `json:"state.v2"`
}

// NewTarget returns the value that stores a target state.
func NewTarget(state string) Target {
	if state == Stopped { // workers before Kafka 3.5 read only State, and do not know STOPPED
		return Target{State: Paused, StateV2: state}
	}
	return Target{State: state, StateV2: state}
}

// Effective returns the target state. A connector without a stored state is started.
func (t Target) Effective() string { return cmp.Or(t.StateV2, t.State, Started) }

// ActiveWorker returns the ID of the worker that holds a task, given the value of the task's status. ok is false if
// the task has ended.
func ActiveWorker(status []byte) (id string, ok bool) {
	var stored struct {
		State  string `json:"state"`
		Worker string `json:"worker_id"`
	}
	if json.Unmarshal(status, &stored) != nil {
		return "", false
	}
	return stored.Worker, stored.State == Running || stored.State == Paused || stored.State == Restarting
}

// ClassName returns a connector's class without its Java package.
func ClassName(config map[string]string) string {
	class := strings.TrimSpace(config["connector.class"])
	return class[strings.LastIndexByte(class, '.')+1:]
}

// IsSink reports whether a valid config belongs to a sink, for a caller that does not have the connector's plugin.
//
// Every sink has topics or topics.regex. But so do some sources: MirrorMaker's connectors select the topics of the
// other cluster with topics. Only the name of the class tells them apart.
func IsSink(config map[string]string) bool {
	class := ClassName(config)
	hasTopics := strings.TrimSpace(config["topics"]+config["topics.regex"]) != ""
	namedAsSource := strings.Contains(class, "Source") || strings.HasPrefix(class, "Mirror")
	return hasTopics && (!namedAsSource || strings.Contains(class, "Sink"))
}
