package remote_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ottla.dev/ottla/internal/worker/remote"
)

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func respond(code int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/elsewhere")
		w.WriteHeader(code)
		fmt.Fprint(w, body)
	}
}

func list(t *testing.T, cfg remote.Config) error {
	c := remote.New(cfg)
	defer c.Close()
	return c.Read(t.Context(), func(ctx context.Context, s *remote.Session) error {
		_, err := s.Infos(ctx)
		return err
	})
}

func TestAnUnusableResponseIsAnOutageAndTheNextURLIsTried(t *testing.T) {
	good := serve(t, respond(http.StatusOK, "{}"))
	for want, handler := range map[string]http.HandlerFunc{
		"is not healthy: not yet":  respond(http.StatusServiceUnavailable, `{"status":"starting","message":"not yet"}`),
		"it is starting, or":       respond(http.StatusNotFound, `{"error_code":404,"message":"HTTP 404 Not Found"}`),
		"HTTP 502":                 respond(http.StatusBadGateway, "<html>"),
		"HTTP 302":                 respond(http.StatusFound, ""),
		"unexpected response":      respond(http.StatusOK, "<html>"),
		"ottla.connect.java.user":  respond(http.StatusUnauthorized, "User cannot access the resource."),
		"it is an Ottla worker; o": respond(http.StatusLoopDetected, ""),
	} {
		bad := serve(t, handler)
		err := list(t, remote.Config{URLs: []string{bad}, Timeout: time.Minute})
		if !errors.As(err, new(remote.Unavailable)) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an outage with %q", err, want)
		}
		if err := list(t, remote.Config{URLs: []string{bad, good}, Timeout: time.Minute}); err != nil {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestAHangingWorkerTimesOut(t *testing.T) {
	hanging := serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	var outage remote.Unavailable
	err := list(t, remote.Config{URLs: []string{hanging}, Timeout: 10 * time.Millisecond})
	if !errors.As(err, &outage) || !outage.TimedOut {
		t.Errorf("got %v, want a timeout", err)
	}
}

func TestRedact(t *testing.T) {
	var down atomic.Bool
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusBadGateway)
		} else if r.URL.Path == "/connector-plugins/Mask/config" {
			fmt.Fprint(w, `[{"name":"salt","type":"PASSWORD"}]`)
		}
	})
	c := remote.New(remote.Config{Timeout: time.Minute, URLs: []string{url}})
	defer c.Close()
	config := map[string]string{
		"transforms": "m", "transforms.m.type": "Mask", "transforms.m.salt": "secret-1", "port": "${env:PORT}",
	}
	redact := func(text string) string {
		s, err := c.Open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		down.Store(text == "secret-1")
		return s.Redact(t.Context(), config, text)
	}
	got := redact("secret-1; Invalid value secret-2 for configuration port: no; db://me:secret-3@")
	if want := "[hidden]; Invalid value [hidden] for configuration port: no; db://me:[hidden]@"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := redact("secret-1"); !strings.Contains(got, "withheld") {
		t.Errorf("without the definitions: %q", got)
	}
}

func TestARequestIsRepeatedAfterARebalance(t *testing.T) {
	for _, c := range []struct {
		code    int
		message string
		want    int32 // requests
	}{
		{http.StatusConflict, "Cannot complete request because of a conflicting operation (e.g. worker rebalance)", 2},
		{http.StatusInternalServerError, "Request cannot be completed because a rebalance is expected", 2},
		{http.StatusConflict, "Connector rebalance already exists", 1},
		{http.StatusInternalServerError, "Request timed out", 1},
	} {
		var requests atomic.Int32
		url := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/connectors" && requests.Add(1) == 1 {
				respond(c.code, fmt.Sprintf(`{"error_code":%d,"message":%q}`, c.code, c.message))(w, r)
				return
			}
			fmt.Fprint(w, "{}")
		})
		err := list(t, remote.Config{URLs: []string{url}, Timeout: time.Minute})
		if got := requests.Load(); got != c.want || (err == nil) != (c.want == 2) {
			t.Errorf("%s: got %d requests and the error %v, want %d requests", c.message, got, err, c.want)
		}
	}
}
