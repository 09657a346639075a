package image

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// A FeatureRange is the range of levels that a node supports for one feature.
type FeatureRange struct {
	Name     string
	Min, Max int16
}

// FeatureRanges are the features that a node has registered. Ottla's own features are never finalized. A node registers
// them so that others can tell it from a node of Apache Kafka, which may share the cluster during a migration.
type FeatureRanges []FeatureRange

// Has reports whether the node has registered any of the named features.
func (r FeatureRanges) Has(names ...string) bool {
	return slices.ContainsFunc(r, func(f FeatureRange) bool { return slices.Contains(names, f.Name) })
}

// BrokerHas reports whether a broker is registered with a feature.
func (i *Image) BrokerHas(id model.NodeID, name string) bool {
	b, ok := i.Broker(id)
	return ok && b.Features.Has(name)
}

// BrokersWithout returns the registered brokers that have none of the named features. A fenced broker counts, because
// it can return.
func (i *Image) BrokersWithout(names ...string) (ids []model.NodeID) {
	for b := range i.Brokers() {
		if !b.Features.Has(names...) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// UnfencedBrokersWithout is BrokersWithout for a decision that concerns only the brokers that serve now.
func (i *Image) UnfencedBrokersWithout(name string) []model.NodeID {
	return slices.DeleteFunc(i.BrokersWithout(name), func(id model.NodeID) bool {
		b, _ := i.Broker(id)
		return b.Fenced
	})
}
