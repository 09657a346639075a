package copier

import (
	"context"
	"testing"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// BacklogFetcher returns a function that fetches from a broker as one backlog lane does.
func (c *Copier) BacklogFetcher(
	t *testing.T, standby mirror.Standby, broker int32,
) func(context.Context, fetch.Request) fetch.Result {
	t.Helper()
	l := newLink(c, standby, nil)
	t.Cleanup(l.close)
	if err := l.connectAll(); err != nil {
		t.Fatal(err)
	}
	var buffer []byte
	return func(ctx context.Context, req fetch.Request) fetch.Result {
		opts := fetch.Options{MaxBytes: readBytes}
		return l.sources[backlog].fetchInto(ctx, &buffer, broker, []fetch.Request{req}, opts)[0]
	}
}
