package samples

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"slices"
)

// The console's charts show a broker's last 24 hours, which a restart would erase just when an operator wants to see
// what led up to it. The broker therefore saves its Day of samples in the file .ottla_samples, and this file encodes
// it: a header, each series with its key and one value per minute, and a checksum.

// The layout of the file, which docs/formats/ottla.md describes.
const (
	fileVersion = 1
	atCluster   = 1
	atLast      = atCluster + 4
	headerSize  = atLast + 8
	keySize     = 2 // the kind, and the length of the name
	ringSize    = 4 * PerDay
)

var errCorrupt = errors.New("the file is corrupt")

// Encode returns the contents of the file in which a broker of the given cluster keeps d.
func (d *Day) Encode(clusterID string) []byte {
	data := make([]byte, 0, headerSize+len(d.series)*(keySize+maxName+ringSize)+crc32.Size)
	data = append(data, fileVersion)
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE([]byte(clusterID)))
	data = binary.BigEndian.AppendUint64(data, uint64(d.last))
	for _, key := range slices.SortedFunc(maps.Keys(d.series), Key.compare) {
		data = append(data, byte(key.Kind), byte(len(key.Name)))
		data = append(data, key.Name...)
		for _, value := range d.series[key] {
			data = binary.BigEndian.AppendUint32(data, math.Float32bits(value))
		}
	}
	return binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
}

// Decode is the inverse of Encode. For the file of another cluster it returns an empty Day and no error. That case is
// ordinary, because clearing a directory with `rm -r DIR/*` leaves the hidden file behind.
func Decode(data []byte, clusterID string) (Day, error) {
	end := len(data) - crc32.Size
	switch {
	case end < headerSize || binary.BigEndian.Uint32(data[end:]) != crc32.ChecksumIEEE(data[:end]):
		return Day{}, errCorrupt
	case data[0] != fileVersion:
		return Day{}, fmt.Errorf("the file has the unknown version %d", data[0])
	case binary.BigEndian.Uint32(data[atCluster:]) != crc32.ChecksumIEEE([]byte(clusterID)):
		return Day{}, nil
	}

	d := Day{last: Minute(binary.BigEndian.Uint64(data[atLast:])), series: make(map[Key]*ring)}
	for rest := data[headerSize:end]; len(rest) > 0; {
		if len(rest) < keySize || len(rest) < keySize+int(rest[1])+ringSize {
			return Day{}, errCorrupt
		}
		nameEnd := keySize + int(rest[1])
		r := new(ring)
		for i := range r {
			r[i] = math.Float32frombits(binary.BigEndian.Uint32(rest[nameEnd+4*i:]))
		}
		d.series[Key{Kind: Kind(rest[0]), Name: string(rest[keySize:nameEnd])}] = r
		rest = rest[nameEnd+ringSize:]
	}
	return d, nil
}
