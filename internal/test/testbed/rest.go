package testbed

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"testing"

	"ottla.dev/ottla/internal/test/wait"
)

// REST is a client of a Connect worker's REST interface, Java's or Ottla's.
type REST struct {
	TB  testing.TB
	URL string
}

// Try sends body as JSON, unless it is nil, and decodes the response into result, unless that is
// nil. A status of 300 or above is an error.
func (r REST) Try(method, path string, body, result any) error {
	var text []byte
	if body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(r.TB.Context(), method, r.URL+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if text, err = io.ReadAll(resp.Body); err != nil {
		return err
	}
	if resp.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(text, result)
}

// Do is Try, but fails the test on an error.
func (r REST) Do(method, path string, body, result any) {
	r.TB.Helper()
	check(r.TB, r.Try(method, path, body, result))
}

// Put creates or updates a connector and waits until it has tasks and all of them run. It fails
// the test at once if one has failed.
func (r REST) Put(name string, config map[string]string) {
	r.TB.Helper()
	path := "/connectors/" + url.PathEscape(name)
	r.Do("PUT", path+"/config", config, nil)
	wait.For(r.TB, "the tasks of "+name+" run", func() error {
		var status struct {
			Connector struct{ State, Trace string }
			Tasks     []struct{ State, Trace string }
		}
		if err := r.Try("GET", path+"/status", nil, &status); err != nil {
			return err
		}
		for _, s := range append(status.Tasks, status.Connector) {
			if s.State == "FAILED" {
				r.TB.Fatalf("connector %s failed: %.3000s", name, s.Trace)
			}
			if s.State != "RUNNING" || len(status.Tasks) == 0 {
				return fmt.Errorf("the status is %+v", status)
			}
		}
		return nil
	})
}
