// Package format defines the names and encodings of the files in a log directory, which are
// Apache Kafka's (docs/formats): segment indexes, producer snapshots, checkpoints and
// meta.properties. Package batch encodes the record batches themselves.
//
// The Inspect and Verify functions read such files without opening the log directory. The
// package keeps no state and never modifies a file.
//
// To run the main tests of this package:
//
//	go test ./internal/storage/format ./internal/storage
package format

import (
	"errors"

	"ottla.dev/ottla/internal/storage/scan"
)

var (
	// ErrCorrupt means that a file cannot be parsed.
	ErrCorrupt = scan.ErrCorrupt
	// ErrForeign means that a log directory contains files that Ottla did not write.
	ErrForeign = errors.New("log directory was not created by Ottla")
)
