package telemetry

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// This file reads the gauges and sums of an OpenTelemetry MetricsData message, version 1.

// Sample is the value of one of a client's metrics.
type Sample struct {
	Name    string
	Labels  string // the data point's attributes as sorted key=value pairs, separated by commas
	Value   float64
	Counter bool // a cumulative, monotonic sum
}

// maxText is the maximum length of a sample's name and of its labels, in bytes.
const maxText = 512

var errMalformed = errors.New("malformed OpenTelemetry metrics")

// field is one field of a Protobuf message: bytes for a string or message, else bits.
type field struct {
	number protowire.Number
	bytes  []byte
	bits   uint64
}

func eachField(message []byte, f func(field) error) error {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return errMalformed
		}
		message = message[n:]
		v := field{number: number}
		switch kind {
		case protowire.BytesType:
			v.bytes, n = protowire.ConsumeBytes(message)
		case protowire.VarintType:
			v.bits, n = protowire.ConsumeVarint(message)
		case protowire.Fixed64Type:
			v.bits, n = protowire.ConsumeFixed64(message)
		case protowire.Fixed32Type:
			_, n = protowire.ConsumeFixed32(message)
		default:
			n = -1
		}
		if n < 0 {
			return errMalformed
		}
		if err := f(v); err != nil {
			return err
		}
		message = message[n:]
	}
	return nil
}

// descend calls f for each message at a path of field numbers.
func descend(message []byte, path []protowire.Number, f func([]byte) error) error {
	if len(path) == 0 {
		return f(message)
	}
	return eachField(message, func(v field) error {
		if v.number != path[0] {
			return nil
		}
		return descend(v.bytes, path[1:], f)
	})
}

// decode calls emit for each sample. It skips histograms, which Kafka's clients do not send.
func decode(payload []byte, emit func(Sample)) error {
	// fields of Metric
	const (
		name  = 1
		gauge = 5
		sum   = 7
	)
	// fields of Gauge and Sum
	const (
		dataPoints  = 1
		temporality = 2
		monotonic   = 3
	)
	const cumulative = 2
	return descend(payload, []protowire.Number{1, 2, 2}, func(metric []byte) error { // resource_metrics, scope_metrics, metrics
		var s Sample
		var data []byte
		err := eachField(metric, func(v field) error {
			switch v.number {
			case name:
				s.Name = string(v.bytes)
			case gauge, sum:
				data = v.bytes
			}
			return nil
		})
		if err != nil {
			return err
		}
		var flags [monotonic + 1]uint64
		if err := eachField(data, func(v field) error {
			if v.number == temporality || v.number == monotonic {
				flags[v.number] = v.bits
			}
			return nil
		}); err != nil {
			return err
		}
		s.Counter = flags[temporality] == cumulative && flags[monotonic] != 0
		return descend(data, []protowire.Number{dataPoints}, func(point []byte) (err error) {
			if s.Value, s.Labels, err = decodePoint(point); err == nil {
				emit(s)
			}
			return err
		})
	})
}

func decodePoint(point []byte) (value float64, labels string, err error) {
	const (
		asDouble   = 4
		asInt      = 6
		attributes = 7
	)
	var pairs []string
	err = eachField(point, func(v field) error {
		switch v.number {
		case asDouble:
			value = math.Float64frombits(v.bits)
		case asInt:
			value = float64(int64(v.bits))
		case attributes:
			pair, err := decodeAttribute(v.bytes)
			pairs = append(pairs, pair)
			return err
		}
		return nil
	})
	slices.Sort(pairs)
	return value, strings.Join(pairs, ","), err
}

func decodeAttribute(attribute []byte) (string, error) {
	const (
		asString = 1
		asBool   = 2
		asInt    = 3
	)
	var key, value string
	err := eachField(attribute, func(v field) error {
		if v.number == 1 {
			key = string(v.bytes)
			return nil
		}
		return eachField(v.bytes, func(v field) error {
			switch v.number {
			case asString:
				value = string(v.bytes)
			case asBool, asInt:
				value = strconv.FormatInt(int64(v.bits), 10)
			}
			return nil
		})
	})
	return key + "=" + value, err
}

// valid reports whether the sample's texts can be label values.
func (s *Sample) valid() bool {
	return len(s.Name) <= maxText && len(s.Labels) <= maxText && utf8.ValidString(s.Name) && utf8.ValidString(s.Labels)
}
