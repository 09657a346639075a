// Package textfile reads text as editors, shells and spreadsheets save it. It is the one
// place that knows about encodings, byte-order marks, line ends and CSV dialects.
//
//	Decode      a small file as a whole: properties, schemas, profiles
//	NewLines    a stream of lines
//	NewValues   a stream of JSON values, or the elements of one JSON array
//	NewTable    a CSV stream: separator, header, one type per column
//
// Input is either read correctly, read with a warning that names the assumption, or
// rejected with an error that names the line. Errors and warnings about encodings never
// contain the text, which may be a password.
//
// The package never guesses an encoding, because most bytes are valid in most of them, and a
// wrong guess would store wrong letters.
//
// # Limits
//
// The stream readers hold one record (at most Options.MaxRecord bytes) and the look-ahead
// (at most LookAheadRows records or LookAheadBytes). On a live source, Options.Wait
// bounds how long the look-ahead delays a first record that is complete.
//
// # Concurrency
//
// A reader belongs to one goroutine. With Options.Wait set, one read of the source may be
// outstanding in another goroutine between calls; it ends when that read returns.
package textfile

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"time"
)

// Limits of the stream readers.
const (
	// DefaultMaxRecord is the default size limit of a line, a row or a JSON value, in bytes.
	DefaultMaxRecord = 100 << 20
	// LookAheadRows is the number of records that are read ahead to detect the structure of the
	// input.
	LookAheadRows = 10000
	// LookAheadBytes limits the bytes that are read ahead, which ends the look-ahead before
	// LookAheadRows if the records are large.
	LookAheadBytes = 8 << 20

	bufferSize = 64 << 10
)

// Options are common to the stream readers.
type Options struct {
	// Encoding is one of Encodings(), or "" for UTF-8. A byte-order mark of UTF-8 or UTF-16 takes precedence.
	Encoding string
	// KeepInvalid passes bytes that are not UTF-8 through unchanged, with a warning, when Encoding is "". It is for
	// lines that may be binary.
	KeepInvalid bool
	// MaxRecord is the size limit of a record in bytes; 0 means DefaultMaxRecord.
	MaxRecord int
	// Wait limits how long a reader waits for more input while it detects the input's structure.
	// Set it for pipes and terminals. With 0 there is no limit and the result depends only on the
	// content, which suits files.
	Wait time.Duration
	// Warn is called with a *Problem for each assumption about the input that may be wrong. It is
	// never called concurrently.
	Warn func(error)
}

// Remedy identifies the setting that resolves a Problem, so that a caller can name its own
// flag or property.
type Remedy int

// The settings that resolve problems.
const (
	NoRemedy Remedy = iota
	SetEncoding
	SetSeparator
	SetHeaderLine
	SetColumnType
	SetDecimalMark
	SetArrays
	SetSpaces
	SetBinary
)

// Problem is an error in the input, or a warning about it.
type Problem struct {
	Line    int    // 1-based line number; 0 if the problem concerns no particular line
	Column  string // column name; set if Remedy is SetColumnType or SetDecimalMark
	Text    string
	Remedy  Remedy
	TooLong bool // a record exceeds Options.MaxRecord
}

func (p *Problem) Error() string {
	if p.Line == 0 {
		return p.Text
	}
	return fmt.Sprintf("line %d %s", p.Line, p.Text)
}

func problem(line int, remedy Remedy, format string, a ...any) *Problem {
	return &Problem{Line: line, Text: fmt.Sprintf(format, a...), Remedy: remedy}
}

func isProblem(err error) bool { return errors.As(err, new(*Problem)) }

// isEncodingProblem reports whether err casts doubt on the text before it too.
func isEncodingProblem(err error) bool {
	p, ok := errors.AsType[*Problem](err)
	return ok && p.Remedy == SetEncoding
}

func tooLong(line, limit int) *Problem {
	return oversized(line, NoRemedy, "starts a record that", limit)
}

// withDefaults fills in the default options and wraps Warn so that it is never called concurrently.
func (o Options) withDefaults() Options {
	o.MaxRecord = cmp.Or(o.MaxRecord, DefaultMaxRecord)
	var mu sync.Mutex
	warn := o.Warn
	o.Warn = func(err error) {
		mu.Lock()
		defer mu.Unlock()
		if warn != nil {
			warn(err)
		}
	}
	return o
}

func oversized(line int, remedy Remedy, subject string, limit int) *Problem {
	p := problem(line, remedy, "%s exceeds the limit of %d bytes", subject, limit)
	p.TooLong = true
	return p
}
