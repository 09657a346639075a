package task

import (
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/data/change"
)

// This file has the pipeline's part in exact values, which package exactvalue describes.

// apply applies the step's transform, and keeps the record's exact values with their fields.
func (s *step) apply(r *connect.Record, from *connect.Origin) (keep bool, _ error) {
	if exactvalue.Has(r) {
		return exactvalue.Follow(s.transform, r, from)
	}
	return s.transform.Apply(r, from)
}

// encodeExact returns the bytes of the header with exact values. They bypass header.converter, because readers such as
// SQL do not know that converter. Java's sinks with JsonConverter fail at a header without its envelope.
func (p *pipeline) encodeExact(header any) []byte {
	if strings.HasSuffix(p.cfg.Spec.Header.Class, ".JsonConverter") {
		return change.InEnvelope(exactvalue.Bytes(header))
	}
	return exactvalue.Bytes(header)
}

// noteNulls adds the nulls that the value's converter has written as something else to the header.
func (p *pipeline) noteNulls(r *connect.Record) error {
	if p.nullsOf == nil {
		return nil
	}
	if paths := p.nullsOf(r.Value); paths != nil {
		return exactvalue.NoteNulls(r, paths)
	}
	return nil
}

// detachDecoded moves the exact values that the value's converter has returned into the header, beside those that the
// record has had in Kafka.
func (p *pipeline) detachDecoded(r *connect.Record) error {
	if p.hasExact == nil || !p.hasExact() {
		return nil
	}
	if err := exactvalue.Attach(r); err != nil {
		return err
	}
	exactvalue.Detach(r)
	return nil
}
