package model

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
)

// UUID is a 128-bit ID of a topic, a log directory or a process incarnation. Its text form is
// Kafka's: 22 characters of unpadded base64url.
type UUID [16]byte

// These IDs are reserved by Kafka and are never assigned to a topic or log directory.
var (
	ZeroUUID = UUID{} // no ID; for log directories, Kafka's MIGRATING (location unknown)
	OneUUID  = UUID{15: 1}

	DirUnassigned = OneUUID     // the broker will choose a log directory and report it
	DirLost       = UUID{15: 2} // the replica's log directory has failed
)

// String returns the 22-character text form.
func (u UUID) String() string { return base64.RawURLEncoding.EncodeToString(u[:]) }

// Compare orders UUIDs by their bytes.
func (u UUID) Compare(other UUID) int { return bytes.Compare(u[:], other[:]) }

// ParseUUID parses the text form.
func ParseUUID(s string) (UUID, error) {
	var u UUID
	b, err := base64.RawURLEncoding.DecodeString(s)
	if err != nil || len(b) != len(u) {
		return u, fmt.Errorf("id %q: want 22 characters of unpadded base64url", s)
	}
	copy(u[:], b)
	return u, nil
}

// MakeUUID builds a version 4 UUID from two random numbers, as Kafka does. ok is false if the
// result is reserved or its text starts with '-', which a command line would parse as a flag. The
// caller should then retry with new numbers.
func MakeUUID(hi, lo uint64) (u UUID, ok bool) {
	binary.BigEndian.PutUint64(u[:8], hi&^0xf000|0x4000)
	binary.BigEndian.PutUint64(u[8:], lo&^(3<<62)|2<<62)
	reserved := hi == 0 && lo < 100
	return u, !reserved && u.String()[0] != '-'
}

// RandomUUID returns a valid random UUID, using src (for example rand.Uint64, or a seeded source)
// for randomness.
func RandomUUID(src func() uint64) UUID {
	for {
		if u, ok := MakeUUID(src(), src()); ok {
			return u
		}
	}
}
