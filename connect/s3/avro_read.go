package s3

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/flate"
	"github.com/twmb/avro/ocf"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/codec"
	"ottla.dev/ottla/internal/data/schema/format"
)

// This file reads Avro's object container files. Package ocf supplies only the codecs, because its reader returns
// neither Connect's values nor the bytes of a record.

const markerBytes = 16

type avroDecoder struct {
	avro   *format.Avro
	schema *connect.Schema
	decode func(data []byte) (value any, rest []byte, err error)
}

func (rs *readers) avroDecoder(text string) (_ *avroDecoder, err error) {
	if known := rs.avroSchemas.Entries[text]; known != nil {
		return known, nil
	}
	d := &avroDecoder{}
	if d.avro, err = format.ParseAvro(text, nil); err == nil {
		d.schema, d.decode, err = codec.AvroFileDecoder(d.avro)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the Avro schema: %w", err)
	}
	rs.avroSchemas.Put(text, d, 8*len(text))
	return d, nil
}

// avroDecompressor returns the function for the blocks of a codec.
func (rs *readers) avroDecompressor(name string) (_ func([]byte) ([]byte, error), err error) {
	c := rs.codecs[name]
	switch {
	case name == "null":
		return func(data []byte) ([]byte, error) { return data, nil }, nil
	case c != nil:
	case name == "deflate":
		c = ocf.DeflateCodec(flate.DefaultCompression)
	case name == "snappy":
		c = ocf.SnappyCodec()
	case name == "zstandard":
		if c, err = ocf.ZstdCodec(nil, nil); err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("the Avro codec %.40q is not supported; use deflate, snappy or zstandard", name)
	}
	if rs.codecs == nil {
		rs.codecs = map[string]ocf.Codec{}
	}
	rs.codecs[name] = c
	bounded := c.(ocf.BoundedDecompressor)
	return func(data []byte) ([]byte, error) { return bounded.DecompressBounded(data, maxEntryBytes) }, nil
}

// avroInput reads the frame of a container. After the first error, reads return zeros.
type avroInput struct {
	*bufio.Reader
	err error
}

func (in *avroInput) fail(err error) {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	in.err = cmp.Or(in.err, err)
}

func (in *avroInput) long() int64 {
	n, err := binary.ReadVarint(in.Reader)
	in.fail(err)
	if in.err != nil {
		return 0
	}
	return n
}

// take grows its result with the data, because a damaged length may be far beyond the end of the object.
func (in *avroInput) take(n int64) []byte {
	if n < 0 || n > maxEntryBytes {
		in.fail(fmt.Errorf("invalid length %d", n))
	}
	if in.err != nil {
		return nil
	}
	data := bytes.NewBuffer(make([]byte, 0, min(n, rangeBytes)+bytes.MinRead))
	_, err := io.CopyN(data, in.Reader, n)
	in.fail(err)
	return data.Bytes()
}

func (in *avroInput) header() (metadata map[string]string, marker []byte) {
	if string(in.take(int64(len(avroMagic)))) != avroMagic {
		in.fail(errors.New("it does not start like a container file"))
	}
	metadata = map[string]string{}
	for n := in.long(); n != 0; n = in.long() {
		if n < 0 {
			n = -n
			in.long() // the size of the block
		}
		for ; n > 0 && in.err == nil; n-- {
			name := string(in.take(in.long()))
			metadata[name] = string(in.take(in.long()))
		}
	}
	return metadata, in.take(markerBytes)
}

// avro returns the records and the metadata of a container file.
func (rs *readers) avro(content io.Reader) (entries, map[string]string, error) {
	in := &avroInput{Reader: bufio.NewReader(content)}
	metadata, marker := in.header()
	if in.err != nil {
		return nil, nil, fmt.Errorf("cannot read the object as Avro: %w", in.err)
	}
	d, err := rs.restoring(metadata["avro.schema"], metadata[wideningMetadata])
	if err != nil {
		return nil, nil, err
	}
	decompress, err := rs.avroDecompressor(cmp.Or(metadata["avro.codec"], "null"))
	var block []byte
	var left int64
	return func(int64) (_ *connect.Schema, value any, err error) {
		for left == 0 {
			if len(block) > 0 {
				return nil, nil, errors.New("a block of Avro has more data than records")
			}
			if _, err := in.Peek(1); err != nil {
				return nil, nil, err
			}
			left = in.long()
			block = in.take(in.long())
			if !bytes.Equal(in.take(markerBytes), marker) || left < 0 {
				in.fail(errors.New("a block does not end with the file's marker"))
			}
			if err = in.err; err == nil {
				block, err = decompress(block)
			}
			if err != nil {
				return nil, nil, fmt.Errorf("cannot read the object as Avro: %w", err)
			}
		}
		left--
		value, block, err = d.decode(block)
		return d.schema, value, err
	}, metadata, err
}
