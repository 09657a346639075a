package webhook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"ottla.dev/ottla/connect"
)

// write serves the queue until ctx ends or the task fails.
func (s *server) write(ctx context.Context, task connect.SourceTask) error {
	defer close(s.stopped)
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case first := <-s.queue:
			if err := s.writeGroup(ctx, task, first); err != nil {
				return err
			}
		}
	}
}

// writeGroup emits a request and those that are waiting, and responds to them after one commit.
// Without that commit, a request would wait for the end of the worker's transaction interval.
func (s *server) writeGroup(ctx context.Context, task connect.SourceTask, r *request) (err error) {
	started := time.Now()
	s.writing.Store(&started)
	responses := map[chan response]response{}
	for r != nil && err == nil {
		responses[r.result], err = s.emit(ctx, task, r)
		r = nil
		if err == nil && len(responses) < cap(s.slots) {
			select {
			case r = <-s.queue:
			default:
			}
		}
	}
	if err == nil {
		err = task.Commit(ctx)
	}
	s.writing.Store(nil)
	for result, resp := range responses {
		if err != nil { // the cause is for the operator, in the task's status
			resp = failed(http.StatusServiceUnavailable, "the task has failed; the records may have been written")
		}
		result <- resp
	}
	return err
}

// emit returns the response for the case that the commit succeeds.
func (s *server) emit(ctx context.Context, task connect.SourceTask, r *request) (response, error) {
	records, err := s.decoder.records(r.header, r.body)
	if err != nil {
		return failed(http.StatusBadRequest, fmt.Sprintf("%.500s", err)), nil
	}
	resp := response{status: http.StatusOK, Records: len(records)}
	for i, record := range records {
		err := task.Emit(ctx, &connect.SourceRecord{Record: record, Rejected: func(cause error) {
			resp.Records--
			if resp.status == http.StatusOK {
				// The cause can quote the connector's config, so only the log, which hides secrets, has it.
				s.env.Log.Warn("rejecting a request", "error", inElement(i, len(records), cause))
				cause = errors.New(
					"the record is too large for the topic, or a transform or converter rejected it; the task's status has the cause")
				resp.status = http.StatusUnprocessableEntity
				resp.Error = inElement(i, len(records), cause).Error()
			}
		}})
		if err != nil {
			return resp, err
		}
	}
	return resp, nil
}
