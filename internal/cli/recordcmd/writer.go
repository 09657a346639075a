package recordcmd

import (
	"bufio"
	"io"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A Writer saves records in the format of `ottla consume -o json`, which `ottla produce --input records` reads back.
type Writer struct{ printer *recordPrinter }

// NewWriter returns a Writer that buffers its output to w.
func NewWriter(w io.Writer) *Writer {
	flags := &consumeFlags{}
	_ = flags.form.Set("json") // a valid format
	return &Writer{&recordPrinter{consumeFlags: flags, out: bufio.NewWriter(w), errs: io.Discard, saves: true}}
}

// Write adds one record.
func (w *Writer) Write(r *kgo.Record) error { return w.printer.print(r) }

// Finish writes the buffered records.
func (w *Writer) Finish() error { return w.printer.finish() }
