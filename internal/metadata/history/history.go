// Package history identifies a cluster's history: its life since it was formatted or restored. It is pure.
//
// Say a container's configuration fixes the cluster ID, and all nodes lose their disks. They form an empty cluster with
// the same ID, whose backups must not be taken for newer backups of the lost data. So the first controller of a cluster
// writes a random history ID into the metadata. A restore also writes a new ID, together with the history and the
// restore point that it started from. A cluster may have no such record, as when Apache Kafka has formed it, and then
// its history ID is its cluster ID.
//
// The record is a config of a topic whose name is invalid (docs/formats/backup.md). Apache Kafka replays and snapshots
// such records, and otherwise ignores them. No client can alter them.
package history

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

const (
	historyKey   = "ottla.history"
	rehearsalKey = "ottla.rehearsal"
)

// ID identifies a history. It has the form of a cluster ID.
type ID string

// History describes how a cluster came to be. It never changes.
type History struct {
	ID      ID        `json:"id"`
	Created time.Time `json:"created,omitzero"`
	// Parent and Branch are the history and the restore point from which the cluster was restored, if it was.
	Parent ID     `json:"parent,omitempty"`
	Branch string `json:"branch,omitempty"`
}

// New returns the history of a new cluster. Its ID is derived from the time and the first controller's incarnation ID,
// which is random.
func New(incarnation model.UUID, now time.Time) History {
	seed := sha256.Sum256(fmt.Appendf(nil, "%s/%d", incarnation, now.UnixNano()))
	id := model.RandomUUID(rand.NewChaCha8(seed).Uint64)
	return History{ID: ID(id.String()), Created: now.UTC().Truncate(time.Millisecond)}
}

// Unrecorded returns the history of a cluster whose metadata names none.
func Unrecorded(cluster model.ClusterID) History { return History{ID: ID(cluster)} }

// Of returns the history that an image records, or else the history that is derived from the cluster ID.
func Of(img *image.Image, cluster model.ClusterID) History {
	var h History
	if json.Unmarshal([]byte(value(img, historyKey)), &h) != nil {
		return Unrecorded(cluster)
	}
	return h
}

// IsRecorded reports whether an image records a history, which it does not if Apache Kafka has formed the cluster.
func IsRecorded(img *image.Image) bool { return value(img, historyKey) != "" }

// StartedEmpty reports whether the history is known to begin with empty disks.
func (h History) StartedEmpty() bool { return !h.Created.IsZero() && h.Parent == "" }

// Record returns the record that gives a new cluster the history.
func (h History) Record() record.Metadata {
	text, _ := json.Marshal(h) // strings and a current time cannot fail to encode
	return configRecord(historyKey, new(string(text)))
}

// IsRehearsal reports whether the cluster was restored only as a test. The original may still be running, so a
// rehearsal must not write to other systems.
func IsRehearsal(img *image.Image) bool { return value(img, rehearsalKey) != "" }

// StartRehearsal returns the record that makes a cluster a rehearsal.
func StartRehearsal() record.Metadata { return configRecord(rehearsalKey, new("true")) }

// EndRehearsal returns the record that makes a rehearsal an ordinary cluster.
func EndRehearsal() record.Metadata { return configRecord(rehearsalKey, nil) }

func value(img *image.Image, key string) string {
	return img.Config(image.PseudoTopic(pseudotopic.History))[key]
}

func configRecord(key string, value *string) record.Metadata {
	return image.PseudoTopic(pseudotopic.History).Record(key, value)
}
