package remote

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/store"
)

const (
	maxResponse = 64 << 20
	noRoute     = "it is starting, or is not the REST interface of Kafka Connect"
	// A Java worker rejects some requests during a rebalance. Do repeats them every rebalanceRetry, for up
	// to rebalanceWait.
	rebalanceRetry = 200 * time.Millisecond
	rebalanceWait  = 30 * time.Second
)

// Session sends a series of REST requests to one Java worker, which Cluster has found healthy. It separates two kinds
// of failure. An error in Kafka Connect's JSON format is a Rejection of the request. Anything else, such as a proxy's
// HTML page with status 404, makes the worker Unavailable, and so is never mistaken for "the connector does not exist".
type Session struct {
	cluster     *Cluster
	url         string
	definitions map[string]connect.ConfigDef // a cache for Redact, by plugin class
}

// ConnectorPath returns the path of a connector's resource, such as "/status".
func ConnectorPath(name, resource string) string { return "/connectors/" + segment(name) + resource }

// Addressable reports whether a connector's name can be used in a URL path. A Java worker creates connectors with other
// names too, but then rejects every request for them.
func Addressable(name string) bool {
	return strings.Trim(name, ".") != "" && !strings.ContainsAny(name, `/\%`)
}

// PluginPath returns the path of a plugin's resource, such as "/config".
func PluginPath(class, resource string) string {
	return "/connector-plugins/" + segment(class) + resource
}

// segment escapes a name as a path segment. A name such as ".." would select another resource, so its dots are escaped
// too.
func segment(name string) string {
	if strings.Trim(name, ".") == "" {
		return strings.Repeat("%2E", len(name))
	}
	return url.PathEscape(name)
}

// Get is Do for a GET request.
func (s *Session) Get(ctx context.Context, path string, result any) error {
	_, err := s.Do(ctx, http.MethodGet, path, nil, result)
	return err
}

// Do sends a request, with body as JSON unless it is nil, and returns the status code. If result is not nil and the
// response has a body, Do decodes the body into result.
func (s *Session) Do(ctx context.Context, method, path string, body, result any) (int, error) {
	var sent []byte
	if body != nil {
		var err error
		if sent, err = json.Marshal(body); err != nil {
			return 0, err
		}
	}
	var code int
	var err error
	for range retry.Every(rebalanceRetry).Within(rebalanceWait).Loop(ctx) {
		var text []byte
		code, text, err = s.send(ctx, method, path, sent)
		if err != nil {
			return 0, s.failure(ctx, method, err)
		}
		if err = s.decode(code, text, result); !isRebalance(err) {
			break
		}
	}
	return code, err
}

// isRebalance reports whether a Java worker has rejected a request because of a rebalance. Most resources then respond
// with a 409, as they do for a name that is already taken. The others respond with a 500 and the exception's message.
func isRebalance(err error) bool {
	var rejection Rejection
	if !errors.As(err, &rejection) {
		return false
	}
	if rejection.Code == http.StatusInternalServerError {
		return strings.HasSuffix(rejection.Message, "because a rebalance is expected")
	}
	return rejection.Code == http.StatusConflict && !strings.HasSuffix(rejection.Message, "already exists")
}

func (s *Session) send(ctx context.Context, method, path string, body []byte) (int, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set(ForwardedHeader, "true")
	if cfg := s.cluster.cfg; cfg.User != "" {
		req.SetBasicAuth(cfg.User, cfg.Password)
	}

	// Unlike an http.Client, a transport follows no redirect, so secrets go only to this URL.
	resp, err := s.cluster.transport.RoundTrip(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	return resp.StatusCode, text, err
}

// failure returns the error for a request that got no response.
func (s *Session) failure(ctx context.Context, method string, err error) Unavailable {
	failure := s.unavailable("%v", err)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		failure = s.unavailable("no response in time")
		failure.TimedOut = true
	}
	if method != http.MethodGet {
		failure.Cause += "; the request may still take effect"
	}
	return failure
}

