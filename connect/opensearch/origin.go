package opensearch

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"ottla.dev/ottla/connect"
)

// A topic that is created again reuses its offsets, so as versions they would lose against the earlier documents, and
// as IDs they would replace them. So would the offsets of a key that has moved to an added partition. An index
// therefore keeps a generation for each topic in the _meta of its mapping, which is part of those versions and IDs.

// originPrefix and the name of a topic are a member of _meta. docs/formats/connect.md has the format.
const originPrefix = "ottla_topic:"

const (
	// offsetBits is the size of the offset in a version. The generation is above it.
	offsetBits    = 50
	maxGeneration = 1<<(63-offsetBits) - 1
)

// An origin is the topic whose offsets an index has.
type origin struct {
	ID         string `json:"id"`
	Generation int64  `json:"generation,omitempty"`
	Partitions int32  `json:"partitions,omitempty"`
	// Named means that IDs have the topic's name in Kafka, because transforms may give other topics its new name too.
	Named bool `json:"named,omitempty"`

	topicID [16]byte
}

// checkOrigin compares the topic of a record with the one that its index knows, and reports whether the record's
// version or ID changes. It looks at the index once for each topic, and again after a version conflict.
func (s *sink) checkOrigin(ctx context.Context, r *connect.SinkRecord, t *topic, conflicts bool) (bool, error) {
	id := r.Assignment.TopicID
	before := t.origins[r.Origin.Topic]
	if id == [16]byte{} || before.topicID == id && !conflicts {
		return false, nil
	}
	metas, err := s.readMeta(ctx, t.index)
	if err != nil {
		return false, fmt.Errorf("cannot read the mapping of index %s: %w", t.index, err)
	}
	member := originPrefix + r.Origin.Topic
	stored := storedOrigin(metas, member)
	if before.topicID == id && stored.ID != before.ID && stored.Generation > before.Generation {
		return false, nil // this task still has records of the earlier topic, which must lose
	}
	own, err := s.nextOrigin(ctx, r, stored, conflicts)
	if err != nil {
		return false, err
	}
	if own.Generation > maxGeneration {
		return false, fmt.Errorf("index %s has had %d generations of topic %s, which is the limit; write to a new index",
			t.index, maxGeneration, r.Origin.Topic)
	}
	if len(metas) == 0 { // no other task or restart would know the origin
		own = origin{}
	}
	text, _ := json.Marshal(own) // strings and numbers always encode
	for index, meta := range metas {
		if parseOrigin(meta[member]) == own {
			continue
		}
		meta[member] = text
		if err := s.writeMeta(ctx, index, meta); err != nil {
			return false, fmt.Errorf("cannot store the topic's ID in index %s: %w", index, err)
		}
	}
	own.topicID = id
	t.origins[r.Origin.Topic] = own
	return own.Generation != before.Generation || own.Named != before.Named, nil
}

func parseOrigin(member json.RawMessage) (o origin) {
	_ = json.Unmarshal(member, &o) // an index without the member is adopted
	return o
}

// storedOrigin returns the latest origin in the indexes of an alias or a data stream. An index that a rollover has
// created has none yet.
func storedOrigin(metas map[string]fields, member string) (latest origin) {
	for _, meta := range metas {
		if o := parseOrigin(meta[member]); o.ID != "" && (latest.ID == "" || o.Generation > latest.Generation) {
			latest = o
		}
	}
	return latest
}

// nextOrigin returns the origin for a record's topic. Tasks that find the same stored origin get the same result.
func (s *sink) nextOrigin(ctx context.Context, r *connect.SinkRecord, stored origin, conflicts bool) (origin, error) {
	own := stored
	own.ID = base64.RawURLEncoding.EncodeToString(r.Assignment.TopicID[:])
	if counter, canCount := s.task.(connect.PartitionCounter); canCount {
		if own.ID != stored.ID || stored.Partitions == 0 || conflicts {
			var err error
			if own.Partitions, err = counter.CountPartitions(ctx, r.Origin.Topic); err != nil {
				return own, fmt.Errorf("cannot count the partitions of topic %s: %w", r.Origin.Topic, err)
			}
		}
	}
	switch {
	case stored.ID == "":
		properties := s.cfg.Original()
		hasOthers := properties["topics.regex"] != "" || strings.Contains(properties["topics"], ",")
		own.Named = hasOthers && !strings.Contains(r.Topic, r.Origin.Topic)
	case stored.ID != own.ID, stored.Partitions != 0 && stored.Partitions < own.Partitions:
		own.Generation++
	}
	return own, nil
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
