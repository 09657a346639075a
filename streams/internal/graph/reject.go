package graph

import (
	"fmt"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file implements topology.Rejecter. The broker rejects a result long after its input record has been processed, so
// each emitted record carries what the error policy will need.

// OnReject, as the Detail of a topology.Origin, handles the rejection of a record instead of the error policy.
type OnReject func(cause error) error

// Origin returns the origin of a record that source has caused. source may be nil.
func (t *Task) Origin(source *topology.Record) topology.Origin {
	if source == nil {
		return topology.Origin{Offset: -1}
	}
	origin := topology.Origin{Offset: source.Offset, Input: int32(t.current)}
	if !t.plan.onError.NeedsRecords {
		return origin
	}
	// The results of one input record share a copy. The record's bytes never change, so the copy can point to them.
	if t.kept.Detail == nil || t.kept.Offset != origin.Offset || t.kept.Input != origin.Input {
		const recordBytes = 112
		origin.Detail = new(*source)
		t.kept = origin
		origin.Bytes = int32(recordBytes + len(source.Key) + len(source.Value))
		return origin
	}
	return t.kept
}

func (t *Task) Reject(origin topology.Origin, topic string, cause error) (err error) {
	defer t.catch(&err)
	t.current = int(origin.Input)
	var source *topology.Record
	switch detail := origin.Detail.(type) {
	case OnReject:
		return detail(cause)
	case *topology.Record:
		source = detail
	default:
		if origin.Offset >= 0 {
			source = &topology.Record{Offset: origin.Offset}
		}
	}
	t.Source = source
	return t.Fail(source, fmt.Errorf("topic %q rejected the result: %w", topic, cause))
}

func (t *Task) Skip(input int, r *topology.Record, cause error) (err error) {
	defer t.catch(&err)
	t.current = input
	t.Source = r
	return t.Fail(r, cause)
}
