// Package restorecmd implements `ottla backup` and `ottla restore`. A whole cluster is restored into the log
// directories of a node that is not running (restore.go), and a single topic into a running cluster (topic.go). The
// packages below internal/tier read and write the backups.
//
// To run the main tests of this package:
//
//	go test ./internal/cli
package restorecmd
