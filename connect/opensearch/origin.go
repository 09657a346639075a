package opensearch

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/loss"
)

// A topic that is created again reuses its offsets, so as versions they would lose against the earlier documents, and
// as IDs they would replace them. An index therefore keeps the IDs of its topics in the _meta of its mapping.

// originPrefix and the name of a topic are a member of _meta. docs/formats/connect.md has the format.
const originPrefix = "ottla_topic:"

// An origin is the topic whose offsets an index has.
type origin struct {
	ID       string `json:"id"`
	Accepted int64  `json:"accepted,omitempty"` // the value of loss.AcceptProperty when it was stored
}

// checkOrigin fails if the index of a record has the offsets of an earlier topic with the same name.
func (s *sink) checkOrigin(ctx context.Context, r *connect.SinkRecord, t *topic) error {
	id := r.Assignment.TopicID
	if id == [16]byte{} || t.checked[r.Origin.Topic] == id {
		return nil
	}
	own := origin{ID: base64.RawURLEncoding.EncodeToString(id[:])}
	own.Accepted, _ = strconv.ParseInt(strings.TrimSpace(s.cfg.Original()[loss.AcceptProperty]), 10, 64) // 0 if unset
	metas, err := s.readMeta(ctx, t.index)
	if err != nil {
		return fmt.Errorf("cannot read the mapping of index %s: %w", t.index, err)
	}
	member := originPrefix + r.Origin.Topic
	for index, meta := range metas {
		var stored origin
		_ = json.Unmarshal(meta[member], &stored) // an index without the member is adopted
		accepts := own.Accepted != 0 && own.Accepted != stored.Accepted
		switch {
		case stored.ID != "" && stored.ID != own.ID && !accepts:
			return fmt.Errorf("index %s has the documents of an earlier topic %s, whose offsets are in use again, so "+
				"records would be lost; delete the index or write to another one. To write to it anyway, %s",
				index, r.Origin.Topic, loss.HowToAccept(stored.Accepted))
		case stored.ID == "" || accepts:
			meta[member], _ = json.Marshal(own) // a string and a number always encode
			if err := s.writeMeta(ctx, index, meta); err != nil {
				return fmt.Errorf("cannot store the topic's ID in index %s: %w", index, err)
			}
		}
	}
	t.checked[r.Origin.Topic] = id
	return nil
}

// readMeta returns the _meta of each index that a name stands for. A user who may only write documents gets none.
func (s *sink) readMeta(ctx context.Context, name string) (map[string]fields, error) {
	resp, err := s.call(ctx, http.MethodGet, "/"+url.PathEscape(name)+"/_mapping", nil)
	if err != nil {
		return nil, err
	}
	var indexes map[string]struct {
		Mappings struct {
			Meta fields `json:"_meta"`
		}
	}
	if !resp.OK() || json.Unmarshal(resp.Body, &indexes) != nil {
		s.env.Log.Warn("cannot read the mapping, so a recreated topic shows only as version conflicts",
			"index", name, "error", failure(resp))
		return nil, nil
	}
	metas := map[string]fields{}
	for index, found := range indexes {
		if metas[index] = found.Mappings.Meta; metas[index] == nil {
			metas[index] = fields{}
		}
	}
	return metas, nil
}

// writeMeta replaces the _meta of an index, unless the user may not or the index is read-only.
func (s *sink) writeMeta(ctx context.Context, index string, meta fields) error {
	resp, err := s.call(ctx, http.MethodPut, "/"+url.PathEscape(index)+"/_mapping", object{"_meta": meta})
	if err == nil && !resp.OK() {
		s.env.Log.Warn("cannot store the topic's ID, so a recreated topic shows only as version conflicts",
			"index", index, "error", failure(resp))
	}
	return err
}
