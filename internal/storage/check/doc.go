// Package check verifies and repairs a log directory that no node is using. It implements the
// command `ottla log check` and produces two reports for each log.
//
// The first lists corruption. The checker reads the log's files and compares them with each other
// (log.go): batches, records, indexes, leader epochs and producer state. It shares decoders and the
// scanner with package storage, but neither the evidence that recovery gives the scanner nor
// recovery's decisions.
//
// The second predicts the changes that the next startup will make. The checker opens the log on a
// vfs.Overlay, exactly as a node would, and reports the changes to the overlay (start.go). The
// prediction therefore cannot differ from real recovery, and a repair is the same operation without
// the overlay.
//
// If startup changes any file, the log is checked again on the overlay. Findings that disappear are recoverable, and
// findings that remain are permanent corruption.
package check
