// Package schema converts Avro and Protobuf record keys and values to and from JSON. Schemas are
// read from files.
//
// Avro and Protobuf each return two functions, one from bytes to JSON and one from JSON to bytes,
// and the column types that CSV input needs to fill the top-level fields (nil if the schema is an
// array). When decoding, the bytes may start with the header that schema registry serializers add
// (a zero byte and the schema ID). Encoding never adds this header.
//
// The Avro and Protobuf libraries are too large for the core build, so only cmd/ottla imports this
// package and passes its functions to the CLI.
//
// To run the main tests of this package:
//
//	go test ./internal/data/schema ./internal/cli
package schema

import (
	"fmt"

	"ottla.dev/ottla/internal/text/textfile"
)

// ReadFile returns the contents of a file.
type ReadFile = func(path string) ([]byte, error)

// headerSize is the length of the header that schema registry serializers put before the payload:
//
//	| 0 (1B) | schema ID (4B) |
const headerSize = 5

// readText reads a schema file as UTF-8, whatever encoding it was saved in.
func readText(read ReadFile, path string) ([]byte, error) {
	file, err := read(path)
	if err != nil {
		return nil, err
	}
	if file, err = textfile.Decode(file); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return file, nil
}
