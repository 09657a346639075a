// Package txn implements the transaction coordinator. It tracks which producer owns each
// transactional ID, which partitions are in its transaction, and how the transaction ends. It is
// the pure state machine behind __transaction_state, run by internal/coord. Its rules and error
// codes follow KIP-98, KIP-890 and Apache Kafka 4.4.
//
//	        AddPartitions          EndTxn               all markers written
//	Empty ───────────────▶ Ongoing ───────▶ PrepareX ─────────────────────▶ CompleteX
//	  ▲                     ▲    │             ▲                             │ │
//	  │                     │    └─ Init, timeout: abort, fenced by epoch    │ │
//	  │                     └──────────────── AddPartitions ─────────────────┘ │
//	  └──────────────────────────────── Init ──────────────────────────────────┘
//
// One record holds the complete state of a transactional ID, and every state transition writes a new record. PrepareX
// (PrepareCommit or PrepareAbort) is the commit point: once it is in the log the outcome is final. If the coordinator
// crashes after one of three markers, its successor finds PrepareX and writes the markers again. The client therefore
// gets its response at PrepareX. The state machine does no I/O itself: it returns an effect that asks the broker to
// write the markers, and the result comes back as a MarkersWritten request.
//
// INV-TXN-1: a producer ID and epoch pair returned to one client is never returned to another.
// INV-TXN-2: the epoch of a producer ID never decreases. INV-TXN-3: every transaction in PrepareX
// either has a Markers effect in progress or has markers on all its partitions.
//
// A Machine is not safe for concurrent use. It belongs to the coord.Shard that runs its partition.
package txn
