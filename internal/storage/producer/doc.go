// Package producer tracks the idempotent and transactional producers of one partition: their
// epochs, last sequence numbers and open transactions (KIP-98), and the verification of new
// transactions (KIP-890).
//
// State validates batches before they are appended, detects duplicates, and can roll back a
// failed write. It does no I/O and is not safe for concurrent use: the log's writer owns it.
//
// To run the main tests of this package:
//
//	go test ./internal/storage/producer ./internal/storage
package producer
