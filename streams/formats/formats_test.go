package formats

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

func TestSchemaIDInHeader(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/schemas/ids/1":
			_, _ = io.WriteString(w, `{"schema":"\"long\""}`)
		case "/schemas/ids/2":
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer server.Close()
	serde := Auto[int64](NewRegistry(server.URL, server.Client()), "t-value").(*autoSerde[int64])
	read := func(id byte) (n int64, err error) {
		headers := []topology.Header{{Key: "__value_schema_id", Value: []byte{0, 0, 0, 0, id}}}
		err = serde.DecodeRecord(&topology.Record{Value: []byte{84}, Headers: headers}, false, &n)
		return n, err
	}
	if n, err := read(1); n != 42 || err != nil {
		t.Errorf("got %d, %v; want 42", n, err)
	}
	if _, err := read(2); !errors.Is(err, graph.ErrUnavailable) {
		t.Errorf("with a failing registry: got %v", err)
	}
	if _, err := read(3); err == nil || errors.Is(err, graph.ErrUnavailable) {
		t.Errorf("with an unknown schema: got %v", err)
	}
}
