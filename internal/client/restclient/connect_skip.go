package restclient

import (
	"context"
	"net/http"

	"ottla.dev/ottla/internal/client/connectstatus"
)

// Skip has a sink go on without the record at which it holds a topic, or without all bad records of the topic.
func (c Connect) Skip(ctx context.Context, name, topic string, all bool) (connectstatus.Skip, error) {
	body := map[string]any{"topic": topic, "all": all}
	return fetch[connectstatus.Skip](ctx, c.Call, http.MethodPost, connectorPath(name, "/skip"), body)
}
