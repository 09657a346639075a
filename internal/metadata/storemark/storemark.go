// Package storemark identifies a cluster's object store. It is pure.
//
// If the file system of a file:// store is not mounted, its mount point looks like an empty store. So does the
// directory of a broker that does not share the others' file system. To tell these from the real store, one broker
// writes an object with a random name, the marker, and the controller records that name in the metadata. Package tier
// uses only a store that has the marker.
//
// The record is a config of a topic whose name is invalid (docs/formats/tier.md). Apache Kafka replays and snapshots
// such records, and otherwise ignores them. No client can alter them, and a restore drops them.
package storemark

import (
	"encoding/json"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

const markKey = "ottla.store"

// Mark is what the metadata knows of the store. It is the zero value in a cluster that has never had a store.
type Mark struct {
	// ID names the marker. It is empty until a broker has written one.
	ID string `json:"id,omitempty"`
	// Place is the result of PlaceOf for the store in which the marker was last found, or "" if that is unknown.
	Place string `json:"place,omitempty"`
	// Inherited means that the cluster had a store before its upgrade, and that the store has no marker yet.
	Inherited bool `json:"inherited,omitempty"`
}

// Change replaces a Mark. It has no effect unless From is still current, so that of two brokers that each write a
// marker into their own directory, only one succeeds.
type Change struct {
	From Mark `json:"from"`
	To   Mark `json:"to"`
}

// PlaceOf returns a text that changes when a cluster is pointed at another store.
func PlaceOf(store config.Store) string { return strings.TrimSpace(store.URL + " " + store.Endpoint) }

// Of returns the Mark in an image.
func Of(img *image.Image) (m Mark) {
	text := img.Config(image.PseudoTopic(pseudotopic.StoreMark))[markKey]
	_ = json.Unmarshal([]byte(text), &m) // a cluster without the record has the zero value
	return m
}

// Record returns the record that stores m.
func (m Mark) Record() record.Metadata {
	text, _ := json.Marshal(m) // strings cannot fail to encode
	return image.PseudoTopic(pseudotopic.StoreMark).Record(markKey, new(string(text)))
}
