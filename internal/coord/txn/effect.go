package txn

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// The transaction coordinator is a state machine without I/O, so it can neither write a marker nor get a producer ID
// from the controller. This file defines the messages with which it has the broker do that. An effect is work that the
// broker starts once the state machine's records are committed.
//
// The messages are never sent over the network. They implement the request and response interfaces only so that a
// coord.Shard, which runs the state machine of one partition, accepts them.

// Markers is an effect that asks the broker to write the markers of a prepared transaction and then
// send MarkersWritten to the same Shard. Loaded emits it again for every transaction that is
// prepared but not complete, so the marker writer may receive it more than once.
//
// With transaction.version 0 and 1 consecutive transactions have the same producer epoch, so a
// marker that is written after its transaction completed would end the next one. Two rules prevent
// that. A state machine emits the effect once per transaction, and completes it only on the report
// for its own effect. The marker writer ignores effects from older generations than it has seen.
type Markers struct {
	Generation      uint64 // Config.Generation of the state machine that emitted it
	TransactionalID string
	Producer        model.Producer // producer ID and epoch to write in the markers
	Commit          bool
	Version         int16 // transaction.version of the transaction: 0, 1 or 2
	Started         int64 // start of the transaction in Unix milliseconds

	// Partitions lists the transaction's partitions, sorted. It is never empty.
	Partitions []model.TopicPartition
}

// MarkersWritten reports that some partitions of a transaction have their marker or have been
// deleted. Once all are reported, the state machine writes the transaction's Complete record. A
// report about any other transaction than the current one is ignored. The response is an empty
// WriteTxnMarkersResponse.
type MarkersWritten struct {
	kmsg.Request // always nil; embedded only to satisfy the interface, because this type is never encoded

	TransactionalID string
	Generation      uint64         // copied from the Markers effect
	Producer        model.Producer // copied from the Markers effect
	Partitions      []model.TopicPartition
}

// Init is an InitProducerId request for a transactional ID. Fresh is an unused producer ID, or -1.
// The response is an InitProducerIDResponse or NeedProducerID.
type Init struct {
	*kmsg.InitProducerIDRequest

	Fresh int64
}

// End is an EndTxn request. Fresh is an unused producer ID, or -1. The response is an
// EndTxnResponse, or NeedProducerID if the producer's epochs are exhausted.
type End struct {
	*kmsg.EndTxnRequest

	Fresh int64
}

// NeedProducerID is the response to a request that needs a new producer ID but has none. The caller
// must resubmit the request with Fresh set.
type NeedProducerID struct {
	kmsg.Response // always nil; embedded only to satisfy the interface, because this type is never encoded
}

// List is a ListTransactions request. The state machine ignores its transactional ID pattern,
// because matching is too expensive for the shard's goroutine. The caller filters the response
// instead.
type List struct {
	*kmsg.ListTransactionsRequest
}
