package recordcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A parquetFile is standard input as a file. A Parquet file cannot be read as a stream, because its schema and the
// positions of its columns are at its end.
type parquetFile struct {
	file      *os.File // nil until a pipe has been saved
	temporary bool
	canceled  func() error
}

func newParquetFile(ctx context.Context, in io.Reader) *parquetFile {
	p := &parquetFile{canceled: ctx.Err}
	if file, ok := in.(*os.File); ok && isRegularFile(file) {
		p.file = file
	}
	return p
}

// rows returns an input with one record for each row. It opens the file at its first call, so that a wrong address of
// the cluster is reported before a long download has been saved.
func (p *parquetFile) rows(h command.Host) input {
	var next func() ([]byte, error)
	return func() (_ *kgo.Record, _ fieldSource, err error) {
		if next == nil {
			next, err = p.open(h)
		}
		if err := errors.Join(err, p.canceled()); err != nil {
			return nil, nil, err
		}
		text, err := next()
		return &kgo.Record{Value: text}, &jsonFields{text: text}, err
	}
}

func (p *parquetFile) open(h command.Host) (next func() ([]byte, error), err error) {
	if p.file == nil {
		if err := p.save(h.In); err != nil {
			return nil, fmt.Errorf("cannot save the input in a temporary file; set TMPDIR, or redirect the input "+
				"from the file with <: %w", err)
		}
	}
	info, err := p.file.Stat()
	if err != nil {
		return nil, err
	}
	next, binary, err := h.Services.ParquetRows(p.file, info.Size())
	if len(binary) > 0 {
		h.Warn("the bytes in %s become base64 text", strings.Join(binary, ", "))
	}
	return next, err
}

func (p *parquetFile) save(in io.Reader) (err error) {
	if p.file, err = vfs.CreateUnnamed("ottla-produce-*.parquet"); err != nil {
		return err
	}
	p.temporary = true
	_, err = io.Copy(p.file, in)
	return err
}

func (p *parquetFile) close() {
	if p.temporary {
		_ = p.file.Close() // the file was only read
	}
}

// parquetStart is the format's magic number, and the first byte of a page header or of the footer.
const parquetStart = "PAR1\x15"

// A parquetGuard fails if its input is a Parquet file, which would otherwise be cut into lines and written as garbage.
type parquetGuard struct {
	io.Reader
	checked bool
}

// Read looks only at the first bytes that arrive, so a line that is typed at a terminal is not held back.
func (g *parquetGuard) Read(b []byte) (int, error) {
	n, err := g.Reader.Read(b)
	if !g.checked && bytes.HasPrefix(b[:n], []byte(parquetStart)) {
		return 0, errors.New("the input is a Parquet file; --input parquet writes its rows, " +
			"and --encoding binary its bytes")
	}
	g.checked = g.checked || n > 0
	return n, err
}
