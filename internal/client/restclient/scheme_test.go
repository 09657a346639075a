package restclient

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestHTTPToAPortWithTLS(t *testing.T) {
	withTLS := httptest.NewTLSServer(nil)
	defer withTLS.Close()
	withAlert := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		_, _ = io.WriteString(conn, "\x15\x03\x03\x00\x02\x02P")
	}))
	defer withAlert.Close()
	for _, server := range []*httptest.Server{withTLS, withAlert} {
		e := Endpoint{URL: "http://" + server.Listener.Addr().String(), Transport: server.Client().Transport}
		if _, err := e.Call(t.Context(), http.MethodGet, "/", nil, nil); !errors.Is(err, ErrExpectsHTTPS) {
			t.Errorf("%s: got %v", server.URL, err)
		}
	}
}
