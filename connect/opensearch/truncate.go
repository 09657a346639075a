package opensearch

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
)

// scrollTimeout is how long the cluster keeps a search between two of its pages.
const scrollTimeout = "5m"

// maxPendingDeletes limits the memory of a truncation.
const maxPendingDeletes = 2000

// truncate applies a truncate event.
func (s *sink) truncate(ctx context.Context, event *action) error {
	r := event.record
	isUnordered, err := badrecord.IsUnordered(ctx, s.task, r)
	mode := s.cfg.String(truncateProperty)
	var obstacle string
	switch {
	case err != nil:
	case s.versionHeader != "":
		obstacle = "external.version.header leaves open which documents are older"
	case !isUnordered && event.document.index == indexName(r.Origin.Topic):
		err = s.empty(ctx, event)
	// Otherwise the index may have the later rows of other partitions, or the documents of other topics.
	case mode == "skip" && isUnordered:
		obstacle = "the topic has several partitions, and " + truncateProperty + " is skip"
	case mode == "skip":
		obstacle = "the index is not named after the topic, and " + truncateProperty + " is skip"
	default:
		obstacle, err = s.truncations.Apply(ctx, r, &remover{sink: s, event: event})
	}
	switch {
	case err != nil:
		return fmt.Errorf("cannot empty index %s for a truncate event: %w", event.document.index, err)
	case obstacle == "":
		s.losses.Truncate(r)
		return nil
	}
	problem := fmt.Sprintf("the truncate event in %v cannot be applied, because %s; index %s keeps rows that its "+
		"table has lost, so delete them", r.Origin, obstacle, event.document.index)
	if mode == "fail" {
		return fmt.Errorf("%s, and set %s=warn to continue", problem, truncateProperty)
	}
	s.losses.Report(r, lossTruncate, problem)
	return nil
}

// sweep returns the delete of a document for a truncate event. It has the version of the event, so that a repeated
// event spares the documents of later records.
func sweep(event *action, doc document, routing string) *action {
	a := &action{record: event.record, document: doc, op: "delete", routing: routing, sweeps: true}
	a.version = event.version
	a.setSource(nil)
	return a
}

// remover implements badrecord.Remover.
type remover struct {
	*sink
	event   *action
	pending []*action
}

func (m *remover) Remove(ctx context.Context, r *connect.SinkRecord) (obstacle string, err error) {
	t, err := m.topic(r)
	if err != nil {
		return "", nil // the record has no index
	}
	if a, _, _ := m.action(r, t); a != nil && a.source != nil { // an invalid record has written nothing
		m.pending = append(m.pending, sweep(m.event, a.document, a.routing))
	}
	if len(m.pending) >= maxPendingDeletes {
		err = m.Flush(ctx)
	}
	return "", err
}

func (m *remover) Flush(ctx context.Context) error {
	deletes := m.pending
	m.pending = nil
	return m.writeShares(ctx, deletes)
}

// page is a part of a search's result.
type page struct {
	ScrollID string               `json:"_scroll_id"`
	TimedOut bool                 `json:"timed_out"`
	Shards   struct{ Failed int } `json:"_shards"`
	Hits     struct {
		Hits []struct {
			ID      string `json:"_id"`
			Routing string `json:"_routing"`
		}
	}
}

// empty deletes the documents of an index one by one. A delete by query would also remove those of later records if
// the event is repeated, and their versions would keep them from being written again.
func (s *sink) empty(ctx context.Context, event *action) error {
	path := "/" + url.PathEscape(event.document.index)
	if _, err := s.page(ctx, path+"/_refresh", nil); err != nil {
		return err
	}
	query := object{"size": 1000, "_source": false, "sort": "_doc"}
	p, err := s.page(ctx, path+"/_search?scroll="+scrollTimeout, query)
	for err == nil && len(p.Hits.Hits) > 0 {
		var deletes []*action
		for _, hit := range p.Hits.Hits {
			deletes = append(deletes, sweep(event, document{index: event.document.index, id: hit.ID}, hit.Routing))
		}
		if err := s.writeShares(ctx, deletes); err != nil {
			return err
		}
		p, err = s.page(ctx, "/_search/scroll", object{"scroll": scrollTimeout, "scroll_id": p.ScrollID})
	}
	if err == nil {
		_, _ = s.call(ctx, http.MethodDelete, "/_search/scroll", object{"scroll_id": p.ScrollID}) // it also expires
	}
	return err
}

// page sends a request that must succeed on all shards.
func (s *sink) page(ctx context.Context, path string, body any) (p page, _ error) {
	resp, err := s.call(ctx, http.MethodPost, path, body)
	switch {
	case err != nil:
		return p, err
	case !resp.OK() || json.Unmarshal(resp.Body, &p) != nil:
		return p, failure(resp)
	case p.TimedOut || p.Shards.Failed > 0:
		return p, fmt.Errorf("the request timed out, or failed on %d shards", p.Shards.Failed)
	}
	return p, nil
}
