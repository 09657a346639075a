// Package opentxn defines how a client asks DescribeProducers only for the producers that have an open transaction. A
// partition can have a million other producers, which a search for hanging transactions does not need.
package opentxn

const (
	// Tag is a tagged field of a DescribeProducers request. Apache Kafka skips it and returns all producers, so the
	// client must filter the response too.
	Tag = 10_190
	// Only is the value of Tag. Any other value is ignored, because another client might use the number for its own
	// purpose.
	Only = "open"
)
