// Package dump prints the files of a Kafka log directory as text or as JSON lines: segments,
// indexes, producer snapshots, checkpoints, and the metadata log with its snapshots and Raft
// state. It is the equivalent of kafka-dump-log.sh, and reads the files of Ottla and of Apache
// Kafka alike.
//
//	result, err := dump.Files(os.Stdout, []string{"data/orders-0"}, dump.Options{Records: true, Encoding: "text"})
//
// It never locks or changes a file, so the node may be running. Any input is safe: corruption is
// printed with its position and consequence, and the dump continues with the next file.
//
// Each line of output is a row, a struct whose exported fields are its JSON form. The JSON keys
// are a released interface. docs/formats/README.md describes the files.
//
// To run the main tests of this package:
//
//	go test ./internal/storage/dump ./internal/cli
package dump
