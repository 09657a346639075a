package api

import (
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// The defaults of the replication factors and of min.insync.replicas depend on the cluster, which package config does
// not know. This file puts the values that are in effect into the responses, because tools decide by them.

// WithTopicMinInsync corrects the entries of a topic whose default min.insync.replicas is minimum. Clients tell from the
// source that nobody has stated a value above 1.
func WithTopicMinInsync(
	entries []config.Entry, s *config.Config, img *image.Image, overrides map[string]string, minimum int,
) []config.Entry {
	at := indexOfEntry(entries, config.MinInsyncReplicas)
	if at < 0 || minimum == 1 || !defaults.MinInsyncApplies(img, overrides, s.StatesMinInsync()) {
		return entries
	}
	e := &entries[at]
	e.Source = config.SourceDefault
	e.Synonyms = []config.Synonym{{Name: e.Name, Source: config.SourceDefault}}
	showValue(e, minimum)
	return entries
}

// withReplicaDefaults corrects the entries of a broker or of the cluster to the values that a new topic gets.
func withReplicaDefaults(entries []config.Entry, s *config.Config, img *image.Image) []config.Entry {
	factor := controller.ElasticFactor(img)
	for _, key := range []config.IntKey{
		config.DefaultReplicationFactor, config.OffsetsTopicReplicationFactor,
		config.TransactionStateLogReplicationFactor, config.ShareCoordinatorStateTopicReplicationFactor,
	} {
		if at := indexOfEntry(entries, key); at >= 0 && entries[at].Source == config.SourceDefault {
			showValue(&entries[at], factor)
		}
	}
	at := indexOfEntry(entries, config.MinInsyncReplicas)
	if at >= 0 && defaults.MinInsyncApplies(img, nil, s.StatesMinInsync()) {
		showValue(&entries[at], defaults.MinInsync(factor, 0, 0))
	}
	return entries
}

func indexOfEntry(entries []config.Entry, key config.IntKey) int {
	return slices.IndexFunc(entries, func(e config.Entry) bool { return e.Name == string(key) })
}

// showValue replaces the value of an entry, and of the synonym that it comes from.
func showValue(e *config.Entry, value int) {
	e.Value = strconv.Itoa(value)
	e.Given = e.Value
	if len(e.Synonyms) > 0 {
		e.Synonyms[0].Value = e.Value
	}
}
