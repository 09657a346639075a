package api

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/api/codec"
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/schemacheck"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file encodes Produce responses, by hand so that a successful request allocates nothing. Most of it deals with
// rejected batches. For example, a producer that has reached a former leader also gets the new leader's ID and address
// (a "hint", KIP-951), so that it can retry without a Metadata request.

// encode writes a Produce response (versions 3 to 13) with the given throttle time. It allocates
// only if there are errors to report.
func (p *produce) encode(b []byte, wait time.Duration) []byte {
	v := p.r.Version
	w := codec.Writer{Buf: b, Flexible: v >= 9}
	var hints []leaderNode
	n := 0
	for _, t := range p.topics {
		n += min(t.n, 1)
	}
	w.Array(n)
	at := 0
	for _, t := range p.topics {
		if t.n == 0 {
			continue // Kafka omits topics without partitions
		}
		if v >= 13 {
			w.UUID(t.id)
		} else {
			w.String(t.name)
		}
		w.Array(t.n)
		for range t.n {
			hints = p.encodePart(&w, &t, p.parts[at], hints)
			at++
		}
		w.NoTags()
	}
	w.Int32(int32(wait.Milliseconds())) // throttle time
	if v < 10 || len(hints) == 0 {
		w.NoTags()
		return w.Buf
	}
	w.Tag(hintList(p.s.cfg.Image(), hints))
	return w.Buf
}

// startAfterError returns the log start offset to report with an error. Kafka reports it only for
// batches that the log itself validated and rejected.
func (part *producePart) startAfterError(errCode int16) model.Offset {
	var v *broker.VerifyError
	if errors.As(part.Err, &v) ||
		errCode == kerr.InvalidProducerEpoch.Code && part.sent && part.Verify && part.Batch.Transactional() {
		return model.NoOffset // the error came from the transaction coordinator, or would in Kafka
	}
	switch errCode {
	case kerr.InvalidRecord.Code, kerr.InvalidTimestamp.Code, kerr.OutOfOrderSequenceNumber.Code,
		kerr.InvalidProducerEpoch.Code, kerr.InvalidTxnState.Code:
		if part.sent {
			return part.local.StartOffset()
		}
	}
	return model.NoOffset
}

// encodePart writes the result of one partition. If its error names another leader, that leader is appended to hints.
func (p *produce) encodePart(w *codec.Writer, t *produceTopic, part *producePart, hints []leaderNode) []leaderNode {
	v := p.r.Version
	errCode := p.code(part.Err)
	base := part.Base
	appended := part.AppendTime
	start := part.Start
	if errCode != 0 {
		base = model.NoOffset
		appended = -1
		start = part.startAfterError(errCode)
		p.failed(part, errCode)
	} else if part.local != nil && part.local.Tiered() {
		// The append has reported the start of the local log, but a tiered log starts in the object store.
		start = part.local.StartOffset()
	}
	w.Int32(part.index)
	w.Int16(errCode)
	w.Int64(int64(base))
	w.Int64(appended)
	if v >= 5 {
		w.Int64(int64(start))
	}
	if v >= 8 {
		encodeRecordErrors(w, part.Err, errCode)
	}
	if v < 10 || errCode != kerr.NotLeaderForPartition.Code {
		w.NoTags()
		return hints
	}
	var role *replica.Role
	if part.local != nil {
		role = part.local.Role()
	}
	img := p.s.cfg.Image()
	leader, epoch := leaderOf(img, role, t.name, t.id, part.index)
	w.Uvarint(1) // tag 0, current leader: id, epoch, no tags
	w.Uvarint(0)
	w.Uvarint(9)
	w.Int32(int32(leader))
	w.Int32(int32(epoch))
	w.Uvarint(0)
	if ep, ok := endpoint(img, leader, p.r.Conn().Listener()); ok {
		hints = append(hints, leaderNode{leader, ep})
	}
	return hints
}

// encodeRecordErrors writes the per-record errors (KIP-467) and the partition's error message.
func encodeRecordErrors(w *codec.Writer, err error, errCode int16) {
	if err == nil { // the success path is kept separate from the error path, which allocates
		w.Array(0)
		w.NullString(nil)
		return
	}
	encodeReasons(w, err, errCode)
}

// encodeErrorMessage writes an error message for the errors whose code alone is ambiguous, and null
// otherwise.
func encodeErrorMessage(w *codec.Writer, err error, errCode int16) {
	var v *broker.VerifyError
	var message *string
	switch verified := errors.As(err, &v); {
	case verified && (errCode == kerr.InvalidTxnState.Code || errCode == kerr.NotEnoughReplicas.Code),
		errCode == kerr.InvalidProducerIDMapping.Code, errors.Is(err, broker.ErrReadOnly),
		errors.Is(err, schemacheck.ErrUnavailable):
		message = errorMessage(err)
	}
	w.NullString(message)
}

// encodeReasons is the error path of encodeRecordErrors.
func encodeReasons(w *codec.Writer, err error, errCode int16) {
	var bad *batch.RecordErrors
	if !errors.As(err, &bad) {
		w.Array(0)
		encodeErrorMessage(w, err, errCode)
		return
	}
	w.Array(len(bad.Errors))
	for i := range bad.Errors {
		w.Int32(bad.Errors[i].Index)
		w.NullString(&bad.Errors[i].Message)
		w.NoTags()
	}
	w.String(bad.Error())
}
