package opensearch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

const (
	maxResponseBytes = 16 << 20
	avoidTime        = 30 * time.Second // for which a node that failed is not tried first
)

// cluster sends requests to the nodes in turn. It is safe for concurrent use.
type cluster struct {
	*settings
	http    *httpclient.Client
	backoff httpclient.Backoff
	turn    atomic.Uint32
	failed  []atomic.Pointer[time.Time] // when each node last failed
	retried func(cause error)           // called before each wait
}

func newCluster(s *settings, retried func(error)) *cluster {
	backoff := httpclient.Backoff{Retries: int(s.cfg.Int("max.retries")), Initial: s.cfg.Millis("retry.backoff.ms")}
	return &cluster{
		settings: s,
		http:     httpclient.New(s.client),
		backoff:  backoff,
		retried:  retried,
		failed:   make([]atomic.Pointer[time.Time], len(s.nodes)),
	}
}

// next returns the index of the node to try first.
func (c *cluster) next() (i int) {
	for range c.nodes {
		i = int(c.turn.Add(1) % uint32(len(c.nodes)))
		if at := c.failed[i].Load(); at == nil || time.Since(*at) > avoidTime {
			break
		}
	}
	return i
}

// send returns the first response that is not a transient failure. r.URL is a path. abandoned is called for each
// attempt that the cluster may still be working on.
func (c *cluster) send(ctx context.Context, r httpclient.Request, abandoned func()) (*httpclient.Response, error) {
	path := r.URL
	header := r.Header
	first := c.next()
	r.MaxResponse = maxResponseBytes
	for attempt := range retry.Every(0).Loop(ctx) {
		i := (first + attempt.Number - 1) % len(c.nodes)
		n := c.nodes[i]
		r.URL = n.url + path
		r.Header = maps.Clone(header)
		if n.authorization != "" {
			r.Header.Set("Authorization", n.authorization)
		}
		resp, err := c.attempt(ctx, r, abandoned)
		if err == nil && !httpretry.Transient(resp.Status) {
			return resp, nil
		}
		if err == nil {
			err = resp.Err()
		}
		c.failed[i].Store(new(time.Now()))
		// A retry is one attempt on every node.
		switch retries := (attempt.Number - 1) / len(c.nodes); {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case attempt.Number%len(c.nodes) != 0:
		case retries >= c.backoff.Retries:
			return nil, fmt.Errorf("%w (after %d retries)", err, retries)
		default:
			c.retried(err)
			attempt.SetPause(c.backoff.Delay(retries, resp, time.Now()))
		}
	}
	return nil, ctx.Err()
}

func (c *cluster) attempt(ctx context.Context, r httpclient.Request, abandoned func()) (*httpclient.Response, error) {
	var sent atomic.Bool
	trace := &httptrace.ClientTrace{WroteRequest: func(info httptrace.WroteRequestInfo) { sent.Store(info.Err == nil) }}
	start := time.Now()
	resp, err := c.http.Do(httptrace.WithClientTrace(ctx, trace), r)
	timedOut := err != nil && sent.Load() && time.Since(start) >= c.client.Timeout
	if timedOut || (err == nil && resp.Status == http.StatusGatewayTimeout) {
		abandoned()
	}
	return resp, err
}

