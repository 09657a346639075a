// Package connecttopic defines the keys and values of the three topics in which Connect workers keep their state: the
// config topic, the status topic and the offsets topic. It is pure.
//
// The worker writes these topics. Backups, restores, standbys and mirroring read them too, also in the core build, which
// has no worker, and also if Kafka Connect's workers have written them.
package connecttopic

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// The prefixes of the keys in the config topic, which are also the kinds of its records. They are followed by a
// connector's name, by NAME-I for a task, or by a logger's name.
const (
	KeyConnector   = "connector-"
	KeyTarget      = "target-state-"
	KeyTask        = "task-"
	KeyCommit      = "commit-"
	KeyFencing     = "tasks-fencing-"
	KeyRestart     = "restart-connector-"
	KeyTaskRestart = "restart-task-"
	KeyLogger      = "logger-cluster-"
	KeyRequests    = "ottla-requests-" // the requests that wait for a connector's task
	KeyJava        = "java-connector-" // a connector that Ottla's workers have passed to a Java cluster
)

// The keys of the config topic that have no name after them.
const (
	// KeySession has the secret with which Kafka Connect's workers sign their requests. They replace a missing secret,
	// and Ottla's workers never write one.
	KeySession = "session-key"
	// KeyTakeover records that Ottla's workers have replaced Kafka Connect's.
	KeyTakeover = "ottla-takeover"
)

// The prefixes of the keys in the status topic.
const (
	KeyStatus          = "status-" // starts all of them
	KeyConnectorStatus = KeyStatus + KeyConnector
	KeyTaskStatus      = KeyStatus + KeyTask
	KeyJavaStatus      = KeyStatus + KeyJava
	KeyTopicStatus     = KeyStatus + "topic-"   // see TopicStatusKey
	KeyWitness         = KeyStatus + "witness-" // how far another topic of the workers has reached
)

// The prefixes of the keys in the status topic that describe the verifications of a connector. Each key has one writer
// at a time, so that progress cannot overwrite a request to cancel.
const (
	KeyVerify       = KeyStatus + "verify-" // starts the other three
	KeyVerifyRun    = KeyVerify + "run-"
	KeyVerifyResult = KeyVerify + "result-"
	KeyVerifyCancel = KeyVerify + "cancel-"
)

// VerifyKeys returns the prefixes that a connector's name follows in the keys about its verifications.
func VerifyKeys() []string { return []string{KeyVerifyRun, KeyVerifyResult, KeyVerifyCancel} }

// ownerSeparator follows the topic in a key with KeyTopicStatus. No topic has a colon in its name.
const ownerSeparator = ":" + KeyConnector

// ParseConfigKey splits a key of the config topic that concerns a connector, a task or a logger. The kind is one of the
// prefixes, or "" for any other key.
func ParseConfigKey(key string) (kind, name string, task int) {
	for _, kind := range []string{
		KeyConnector, KeyTarget, KeyCommit, KeyFencing, KeyRestart, KeyLogger, KeyRequests, KeyJava,
	} {
		if name, ok := strings.CutPrefix(key, kind); ok {
			return kind, name, 0
		}
	}
	for _, kind := range []string{KeyTask, KeyTaskRestart} {
		if name, task, ok := ParseTaskKey(kind, key); ok {
			return kind, name, task
		}
	}
	return "", "", 0
}

// IsConfigKey reports whether workers write a key to their config topic.
func IsConfigKey(key string) bool {
	kind, _, _ := ParseConfigKey(key)
	return kind != "" || key == KeySession || key == KeyTakeover
}

// TaskKey returns the key of a task's record. The kind is KeyTask, KeyTaskRestart or KeyTaskStatus.
func TaskKey(kind, connector string, task int) string {
	return fmt.Sprintf("%s%s-%d", kind, connector, task)
}

// ParseTaskKey is the inverse of TaskKey. It splits at the last hyphen, because a connector's name may contain others.
func ParseTaskKey(kind, key string) (connector string, task int, ok bool) {
	rest, hasKind := strings.CutPrefix(key, kind)
	hyphen := strings.LastIndexByte(rest, '-')
	if !hasKind || hyphen < 0 {
		return "", 0, false
	}
	task, err := strconv.Atoi(rest[hyphen+1:])
	return rest[:hyphen], task, err == nil
}

// TopicStatusKey returns the key of the status topic which records that a connector has used a topic.
func TopicStatusKey(connector, topic string) string {
	return KeyTopicStatus + topic + ownerSeparator + connector
}

// ParseTopicStatusKey is the inverse of TopicStatusKey.
func ParseTopicStatusKey(key string) (connector, topic string, ok bool) {
	rest, hasKind := strings.CutPrefix(key, KeyTopicStatus)
	topic, connector, hasOwner := strings.Cut(rest, ownerSeparator)
	return connector, topic, hasKind && hasOwner
}

// ParseOffsetKey splits a key of the offsets topic, which is ["CONNECTOR", PARTITION].
func ParseOffsetKey(key []byte) (connector string, partition json.RawMessage, ok bool) {
	var parts []json.RawMessage
	if json.Unmarshal(key, &parts) != nil || len(parts) != 2 || json.Unmarshal(parts[0], &connector) != nil {
		return "", nil, false
	}
	return connector, parts[1], parts[0][0] == '"' // null also decodes as a string
}
