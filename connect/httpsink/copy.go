package httpsink

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// If the URL has ${key}, the API keeps a resource for each key, which is a copy of the topic. This file keeps such a
// copy from having rows that were deleted or truncated, and from losing a large value to its placeholder.

const (
	nullProperty     = "behavior.on.null.values"
	truncateProperty = "ottla.apply.truncations"
)

var errUndecided = errors.New("the record is a tombstone; set behavior.on.null.values=delete to send DELETE to its " +
	"URL, or behavior.on.null.values=ignore to keep its resource")

// earlierDeletes keep an existing connector from stopping at a tombstone, and from deleting at a truncate event.
func earlierDeletes() []connect.EarlierDefault {
	hasKeyedURL := func(c connect.Config) bool { return strings.Contains(c.String("http.api.url"), "${key}") }
	return []connect.EarlierDefault{
		{
			Version:  1,
			Property: nullProperty,
			Value:    "ignore",
			Applies:  hasKeyedURL,
			Risk:     "the API keeps the resources of deleted keys",
		},
		{
			Version:  1,
			Property: truncateProperty,
			Value:    "false",
			Applies:  func(c connect.Config) bool { return hasKeyedURL(c) && c.String(nullProperty) == "delete" },
			Risk:     "the API keeps the resources of truncated rows",
		},
	}
}

// NeedsAllRows implements connect.TableSink. The API may have the earlier rows from elsewhere.
func (s *sink) NeedsAllRows(context.Context, string) (bool, error) { return false, nil }

// TakesTruncations reports whether the sink applies truncate events.
func (s *sink) TakesTruncations(string) bool { return s.truncates }

func scan(value any) change.Fields[any] {
	return change.Scan(cdc.Values{}, cdc.Values{}.Items(value))
}

func (s *sink) isTruncation(r *connect.SinkRecord) bool {
	if !s.TakesTruncations(r.Origin.Topic) {
		return false
	}
	fields := scan(r.Value)
	return fields.IsEnvelope() && fields.Code == change.Truncated
}

// isRedundant reports whether a record is a tombstone that needs no choice of the user, because the API has just got
// the delete event of its key. It must be called for each record in turn.
func (s *sink) isRedundant(ctx context.Context, r *connect.SinkRecord) (bool, error) {
	if !s.asksOnNull {
		return false, nil
	}
	tp := r.Origin.TopicPartition
	previous := s.previous[tp]
	s.previous[tp] = r
	if r.Value != nil {
		return false, nil
	}
	rereader, canReread := s.task.(connect.Rereader)
	if canReread && (previous == nil || previous.Origin.Offset >= r.Origin.Offset) { // the task has started here
		const lookBehind = 16 // the marker of a transaction may be between the two
		from := max(r.Origin.Offset-lookBehind, 0)
		_, err := rereader.Reread(ctx, tp, from, r.Origin.Offset, func(earlier *connect.SinkRecord) error {
			previous = earlier
			return nil
		})
		if err != nil {
			return false, fmt.Errorf("cannot read the record before the tombstone in %v: %w", r.Origin, err)
		}
	}
	return previous != nil && text(previous.Key) == text(r.Key) && isDeleteEvent(previous.Value), nil
}

// isDeleteEvent also reads an event that a converter has left as text.
func isDeleteEvent(value any) bool {
	if isText(value) {
		value, _ = convert.ParseJSON([]byte(text(value))) // other text is no event
		members, _ := value.(connect.Map)
		if payload, isWrapped := members.Get("payload"); isWrapped {
			value = payload
		}
	}
	fields := scan(value)
	return fields.IsEnvelope() && fields.Code == change.Deleted
}

// checkWhole returns an error if a captured row would replace a large value of its resource with the placeholder.
func (s *sink) checkWhole(r *connect.SinkRecord) error {
	if !s.hasKeyedURL || !s.converts() || r.KeySchema == nil || r.ValueSchema == nil ||
		!change.IsRowSchema(r.KeySchema.Name, r.ValueSchema.Name) {
		return nil
	}
	var values cdc.Values
	for c, name, ok := values.Next(values.Items(r.Value)); ok; c, name, ok = values.Next(c) {
		if change.IsUnchanged(values, &s.placeholder, values.Item(c)) {
			return fmt.Errorf("the row lacks the unchanged value of column %q; set REPLICA IDENTITY FULL on the "+
				"source table, skip the record, and run `ottla connect snapshot`", name)
		}
	}
	return nil
}

// truncate sends DELETE for each key that precedes a truncate event.
func (s *sink) truncate(ctx context.Context, event entry) error {
	obstacle, err := s.truncations.Apply(ctx, event.record, &remover{sink: s, event: event, urls: map[string]bool{}})
	if err != nil || obstacle == "" {
		return err
	}
	cause := fmt.Errorf("the truncate event cannot be applied, because %s; delete the rows yourself, and set %s=false",
		obstacle, truncateProperty)
	return s.deliver(ctx, &batch{entries: []entry{event}, err: cause})
}

// remover implements badrecord.Remover.
type remover struct {
	*sink
	event entry
	urls  map[string]bool // that it has recently deleted
}

func (m *remover) Remove(ctx context.Context, r *connect.SinkRecord) (obstacle string, err error) {
	const maxURLs = 100_000
	var url string
	if r, err = m.convert(r); err == nil {
		url, err = m.url.expand(r)
	}
	if err != nil || m.urls[url] { // a record without a URL has not been sent
		return "", nil
	}
	if len(m.urls) >= maxURLs {
		clear(m.urls)
	}
	m.urls[url] = true
	to := destination{method: http.MethodDelete, url: url}
	_, err = m.send(ctx, &batch{destination: to, entries: []entry{m.event}})
	return "", err
}

func (m *remover) Flush(context.Context) error { return nil }
