// Package defaults tells whether a cluster has adopted the defaults of release 1.2. It is pure.
//
// Some of these defaults work only if every node obeys them. During a rolling upgrade, for example, a topic must not be
// secret on one broker and readable on the next. Others would stop or delete something that was set up under the
// earlier default. So the active controller adopts them all in one step, once every node supports them. The same step
// stores the earlier values that must stay, as ordinary configs and ACLs. A new cluster adopts them when it forms.
//
// The record is a config of a topic whose name is invalid (docs/formats/ottla.md). Apache Kafka replays and snapshots
// such records, and otherwise ignores them. No client can alter them.
//
// To run the main tests of this package:
//
//	go test ./internal/metadata/controller
package defaults

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// Feature is registered by the brokers and controllers that obey the defaults. It is never finalized, because a
// controller would then reject the brokers of Apache Kafka.
const Feature = "ottla.safe.defaults"

const (
	releaseKey = "ottla.defaults"
	release    = "1.2"
)

// Adopted reports whether the cluster has adopted the defaults. Once true, it stays true.
func Adopted(img *image.Image) bool {
	return img.Config(image.PseudoTopic(pseudotopic.Defaults))[releaseKey] != ""
}

// Record returns the record with which a cluster adopts the defaults.
func Record() record.Metadata {
	return image.PseudoTopic(pseudotopic.Defaults).Record(releaseKey, new(release))
}

// Lacking returns the sorted IDs of the registered brokers and of the voters that run Apache Kafka. A fenced broker
// counts, because it can return. A controller that is not among the voters does not: its registration outlives its
// removal from the quorum.
func Lacking(img *image.Image, voters []model.NodeID) []model.NodeID {
	ids := img.BrokersWithout(Feature)
	for _, id := range voters {
		if c, ok := img.Controller(id); ok && !c.Features.Has(Feature) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
