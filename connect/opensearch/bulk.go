package opensearch

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

// maxBatchLength keeps a response with an error for every item below maxResponseBytes.
const maxBatchLength = 10_000

// failureStoreType is the type of the error that stands for item.FailureStore.
const failureStoreType = "failure_store"

// item is the result of an action.
type item struct {
	Status int
	Error  *cause
	// FailureStore is "used" if Elasticsearch has put a document aside instead of adding it to its data stream. The
	// status is then that of a success.
	FailureStore string `json:"failure_store"`
}

// outcome is what follows from an item.
type outcome int8

const (
	written outcome = iota
	again
	exists // a document with this offset as its ID: from an earlier delivery, or from an earlier topic of this name
	conflict
	malformed
	fatal
)

// hasVersion reports whether the reason of a conflict says that the document has exactly this version.
func hasVersion(reason string, version int64) bool {
	return strings.Contains(reason, fmt.Sprintf("current version [%d] is higher or equal", version))
}

// blamesIndex reports whether the reason of an error is the index or its pipeline, and not the document.
func blamesIndex(reason string) bool {
	return strings.Contains(reason, "no write index") || strings.Contains(reason, "only write ops") ||
		strings.Contains(reason, "pipeline with id")
}

func (it item) outcome(a *action) outcome {
	e := it.Error
	switch {
	case e == nil, a.op == "delete" && e.Type == "index_not_found_exception":
		return written
	case httpretry.Transient(it.Status), it.Status == http.StatusConflict && a.version < 0 && a.op != "create":
		return again
	case it.Status == http.StatusConflict && a.sweeps:
		return written
	case it.Status == http.StatusConflict && a.unique:
		return exists
	case it.Status == http.StatusConflict:
		// An earlier delivery of the same record has set this version.
		if hasVersion(e.Reason, a.version) {
			return written
		}
		return conflict
	case blamesIndex(e.Reason):
		return fatal // illegal_argument_exception, but every document would be skipped
	}
	switch e.Type {
	case "mapper_parsing_exception", "document_parsing_exception", "strict_dynamic_mapping_exception",
		"mapper_exception", failureStoreType,
		"illegal_argument_exception", "action_request_validation_exception":
		return malformed
	}
	return fatal
}

// outcomes keeps the order of each document's changes when only some of them must be sent again.
// With external versions, a change is obsolete once a higher version is stored. Without them, all
// later changes of the document are repeated after it.
func outcomes(actions []*action, items []item) []outcome {
	all := make([]outcome, len(actions))
	stored := map[document]int64{}
	blocked := map[document]bool{}
	for i, a := range actions {
		if all[i] = items[i].outcome(a); all[i] == written && a.version >= 0 {
			stored[a.document] = max(stored[a.document], a.version)
		}
	}
	for i, a := range actions {
		switch {
		case a.version >= 0:
			if (all[i] == again || all[i] == conflict) && stored[a.document] > a.version {
				all[i] = written
			}
		case a.document.id == "" || a.op == "create":
		case blocked[a.document]:
			all[i] = again
		case all[i] == again:
			blocked[a.document] = true
		}
	}
	return all
}

// bulk returns nil when all actions are written or skipped.
func (s *sink) bulk(ctx context.Context, actions []*action) error {
	retries := 0 // since the last progress
	for attempt := range retry.Every(0).Loop(ctx) {
		resp, err := s.post(ctx, actions)
		if err != nil {
			return err
		}
		if !resp.OK() || resp.Truncated {
			return s.rejected(ctx, actions, resp)
		}
		items, err := parseItems(resp, len(actions))
		if err != nil {
			return err
		}
		var remaining []*action
		var reason error
		for i, o := range outcomes(actions, items) {
			if o != again {
				if err := s.settle(ctx, actions[i], o, items[i].Error); err != nil {
					return err
				}
			} else {
				remaining = append(remaining, actions[i])
				if reason == nil {
					reason = fmt.Errorf("index %s: status %d: %w",
						actions[i].document.index, items[i].Status, items[i].Error)
				}
			}
		}
		switch {
		case len(remaining) == 0:
			return nil
		case len(remaining) < len(actions) && s.backoff.Retries > 0:
			retries = 0
		case retries >= s.backoff.Retries:
			return fmt.Errorf("%d documents were not written after %d retries: %w", len(remaining), retries, reason)
		}
		s.retried(reason)
		attempt.SetPause(s.backoff.Delay(retries, resp, time.Now()))
		retries++
		actions = remaining
	}
	return ctx.Err()
}

func (s *sink) post(ctx context.Context, actions []*action) (*httpclient.Response, error) {
	lines := make([][]byte, len(actions))
	for i, a := range actions {
		lines[i] = a.lines
	}
	r := httpclient.Request{
		Method: http.MethodPost, URL: "/_bulk?filter_path=error,items.*.status,items.*.error,items.*.failure_store",
		Header: http.Header{"Content-Type": {"application/x-ndjson"}}, Body: bytes.Join(lines, nil),
	}
	if s.cfg.Bool("connection.compression") {
		var compressed bytes.Buffer
		z, _ := gzip.NewWriterLevel(&compressed, gzip.BestSpeed) // the level is valid
		_, err := z.Write(r.Body)
		if err := errors.Join(err, z.Close()); err != nil {
			return nil, err
		}
		r.Body = compressed.Bytes()
		r.Header.Set("Content-Encoding", "gzip")
	}
	return s.send(ctx, r, func() { s.warnOfLateWrites(actions) })
}

