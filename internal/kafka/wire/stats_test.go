package wire

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/test/wait"
)

func TestMetricsCountByListenerAndAPI(t *testing.T) {
	m := metric.New()
	inside := dial(t, serve(t, Config{Metrics: m, Name: "INSIDE"}))
	outside := dial(t, serve(t, Config{Metrics: m, Name: "OUTSIDE"}))
	for _, c := range []struct {
		conn io.ReadWriter
		key  int16
		n    int
	}{{inside, 3, 2}, {outside, 3, 1}, {outside, 18, 3}, {outside, 4000, 1}} {
		for range c.n {
			if _, err := c.conn.Write(frame(c.key, 0, 1, "body")); err != nil {
				t.Fatal(err)
			}
			response(t, c.conn)
		}
	}
	for _, line := range []string{
		`ottla_requests_total{api="Metadata",listener="INSIDE"} 2`,
		`ottla_requests_total{api="Metadata",listener="OUTSIDE"} 1`,
		`ottla_requests_total{api="ApiVersions",listener="OUTSIDE"} 3`,
		`ottla_requests_total{api="other",listener="OUTSIDE"} 1`,
		`ottla_connections{listener="INSIDE"} 1`,
		`ottla_network_bytes_total{direction="in",listener="INSIDE"} 8`,
		`ottla_network_bytes_total{direction="out",listener="INSIDE"} 24`,
	} {
		wait.Until(t, line, func() bool {
			w := httptest.NewRecorder()
			m.Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
			return strings.Contains(w.Body.String(), line+"\n")
		})
	}
}

func TestRequestsAreTimedUntilTheirResponsesAreOut(t *testing.T) {
	m := metric.New()
	c := dial(t, serve(t, Config{Metrics: m, Name: "L", Handler: handlerFunc(func(r *Request) {
		if r.Key == 1 {
			r.FromFollower()
		}
		if r.Key == 3 {
			r.Mute(time.Millisecond)
		}
		echo(r)
	})}))
	for _, key := range []int16{1, 3, 3} {
		if _, err := c.Write(frame(key, 0, 1, "body")); err != nil {
			t.Fatal(err)
		}
		response(t, c)
	}
	for _, line := range []string{
		`ottla_request_seconds_count{api="FetchFollower",listener="L"} 1`,
		`ottla_request_seconds_count{api="Metadata",listener="L"} 2`,
		`ottla_requests_total{api="Fetch",listener="L"} 1`,
		`ottla_requests_throttled_total{api="Metadata",listener="L"} 2`,
		`ottla_request_throttled_seconds_total{api="Metadata",listener="L"} 0.002`,
		`ottla_requests_outstanding{api="Metadata",listener="L"} 0`,
	} {
		wait.Until(t, line, func() bool {
			w := httptest.NewRecorder()
			m.Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
			return strings.Contains(w.Body.String(), line+"\n")
		})
	}
}

// After the first allTimed requests, one in 32 is timed.
func TestFewOfManyRequestsAreTimed(t *testing.T) {
	s := serve(t, Config{})
	timed := 0
	for range allTimed + 10*sampled {
		r := &Request{Key: 3}
		s.stats.request(r)
		if r.timed != nil {
			timed++
		}
	}
	if timed != allTimed+10 {
		t.Errorf("%d requests are timed, want %d", timed, allTimed+10)
	}
}