// decode parses a successful response into result, and turns any other into a Rejection or an Unavailable.
func (s *Session) decode(code int, text []byte, result any) error {
	const notConnect = "; is it the REST interface of Kafka Connect?"
	var failure struct {
		Code            int `json:"error_code"`
		Status, Message string
	}
	switch {
	case code >= http.StatusOK && code < http.StatusMultipleChoices:
		if result != nil && len(text) > 0 && json.Unmarshal(text, result) != nil {
			return s.unavailable("unexpected response" + notConnect)
		}
		return nil
	case code == http.StatusLoopDetected:
		return s.unavailable("it is an Ottla worker; ottla.connect.java.url must name workers of Kafka Connect")
	case code == http.StatusUnauthorized:
		return s.unavailable("authentication failed; check ottla.connect.java.user and ottla.connect.java.password")
	case json.Unmarshal(text, &failure) != nil || failure.Code == 0 && failure.Status == "":
		return s.unavailable("it responded with HTTP %d %s"+notConnect, code, http.StatusText(code))
	case failure.Message == "": // Java sends null for an exception without a message
		failure.Message = http.StatusText(code)
	}
	return Rejection{Code: code, Message: failure.Message}
}

// Info is the response to GET /connectors/NAME.
type Info struct {
	Name   string            `json:"name"`
	Config map[string]string `json:"config"`
	Tasks  []json.RawMessage `json:"tasks"`
	Type   string            `json:"type"`

	// Only Ottla has these.
	Runtime     string `json:"runtime"`
	Unreachable bool   `json:"unreachable,omitempty"` // the config and the tasks are unknown
}

// Connector is an element of the list of connectors.
type Connector struct {
	Info   Info
	Status connectstatus.Status
}

// Info returns the config and the tasks of a connector.
func (s *Session) Info(ctx context.Context, name string) (Info, error) {
	info := Info{Runtime: connectstatus.Java}
	err := s.Get(ctx, ConnectorPath(name, ""), &info)
	if IsNotFound(err) && !strings.Contains(err.Error(), name) { // the route is missing, and not the connector
		return info, s.unavailable(noRoute)
	}
	return info, err
}

// Infos returns all connectors, without their statuses.
func (s *Session) Infos(ctx context.Context) (map[string]Connector, error) {
	var all map[string]Connector
	if err := s.Get(ctx, "/connectors?expand=info", &all); IsNotFound(err) {
		return nil, s.unavailable(noRoute)
	} else if err != nil {
		return nil, err
	}
	for name, c := range all {
		c.Info.Runtime = connectstatus.Java
		all[name] = c
		if c.Info.Name == "" { // it was deleted while the worker wrote the list
			delete(all, name)
		}
	}
	return all, nil
}

// AddStatuses sets the statuses of connectors that Infos has returned.
func (s *Session) AddStatuses(ctx context.Context, all map[string]Connector) error {
	var expanded map[string]Connector
	if err := s.Get(ctx, "/connectors?expand=status", &expanded); err != nil {
		return err
	}
	for name, c := range all {
		c.Status = s.Present(ctx, c.Info, expanded[name].Status)
		all[name] = c
	}
	return nil
}

// Status returns the status of a connector.
func (s *Session) Status(ctx context.Context, info Info) (status connectstatus.Status, _ error) {
	if err := s.Get(ctx, ConnectorPath(info.Name, "/status"), &status); err != nil && !IsNotFound(err) {
		return status, err
	}
	return s.Present(ctx, info, status), nil
}

// Present converts a status of the Java cluster to the form that Ottla shows, without secrets. status is the zero value
// for a connector that has not started yet, because Java reports no status for it.
func (s *Session) Present(ctx context.Context, info Info, status connectstatus.Status) connectstatus.Status {
	status.Name = info.Name
	status.Type = info.Type
	status.Runtime = connectstatus.Java
	status.Connector.State = cmp.Or(status.Connector.State, store.Unassigned)
	status.Connector.Trace = s.Redact(ctx, info.Config, status.Connector.Trace)
	status.Tasks = append([]connectstatus.TaskStatus{}, status.Tasks...)
	for i, task := range status.Tasks {
		status.Tasks[i].Trace = s.Redact(ctx, info.Config, task.Trace)
	}
	return status
}