// warnOfLateWrites is called for a request that the cluster may still apply. Without a version, its changes would then
// overwrite later ones.
func (s *sink) warnOfLateWrites(actions []*action) {
	for _, a := range actions {
		if a.version < 0 && a.document.id != "" && !a.unique && a.op != "create" {
			s.losses.Report(a.record, lossTimeout, "a request with upserts for index "+a.document.index+" has timed "+
				"out, and may have taken effect after later ones; raise read.timeout.ms, and write the records again")
		}
	}
}

// parseItems accepts only a response that accounts for every action.
func parseItems(resp *httpclient.Response, n int) (items []item, _ error) {
	var body struct{ Items []map[string]item }
	err := json.Unmarshal(resp.Body, &body)
	for _, byOp := range body.Items {
		for _, it := range byOp {
			if it.FailureStore == "used" && it.Error == nil {
				it.Error = &cause{Type: failureStoreType, Reason: "the document is not in the data stream, " +
					"but in its failure store, which has the cause"}
			}
			if it.Error != nil || it.Status/100 == 2 || it.Status == http.StatusNotFound { // a delete may find nothing
				items = append(items, it)
			}
		}
	}
	if err != nil || len(items) != n {
		return nil, fmt.Errorf(
			"invalid bulk response with %d results for %d actions; check that connection.url is the cluster's: %w",
			len(items), n, resp.Err())
	}
	return items, nil
}

// rejected handles the failure of a whole request. If its size or one document can be the cause,
// the halves are sent separately.
func (s *sink) rejected(ctx context.Context, actions []*action, resp *httpclient.Response) error {
	kind := causeOf(resp).Type
	switch {
	case resp.OK():
		return fmt.Errorf("bulk response too large: more than %d bytes; lower batch.size", maxResponseBytes)
	case resp.Status != http.StatusRequestEntityTooLarge && kind != "x_content_parse_exception" &&
		kind != "json_parse_exception":
		return failure(resp)
	case len(actions) == 1:
		return s.settle(ctx, actions[0], malformed, failure(resp))
	}
	if err := s.bulk(ctx, actions[:len(actions)/2]); err != nil {
		return err
	}
	return s.bulk(ctx, actions[len(actions)/2:])
}

// settle applies the configured behavior to a final outcome.
func (s *sink) settle(ctx context.Context, a *action, o outcome, reason error) (err error) {
	if o != written {
		reason = fmt.Errorf("index %s: %w", a.document.index, reason)
	}
	switch {
	case o == written && a.sweeps:
	case o == written && !a.needsStored():
		s.losses.Refresh(a.record)
	case o == written:
		s.losses.Refresh(a.record, lossConflict)
	case o == malformed:
		err = s.malformed(ctx, a.record, reason)
	case o == fatal:
		err = s.bad.Fail(ctx, a.record, reason)
	case o == exists:
		s.conflicts.Add(1)
	case o != conflict:
	case a.usesGTE: // settleConflicts decides whether it is sent again
		a.conflict = reason
		return nil
	default:
		return s.settleConflict(ctx, a, reason)
	}
	a.done = err == nil
	return err
}

// settleConflict applies behavior.on.version.conflict.
func (s *sink) settleConflict(ctx context.Context, a *action, reason error) (err error) {
	behavior := s.onConflict
	// Offsets conflict whenever records are repeated, as after a crash.
	if a.usesGTE && !s.cfg.IsSet(conflictProperty) {
		behavior = "ignore"
	}
	switch behavior {
	case "fail":
		err = s.bad.Fail(ctx, a.record,
			fmt.Errorf("%w; to keep the stored document, set behavior.on.version.conflict=warn", reason))
	case "report":
		err = s.bad.Skip(ctx, a.record, reason, false)
	default:
		s.conflicts.Add(1)
		if a.usesGTE {
			// If the record is only repeated, the one that has set the higher version follows, and ends the warning.
			s.losses.Outdate(a.record, lossConflict, "index "+a.document.index+" lacks records whose documents have "+
				"higher versions. Unless the task is only repeating records, a key is in another partition or topic "+
				"too; write the topic to a new index")
		}
		if behavior == "warn" {
			s.env.Log.Warn("version conflict; keeping the stored document",
				"record", a.record.Origin.String(), "error", reason)
		}
	}
	a.done = err == nil
	return err
}

// errRenewed means that the versions of a topic have changed, so its records must be prepared again.
var errRenewed = errors.New("the topic has a new generation")

// settleConflicts settles the actions that have lost against higher offsets, unless those are no longer comparable.
func (s *sink) settleConflicts(ctx context.Context, actions []*action) error {
	checked := map[[2]string]bool{}
	for _, a := range actions {
		if a.conflict == nil {
			continue
		}
		if names := [2]string{a.record.Topic, a.record.Origin.Topic}; !checked[names] {
			checked[names] = true
			t, err := s.topic(a.record)
			if err != nil {
				return err
			}
			if changed, err := s.checkOrigin(ctx, a.record, t, true); err != nil {
				return err
			} else if changed {
				return errRenewed
			}
		}
		if err := s.settleConflict(ctx, a, a.conflict); err != nil {
			return err
		}
	}
	return nil
}
