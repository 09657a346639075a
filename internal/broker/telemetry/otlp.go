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

// Kafka clients push their metrics as an OpenTelemetry (OTLP) MetricsData message, version 1 (KIP-714). This file
// flattens the gauges and sums of such a message into Samples. It needs only a few fields, so it reads the Protobuf
// wire format directly, without generated types. The constants are the field numbers of OpenTelemetry's schema, whose
// messages nest like this:
//
//	MetricsData > ResourceMetrics > ScopeMetrics > Metric > Gauge or Sum > NumberDataPoint > KeyValue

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

// field is one field of a Protobuf message. The value of a string or a nested message is in bytes, and the raw value of
// a number is in bits.
type field struct {
	number protowire.Number
	bytes  []byte
	bits   uint64
}

// eachField calls f for each top-level field of a Protobuf message, and stops at the first error.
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
			_, n = protowire.ConsumeFixed32(message) // no field that this file reads has 32 bits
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
		// Protobuf fields can come in any order, so find the name and the kind before emitting any data point.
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

		// Only a sum that never decreases and is not a delta is a counter. A Gauge has neither field.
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

// decodePoint returns the value and the attributes of a NumberDataPoint.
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
	// The labels identify a series, so they must not depend on the order in which the client sent them.
	slices.Sort(pairs)
	return value, strings.Join(pairs, ","), err
}

// decodeAttribute formats a KeyValue as key=value. A boolean becomes 0 or 1, and a value that is neither a string, a
// boolean nor an integer is left empty.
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

// valid reports whether the sample's name and labels can be exported as Prometheus label values.
func (s *Sample) valid() bool {
	return len(s.Name) <= maxText && len(s.Labels) <= maxText && utf8.ValidString(s.Name) && utf8.ValidString(s.Labels)
}
