// Package opentxn defines how a client asks DescribeProducers only for the producers that have an open transaction. A
// partition can have a million other producers, which a search for hanging transactions does not need.
package opentxn

// Only is the value of ottlatag.OpenTransactions. Any other value is ignored, because another client might use the
// number for its own purpose.
const Only = "open"
