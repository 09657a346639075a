package capture

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// maxKnownBytes bounds the names of the known collections, because they are part of each offset.
const maxKnownBytes = 64 << 10

// knownCollections lists the collections whose topics may contain documents. The list is stored in the offset.
//
// Say shop.old is dropped while the connector is down, and the oplog, MongoDB's log of changes, discards the drop event
// before the connector returns. A new snapshot sees only the collections that exist, so the topic of shop.old would
// keep its documents for ever. noteMissedDrops finds such a collection by comparing this list with the server's.
//
// The zero value is an empty list.
type knownCollections struct {
	names map[reader.Namespace]bool
	bytes int // the total length of the names
	// partial is set if the list may be incomplete: names exceeded maxKnownBytes, or the offset has no list, as those
	// of Debezium.
	partial bool
	encoded string // the cached result of stored; empty after a change
}

// storedCollections is the member ottla_collections of an offset.
type storedCollections struct {
	Names   []string `json:"names,omitempty"`
	Partial bool     `json:"partial,omitempty"`
}

// restore loads the list from an offset, without the collections that are no longer captured.
func (k *knownCollections) restore(text string, isCaptured func(reader.Namespace) bool) error {
	if text == "" {
		k.partial = true
		return nil
	}
	var stored storedCollections
	if err := json.Unmarshal([]byte(text), &stored); err != nil {
		return fmt.Errorf("invalid member ottla_collections of the offset: %w; remove it", err)
	}
	k.partial = stored.Partial
	for _, text := range stored.Names {
		if name := reader.ParseNamespace(text); isCaptured(name) {
			k.add(name)
		}
	}
	return nil
}

// complete adds all captured collections that exist, after which the list is complete unless they do not fit.
func (k *knownCollections) complete(existing []reader.Collection) {
	k.partial = false
	k.encoded = ""
	for _, c := range existing {
		k.add(c.Namespace)
	}
}

func (k *knownCollections) add(name reader.Namespace) {
	if k.names[name] {
		return
	}
	size := len(name.String())
	switch {
	case k.bytes+size <= maxKnownBytes:
		if k.names == nil {
			k.names = map[reader.Namespace]bool{}
		}
		k.names[name] = true
		k.bytes += size
		k.encoded = ""
	case !k.partial:
		k.partial = true
		k.encoded = ""
	}
}

func (k *knownCollections) remove(name reader.Namespace) {
	if k.names[name] {
		delete(k.names, name)
		k.bytes -= len(name.String())
		k.encoded = ""
	}
}

func (k *knownCollections) sorted() []reader.Namespace {
	byName := func(a, b reader.Namespace) int { return strings.Compare(a.String(), b.String()) }
	return slices.SortedFunc(maps.Keys(k.names), byName)
}

// stored returns the list in JSON. It is called for every record, so the result is cached.
func (k *knownCollections) stored() string {
	if k.encoded != "" {
		return k.encoded
	}
	stored := storedCollections{Partial: k.partial}
	for _, name := range k.sorted() {
		stored.Names = append(stored.Names, name.String())
	}
	text, _ := json.Marshal(stored) // strings always encode
	k.encoded = string(text)
	return k.encoded
}
