// Package record encodes and decodes the records that Kafka stores in its internal logs: the
// metadata records of __cluster_metadata, the keys and values of consumer, share and streams groups, those
// of __transaction_state, and the values of the Raft log's control records (see docs/formats).
//
// Each record is defined once, in a schema. The files in schema/ list the fields in Ottla's own
// notation (schema/README.md), and gen turns them into the zz_*.go files: a struct, a constructor
// with Kafka's defaults, an encoder and decoder for all versions, and a print method for both text
// and JSON. The hand-written parts are the primitives that this code calls (codec.go, print.go) and
// the frame around a metadata record:
//
//	+---------------+----------------+------------------+------------------+
//	| frame version | type           | record version   | body             |
//	| uvarint = 1   | uvarint, 0..29 | uvarint          | flexible form    |
//	+---------------+----------------+------------------+------------------+
//
// The body has the fields in schema order. Integers are big-endian, and lengths are uvarint n+1,
// with 0 for null. Each struct ends with its tagged fields as (tag, size, value) in ascending tag
// order, omitting those with default values.
//
// Records are plain data without locks, owned by their creator until it passes them on. Decoding
// copies the data that it retains and is safe on untrusted input: every length is checked against
// the remaining bytes before allocating. It skips unknown tagged fields and rejects unknown types
// and versions. The controller and the quorum write records, package image replays them, and the
// CLI dumps them.
//
// To run the main tests of this package:
//
//	go test ./internal/kafka/record ./internal/metadata/image ./internal/coord/group
package record

import (
	"encoding/binary"
	"fmt"
)

//go:generate go run ./gen schema/broker.txt schema/cluster.txt schema/control.txt schema/group.txt schema/security.txt schema/share.txt schema/streams.txt schema/topic.txt schema/txn.txt
//go:generate go run ./gen -suffix _test.go -types=false testdata/sample.txt

// A Metadata is one record of the metadata log.
type Metadata interface {
	// Type returns the record's type number in the frame.
	Type() int16
	HighestVersion() int16
	// Append encodes the body at a version from 0 to HighestVersion.
	Append(dst []byte, version int16) []byte
	// Read decodes all of src as the body. Errors wrap ErrCorrupt or ErrUnsupported.
	Read(src []byte, version int16) error
	// String formats the record on one line as field=value pairs, with secrets redacted.
	String() string
}

const frameVersion = 1

// NewMetadata returns the record of a type with Kafka's defaults. The error
// wraps ErrUnsupported.
func NewMetadata(typ int16) (Metadata, error) {
	if r := newMetadata(typ); r != nil {
		return r, nil
	}
	return nil, fmt.Errorf("%w: metadata record type %d", ErrUnsupported, typ)
}

// AppendFramed encodes a record as the value of a record in the metadata log.
func AppendFramed(dst []byte, r Metadata, version int16) []byte {
	dst = append(dst, frameVersion)
	dst = binary.AppendUvarint(dst, uint64(r.Type()))
	dst = binary.AppendUvarint(dst, uint64(version))
	return r.Append(dst, version)
}

// DecodeFramed decodes the value of a metadata log record, and returns the record and its encoded
// version. It does not retain b. Errors wrap ErrCorrupt or ErrUnsupported.
func DecodeFramed(b []byte) (Metadata, int16, error) {
	d := reader{src: b}
	frame := d.uvarint()
	typ := d.uvarint()
	version := d.uvarint()
	switch {
	case d.err != nil:
		return nil, 0, fmt.Errorf("%w: frame of a metadata record: %w", ErrCorrupt, d.err)
	case frame != frameVersion:
		return nil, 0, fmt.Errorf("%w: metadata record frame version %d; only version %d is supported",
			ErrUnsupported, frame, frameVersion)
	case typ > 1<<15-1 || version > 1<<15-1:
		return nil, 0, fmt.Errorf("%w: metadata record type %d version %d", ErrUnsupported, typ, version)
	}
	r, err := NewMetadata(int16(typ))
	if err != nil {
		return nil, 0, err
	}
	return r, int16(version), r.Read(d.src, int16(version))
}

// MetadataVersionOf returns the version of a record type to write at the given metadata.version, so
// that every node in the cluster can read it.
func MetadataVersionOf(typ, metadataVersion int16) int16 { return writtenVersion(typ, metadataVersion) }

// TypeName returns a record type's name in Kafka's tools, such as TOPIC_RECORD.
func TypeName(typ int16) string {
	if name := typeName(typ); name != "" {
		return name
	}
	return fmt.Sprintf("UNKNOWN_RECORD_%d", typ)
}
