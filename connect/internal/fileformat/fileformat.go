// Package fileformat turns the content of a file into records, for the sources that read directories and object
// stores. It knows neither where a file is stored nor how far it has been read.
//
// The files are:
//
//   - fileformat.go: the input and the interface of a reader
//   - config.go: the properties that choose and adjust a format
//   - table.go: CSV
//   - text.go: lines and JSON values
//   - cell.go: numbers, booleans and times in text
//
// To run the main tests of this package:
//
//	go test ./connect/directory ./connect/s3
package fileformat

import (
	"bufio"
	"compress/bzip2"
	"compress/gzip"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/textfile"
)

// Input is the content of a file.
type Input struct {
	io.Reader        // decompressed
	Extension string // in lower case, without that of the compression
	Modified  int64  // in nanoseconds
	Options   textfile.Options
}

// NewInput decompresses the content of the file with the given name.
func NewInput(name string, content io.Reader, options textfile.Options) (_ Input, err error) {
	buffered := bufio.NewReaderSize(content, 64<<10)
	name = strings.ToLower(name)
	in := Input{Reader: buffered, Options: options}
	in.Extension = filepath.Ext(strings.TrimSuffix(strings.TrimSuffix(name, ".gz"), ".bz2"))
	magic, _ := buffered.Peek(2) // the next read repeats an error
	switch extension := filepath.Ext(name); {
	case string(magic) == "\x1f\x8b":
		in.Reader, err = gzip.NewReader(buffered)
	case extension == ".bz2":
		in.Reader = bzip2.NewReader(buffered)
	case extension == ".snappy", extension == ".lz4", extension == ".z", extension == ".zst", extension == ".xz":
		err = fmt.Errorf("the compression %s is not supported: use gzip or bzip2", extension)
	}
	return in, err
}

// Entry is a line, row or JSON value.
type Entry struct {
	Number int64    // increases from 1
	Line   int      // 0 if it is not known
	Parts  []string // its content, until the next entry is read
	Bad    error    // why it is malformed
}

// A Reader reads the entries of a file.
type Reader interface {
	// Next returns the next entry, io.EOF, or an error after which the file cannot be read further.
	Next() (Entry, error)
	// Record sets the key and value from the last entry, or reports why that entry is bad. It may add the header of
	// exact values.
	Record(r *connect.Record) error
}
