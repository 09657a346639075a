package store

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// A verification (`ottla connect verify`) compares a table with its topic. It runs on one worker, but any worker must
// be able to show or cancel it, so its state is in the status topic. A connector has three keys there: the latest run,
// the latest result, and a request to cancel. Because the keys are separate, a run that fails does not erase the
// previous result, and a progress update cannot overwrite a cancellation.

// VerifyRun is the state of a connector's most recently started verification.
type VerifyRun struct {
	connectstatus.Verification
	// Member is the member ID of the worker that runs the verification. The run counts as running only while that
	// member is in the group.
	Member string `json:"member"`
	// Taken is set once the work has begun. It keeps a source's task from starting the same run again after a restart.
	Taken bool `json:"taken,omitempty"`
}

// Verifications has the records about a connector's verifications. Callers must not change the values that it points
// to.
type Verifications struct {
	Run      *VerifyRun
	Result   *connectstatus.Verification
	Canceled string // the ID of a run that should stop
}

type verifyCancel struct {
	ID string `json:"id"`
}

// decodeOrNil returns nil for a tombstone, and for a value that it does not understand.
func decodeOrNil[T any](value []byte) *T {
	decoded := new(T)
	if json.Unmarshal(value, decoded) != nil {
		return nil
	}
	return decoded
}

// applyVerify runs with s.mu held. It reports whether the record is about a verification.
func (s *Statuses) applyVerify(r *kgo.Record) bool {
	for _, prefix := range connecttopic.VerifyKeys() {
		name, found := strings.CutPrefix(string(r.Key), prefix)
		if !found {
			continue
		}
		v := s.verifications[name]
		switch prefix {
		case connecttopic.KeyVerifyRun:
			v.Run = decodeOrNil[VerifyRun](r.Value)
		case connecttopic.KeyVerifyResult:
			v.Result = decodeOrNil[connectstatus.Verification](r.Value)
		default:
			v.Canceled = ""
			if cancel := decodeOrNil[verifyCancel](r.Value); cancel != nil {
				v.Canceled = cancel.ID
			}
		}
		s.verifications[name] = v
		if v == (Verifications{}) {
			delete(s.verifications, name)
		}
		return true
	}
	return false
}

// Verifications returns the stored state of a connector's verifications.
func (s *Statuses) Verifications(connector string) Verifications {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.verifications[connector]
}

// PutVerifyRun stores the state of a verification.
func (s *Statuses) PutVerifyRun(ctx context.Context, connector string, run VerifyRun) error {
	var batch Batch
	run.Tables = nil // only the result record has the tables, which can be large
	batch.add(connecttopic.KeyVerifyRun+connector, run)
	return s.write(ctx, batch.records...)
}

// PutVerifyResult stores the result of a verification.
func (s *Statuses) PutVerifyResult(ctx context.Context, connector string, result connectstatus.Verification) error {
	var batch Batch
	batch.add(connecttopic.KeyVerifyResult+connector, result)
	return s.write(ctx, batch.records...)
}

// CancelVerifyRun asks the worker of a verification to stop it.
func (s *Statuses) CancelVerifyRun(ctx context.Context, connector, id string) error {
	var batch Batch
	batch.add(connecttopic.KeyVerifyCancel+connector, verifyCancel{id})
	return s.write(ctx, batch.records...)
}

// DeleteVerifications deletes the records about a connector's verifications. It writes nothing if this worker has read
// no such record.
func (s *Statuses) DeleteVerifications(ctx context.Context, connector string) error {
	if s.Verifications(connector) == (Verifications{}) {
		return nil
	}
	var batch Batch
	for _, prefix := range connecttopic.VerifyKeys() {
		batch.add(prefix+connector, nil)
	}
	return s.write(ctx, batch.records...)
}
