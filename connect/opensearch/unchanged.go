package opensearch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
)

// This file completes updates with the stored document: those with the placeholders of unchanged values, and those of
// MongoDB that have only the changed fields. A partial update would need no read, but it has no external version, so a
// repeated record would overwrite a later one.

// fields are the members of a document.
type fields = map[string]json.RawMessage

// complete returns the actions that can be sent. It skips those whose unchanged values are unknown. That does not
// fail the task, because a repeated update also finds no document if a later record has deleted it.
func (s *sink) complete(ctx context.Context, actions []*action) ([]*action, error) {
	if !slices.ContainsFunc(actions, (*action).needsStored) {
		return actions, nil
	}
	latest := map[document][]byte{} // nil if the document does not exist
	var ready []*action
	for i, a := range actions {
		if _, known := latest[a.document]; a.needsStored() && !known {
			if err := s.readAhead(ctx, actions[i:], latest); err != nil {
				return nil, fmt.Errorf("cannot read the unchanged values of index %s: %w", a.document.index, err)
			}
		}
		if a.patch != nil && latest[a.document] == nil {
			s.skipPatch(a.record, a.document.index)
			a.done = true
			continue
		}
		if missing := a.fill(latest[a.document]); missing != nil {
			if err := s.bad.Skip(ctx, a.record, missing, true); err != nil {
				return nil, err
			}
			s.losses.Outdate(a.record, lossUnchanged, missing.Error())
			a.done = true
			continue
		}
		latest[a.document] = a.source
		ready = append(ready, a)
	}
	return ready, nil
}

// fill replaces the placeholders with the values of the document's previous version.
func (a *action) fill(previous []byte) error {
	if a.patch != nil {
		return a.applyPatch(previous)
	}
	if a.unchanged == nil {
		return nil
	}
	var old, row fields
	_ = json.Unmarshal(previous, &old) // without a document, each value is missing
	if err := json.Unmarshal(a.source, &row); err != nil {
		return err
	}
	for _, name := range a.unchanged {
		if row[name] = old[name]; row[name] == nil {
			return fmt.Errorf("the update leaves out the unchanged value of %q, and index %s does not have it; "+
				"unless a later record deletes the row, read its table again with `ottla connect snapshot`",
				name, a.document.index)
		}
	}
	source, err := json.Marshal(row)
	a.setSource(source)
	return err
}

func (a *action) applyPatch(previous []byte) error {
	stored, storedErr := bsondoc.Parse(string(previous))
	updated, updatedErr := bsondoc.UpdatedFields(a.patch)
	if err := errors.Join(storedErr, updatedErr); err != nil {
		return fmt.Errorf("cannot apply the update of MongoDB: %w", err)
	}
	source, err := plainJSON(bsondoc.ApplyUpdate(stored, updated, a.patch))
	a.setSource(source)
	return err
}

// skipPatch notes an update of MongoDB that cannot be applied. That is no error: a repeated update also finds no
// document if a later record has deleted it.
func (s *sink) skipPatch(r *connect.SinkRecord, index string) {
	s.losses.Outdate(r, lossPatch, "index "+index+" has outdated documents, because updates of MongoDB without "+
		"the whole document were skipped; set capture.mode=change_streams_update_full in the source, and run "+
		"`ottla connect snapshot` for it")
}

// readAhead adds the stored documents that the next actions need to latest. The first action needs one.
func (s *sink) readAhead(ctx context.Context, actions []*action, latest map[document][]byte) error {
	const maxDocuments = 100
	var wanted []*action
	for _, a := range actions {
		_, known := latest[a.document]
		listed := slices.ContainsFunc(wanted, func(w *action) bool { return w.document == a.document })
		if a.needsStored() && !known && !listed && len(wanted) < maxDocuments {
			wanted = append(wanted, a)
		}
	}
	return s.read(ctx, wanted, latest)
}

// read gets the documents of actions. Unlike a search, it needs no refresh.
func (s *sink) read(ctx context.Context, actions []*action, into map[document][]byte) error {
	var docs []object
	for _, a := range actions {
		doc := object{"_index": a.document.index, "_id": a.document.id}
		if a.routing != "" {
			doc["routing"] = a.routing
		}
		docs = append(docs, doc)
	}
	resp, err := s.call(ctx, http.MethodPost, "/_mget", object{"docs": docs})
	switch {
	case err != nil:
		return err
	case resp.Truncated && len(actions) > 1: // the others are read when it is their turn
		return s.read(ctx, actions[:len(actions)/2], into)
	case resp.Truncated:
		return fmt.Errorf("a document has more than %d bytes", maxResponseBytes)
	}
	var body struct {
		Docs []struct {
			Source json.RawMessage `json:"_source"`
			Error  *cause
		}
	}
	if !resp.OK() || json.Unmarshal(resp.Body, &body) != nil || len(body.Docs) != len(actions) {
		return failure(resp)
	}
	for i, doc := range body.Docs {
		if doc.Error != nil && doc.Error.Type != "index_not_found_exception" {
			return doc.Error
		}
		into[actions[i].document] = doc.Source
	}
	return nil
}
