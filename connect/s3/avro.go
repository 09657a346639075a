package s3

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
)

const avroMagic = "Obj\x01"

func appendAvroBytes[T string | []byte](dst []byte, data T) []byte {
	return append(binary.AppendVarint(dst, int64(len(data))), data...)
}

// writeAvro writes an object container file. Its sync marker is derived from the name, so that the
// same records always make the same object. metadata has further names and values for its header.
func writeAvro(w io.Writer, records io.Reader, schema, codec, name string, metadata ...string) error {
	compress, err := avroCompressor(codec)
	if err != nil {
		return err
	}
	sum := sha256.Sum256([]byte(name))
	marker := sum[:16]
	metadata = append([]string{"avro.schema", schema, "avro.codec", codec}, metadata...)
	out := binary.AppendVarint([]byte(avroMagic), int64(len(metadata)/2))
	for _, text := range metadata {
		out = appendAvroBytes(out, text)
	}
	if _, err := w.Write(append(append(out, 0), marker...)); err != nil {
		return err
	}
	return eachBlock(records, blockBytes, func(count int, data []byte) error {
		data, err := compress(data)
		if err != nil {
			return err
		}
		out = binary.AppendVarint(binary.AppendVarint(out[:0], int64(count)), int64(len(data)))
		out = append(append(out, data...), marker...)
		_, err = w.Write(out)
		return err
	})
}

// avroCompressor returns a function whose result is valid until its next call.
func avroCompressor(codec string) (func([]byte) ([]byte, error), error) {
	var out []byte
	switch codec {
	case "deflate":
		var buffer bytes.Buffer
		zw, err := flate.NewWriter(&buffer, flate.DefaultCompression)
		return func(data []byte) ([]byte, error) {
			buffer.Reset()
			zw.Reset(&buffer)
			_, err := zw.Write(data)
			err = errors.Join(err, zw.Close())
			return buffer.Bytes(), err
		}, err
	case "snappy":
		return func(data []byte) ([]byte, error) {
			out = binary.BigEndian.AppendUint32(snappy.Encode(out[:cap(out)], data), crc32.ChecksumIEEE(data))
			return out, nil
		}, nil
	case "zstandard":
		zw, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(2*blockBytes),
			zstd.WithZeroFrames(true))
		return func(data []byte) ([]byte, error) {
			out = zw.EncodeAll(data, out[:0])
			return out, nil
		}, err
	}
	return func(data []byte) ([]byte, error) { return data, nil }, nil
}
