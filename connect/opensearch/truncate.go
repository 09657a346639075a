package opensearch

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"ottla.dev/ottla/connect"
)

// scrollTimeout is how long the cluster keeps a search between two of its pages.
const scrollTimeout = "5m"

// cannotTruncate returns why the documents that precede a truncate event cannot be told from others, or "".
func (s *settings) cannotTruncate(r *connect.SinkRecord, t topicSettings) string {
	switch {
	case t.index != indexName(r.Origin.Topic):
		return "the index is not named after the topic, so it may have other documents too"
	case s.versionHeader != "":
		return "external.version.header leaves open which documents are older"
	}
	return ""
}

func (s *sink) skipTruncate(r *connect.SinkRecord, index, reason string) {
	s.losses.Report(r, lossTruncate, fmt.Sprintf("the truncate event in %v was skipped, because %s; index %s "+
		"keeps the rows that its table has lost, so delete them", r.Origin, reason, index))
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

// truncate deletes each document with the version of the event, so that a repeated event spares those of later
// records. A delete by query would remove them, and their versions would keep them from being written again.
func (s *sink) truncate(ctx context.Context, event *action) error {
	path := "/" + url.PathEscape(event.document.index)
	if _, err := s.page(ctx, path+"/_refresh", nil); err != nil {
		return err
	}
	query := object{"size": 1000, "_source": false, "sort": "_doc"}
	p, err := s.page(ctx, path+"/_search?scroll="+scrollTimeout, query)
	for err == nil && len(p.Hits.Hits) > 0 {
		var deletes []*action
		for _, hit := range p.Hits.Hits {
			a := &action{record: event.record, op: "delete", version: event.version, routing: hit.Routing, sweeps: true}
			a.document = document{index: event.document.index, id: hit.ID}
			a.setSource(nil)
			deletes = append(deletes, a)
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