// call sends body as JSON, unless it is nil.
func (c *cluster) call(ctx context.Context, method, path string, body any) (_ *httpclient.Response, err error) {
	r := httpclient.Request{Method: method, URL: path, Header: http.Header{}}
	if body != nil {
		r.Header.Set("Content-Type", "application/json")
		if r.Body, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	return c.send(ctx, r, func() {})
}

// failure describes a response with an unexpected status.
func failure(resp *httpclient.Response) error {
	err := resp.Err()
	if c := causeOf(resp); c.Type != "" {
		err = fmt.Errorf("HTTP %d from %s: %s", resp.Status, resp.Origin, resp.Redact(c.Error()))
	}
	switch resp.Status {
	case http.StatusUnauthorized:
		return fmt.Errorf("authentication failed: %w; check connection.username and connection.password", err)
	case http.StatusForbidden:
		return fmt.Errorf("%w; check the user's privileges and the index's blocks", err)
	}
	return err
}

// cause is an error in a response of the cluster.
type cause struct {
	Type, Reason string
	CausedBy     *cause `json:"caused_by"`
}

func (c *cause) Error() string {
	text := fmt.Sprintf("%.100s: %.1000s", c.Type, c.Reason)
	if c.CausedBy != nil {
		text += fmt.Sprintf(": %.500s", c.CausedBy.Reason)
	}
	return text
}

func causeOf(resp *httpclient.Response) *cause {
	var body struct{ Error cause }
	_ = json.Unmarshal(resp.Body, &body) // a proxy's response need not be JSON
	return &body.Error
}

func (c *cluster) exists(ctx context.Context, path string) (bool, error) {
	resp, err := c.call(ctx, http.MethodHead, path, nil)
	if err != nil {
		return false, err
	}
	if !resp.OK() && resp.Status != http.StatusNotFound {
		return false, failure(resp)
	}
	return resp.OK(), nil
}

// put creates or changes a resource. It is no error if another task has just created it.
func (c *cluster) put(ctx context.Context, path string, body any) error {
	resp, err := c.call(ctx, http.MethodPut, path, body)
	if err == nil && !resp.OK() && causeOf(resp).Type != "resource_already_exists_exception" {
		return failure(resp)
	}
	return err
}

// create makes sure that an index, alias or data stream exists.
func (c *cluster) create(ctx context.Context, name string) error {
	path := "/" + url.PathEscape(name)
	switch found, err := c.exists(ctx, path); {
	case found || err != nil:
		return err
	case c.existing:
		return fmt.Errorf("it does not exist; create it, or correct %s", c.renamesProperty)
	case !c.stream:
		return c.put(ctx, path, nil)
	case c.templates:
		if err := c.createTemplate(ctx, name); err != nil {
			return fmt.Errorf("index template: %w", err)
		}
	}
	err := c.put(ctx, "/_data_stream"+path, nil)
	if lacksTemplate(err) {
		return fmt.Errorf("%w; create an index template with a data_stream object whose index_patterns match the name",
			err)
	}
	return err
}

func (c *cluster) createTemplate(ctx context.Context, stream string) error {
	path := "/_index_template/" + url.PathEscape(stream+"-connector-data-stream-template")
	if c.template != "" {
		path = "/_index_template/" + url.PathEscape(c.template)
	}
	if found, err := c.exists(ctx, path); found || err != nil {
		return err
	}
	options := object{}
	if c.streamTimestamp != timestampField { // Elasticsearch does not have the option
		options["timestamp_field"] = object{"name": c.streamTimestamp}
	}
	return c.put(ctx, path, object{"index_patterns": []string{stream}, "priority": 200, "data_stream": options})
}

// readMappings returns the mapping of each index that a name stands for. isComplete is false if they are too long.
func (c *cluster) readMappings(ctx context.Context, name string) (mappings []object, isComplete bool, _ error) {
	resp, err := c.call(ctx, http.MethodGet, "/"+url.PathEscape(name)+"/_mapping", nil)
	if err != nil || resp.Truncated {
		return nil, false, err
	}
	var indexes map[string]struct{ Mappings object }
	if !resp.OK() || json.Unmarshal(resp.Body, &indexes) != nil {
		return nil, false, refusal{failure(resp)}
	}
	for _, index := range indexes {
		mappings = append(mappings, index.Mappings)
	}
	return mappings, true, nil
}

// A refusal is a response that another attempt would get too.
type refusal struct{ error }

// createMapping derives the mapping of an index from a schema, unless it has one, for example from
// an index template. It returns whichever mappings apply.
func (c *cluster) createMapping(ctx context.Context, name string, schema *connect.Schema, m mapper) ([]object, error) {
	mappings, isComplete, err := c.readMappings(ctx, name)
	if err != nil || !isComplete { // only existing mappings are that long
		return nil, err
	}
	if slices.ContainsFunc(mappings, c.isDefined) {
		return mappings, nil
	}
	mapping := m.mapping(schema, 0)
	mappings = append(mappings, mapping)
	if fields, ok := mapping["properties"].(object); ok && c.stream {
		fields = maps.Clone(fields)
		delete(fields, c.streamTimestamp)
		mapping = object{"properties": fields}
	}
	return mappings, c.put(ctx, "/"+url.PathEscape(name)+"/_mapping", mapping)
}

// isDefined reports whether a mapping has more than that of a new index or data stream.
func (c *cluster) isDefined(mapping object) bool {
	fields, _ := mapping["properties"].(object)
	count := len(fields)
	if c.stream && fields[c.streamTimestamp] != nil {
		count--
	}
	return count > 0 || mapping["dynamic_templates"] != nil || mapping["enabled"] == false
}

// preferDoubles makes a new index map fractions as doubles. Dynamic mapping chooses a float, which has seven digits and
// rejects 1e39. Doubles tolerate text such as NaN, as with mapper.tolerates, and in the copy of a database integers do
// too. It does nothing if the user may not read or put mappings.
func (c *cluster) preferDoubles(ctx context.Context, name string, isCopy bool) error {
	mappings, isComplete, err := c.readMappings(ctx, name)
	if errors.As(err, new(refusal)) {
		return nil
	}
	if err != nil || !isComplete || len(mappings) == 0 || slices.ContainsFunc(mappings, c.isDefined) {
		return err
	}
	kinds := []string{"double"}
	if isCopy {
		kinds = append(kinds, "long")
	}
	var templates []object
	for _, kind := range kinds {
		mapping := object{"type": kind, "ignore_malformed": true}
		templates = append(templates, object{"ottla_" + kind: object{"match_mapping_type": kind, "mapping": mapping}})
	}
	_, err = c.call(ctx, http.MethodPut, "/"+url.PathEscape(name)+"/_mapping", object{"dynamic_templates": templates})
	return err
}

// hasEnvelopes reports whether the documents of an index may be whole change events, as its mapping shows.
func (c *cluster) hasEnvelopes(ctx context.Context, name string) (bool, error) {
	resp, err := c.call(ctx, http.MethodGet, "/"+url.PathEscape(name)+"/_mapping/field/op,source.connector", nil)
	if err != nil || resp.Status == http.StatusNotFound {
		return false, err
	}
	if resp.Status == http.StatusForbidden { // a config that has stored them must keep doing so
		return true, nil
	}
	var indexes map[string]struct{ Mappings object }
	if !resp.OK() || json.Unmarshal(resp.Body, &indexes) != nil {
		return false, failure(resp)
	}
	for _, index := range indexes {
		if index.Mappings["op"] != nil && index.Mappings["source.connector"] != nil {
			return true, nil
		}
	}
	return false, nil
}

// checkCluster adds the problems of the cluster's set-up to s.
func checkCluster(ctx context.Context, s *settings) {
	c := newCluster(s, func(error) {})
	defer c.http.Close()
	c.backoff.Retries = 0
	if err := c.checkVersion(ctx); err != nil {
		s.fail("connection.url", "%v", err)
		return
	}
	if !s.existing {
		return
	}
	for _, name := range slices.Sorted(maps.Values(s.renames)) {
		if err := c.create(ctx, name); err != nil { // with s.existing, it only checks
			s.fail(s.renamesProperty, "resource %s: %v", name, err)
		}
	}
}

// reach returns nil once a node has responded and accepted the credentials. Writing needs no access to this path.
func (c *cluster) reach(ctx context.Context) error {
	resp, err := c.call(ctx, http.MethodGet, "/", nil)
	if err == nil && resp.Status == http.StatusUnauthorized {
		return failure(resp)
	}
	return err
}

func (c *cluster) checkVersion(ctx context.Context) error {
	resp, err := c.call(ctx, http.MethodGet, "/", nil)
	switch {
	case err != nil:
		return err
	case resp.Status == http.StatusForbidden: // writing does not need the privilege to monitor
		return nil
	case !resp.OK():
		return failure(resp)
	}
	var info struct {
		Version struct{ Number, Distribution string }
	}
	if json.Unmarshal(resp.Body, &info) != nil || info.Version.Number == "" {
		return errors.New(resp.Origin + " is not Elasticsearch or OpenSearch: its response has no version")
	}
	major, _, _ := strings.Cut(info.Version.Number, ".")
	if n, _ := strconv.Atoi(major); n < 7 && info.Version.Distribution != "opensearch" {
		return fmt.Errorf("version %.20s of Elasticsearch is not supported; version 7 or later is required",
			info.Version.Number)
	}
	return nil
}

// lacksTemplate reports whether the cluster has refused a data stream because no index template matches its name.
func lacksTemplate(err error) bool {
	return err != nil && strings.Contains(err.Error(), "no matching index template")
}
