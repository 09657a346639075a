package httpsink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// api is a server that records its requests.
type api struct {
	*testing.T
	url  string
	task connecttest.SinkTask

	mu       sync.Mutex
	requests []string
	header   http.Header // of the last request
}

// newAPI calls respond, which may be nil, with the request's number, counted from 0.
func newAPI(t *testing.T, respond func(w http.ResponseWriter, r *http.Request, n int, body string)) *api {
	a := &api{T: t}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		a.mu.Lock()
		defer a.mu.Unlock()
		a.requests = append(a.requests, strings.TrimSpace(r.Method+" "+r.RequestURI+" "+string(body)))
		a.header = r.Header
		if respond != nil {
			respond(w, r, len(a.requests)-1, string(body))
		}
	}))
	t.Cleanup(server.Close)
	a.url = server.URL
	return a
}

func withStatuses(t *testing.T, statuses ...int) *api {
	return newAPI(t, func(w http.ResponseWriter, _ *http.Request, n int, _ string) {
		if n < len(statuses) && statuses[n] == 0 {
			panic(http.ErrAbortHandler)
		} else if n < len(statuses) {
			w.WriteHeader(statuses[n])
		}
	})
}

func (a *api) received() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.requests)
}

func properties(url string, more ...string) map[string]string {
	props := map[string]string{"http.api.url": url, "retry.backoff.ms": "0"}
	for i := 0; i < len(more); i += 2 {
		props[more[i]] = more[i+1]
	}
	return props
}

func (a *api) put(ctx context.Context, path string, records []connect.Record, more ...string) error {
	c := Plugins().Connectors[0]
	s, err := c.Sink(ctx, connecttest.Env(a, c.Config, properties(a.url+path, more...)), &a.task)
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	return s.Put(ctx, connecttest.SinkRecords(0, records...))
}

// records takes keys and values.
func records(pairs ...any) (all []connect.Record) {
	for i := 0; i < len(pairs); i += 2 {
		all = append(all, connect.Record{Topic: "t", Key: pairs[i], Value: pairs[i+1]})
	}
	return all
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if g, w := fmt.Sprint(got), fmt.Sprint(want); g != w {
		t.Errorf("got  %s\nwant %s", g, w)
	}
}

func contains(t *testing.T, got any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(got), part) {
			t.Errorf("%q is missing in %v", part, got)
		}
	}
}

func TestRequests(t *testing.T) {
	object := func(id any) connect.Map { return connect.Map{{Key: "o", Value: connect.Map{{Key: "id", Value: id}}}} }
	price := []connect.Record{
		{
			Topic:       "t",
			ValueSchema: connect.DecimalSchema(2),
			Value:       connect.Decimal{Unscaled: big.NewInt(1250), Scale: 2},
		},
	}
	for _, c := range []struct {
		path    string
		records []connect.Record
		props   []string
		want    string
	}{
		{"", records("a", "1", "b", nil, nil, []byte("2")), nil, "[POST / 1 POST / 2]"},
		{
			"/é/${topic}/${key}?k=${key}",
			records("a/b?c#d&e=f g+%\r\n@", "1"),
			nil,
			"[POST /%C3%A9/t/a%2Fb%3Fc%23d%26e%3Df%20g%2B%25%0D%0A%40?k=a%2Fb%3Fc%23d%26e%3Df%20g%2B%25%0D%0A%40 1]",
		},
		{
			"/${o.id}", records(nil, object(int64(7))),
			[]string{"request.method", "patch", "request.body.format", "string"},
			"[PATCH /7 {o={id=7}}]",
		},
		{"?q=${key}", records("", "1"), nil, "[POST /?q= 1]"},
		{
			"/",
			records("a", "1", "b", "2", "c", "3"),
			[]string{"batch.max.size", "2", "batch.prefix", "<", "batch.suffix", ">", "batch.separator", "\n"},
			"[POST / <1\n2> POST / <3>]",
		},
		{"/", records("a", "1", "b", "2"), []string{"batch.max.size", "2", "batch.seperator", ";"}, "[POST / 1;2]"},
		{"/", price, []string{"request.body.format", "json"}, "[POST / [12.50]]"},
		{"/", price, []string{"request.body.format", "json", "json.decimal.format", "base64"}, `[POST / ["BOI="]]`},
		{"/", price, []string{"request.body.format", "json", "json.decimal.format", "numeric"}, "[POST / [12.50]]"},
		{
			"/", records("a", "Struct{MESSAGE=late}"),
			[]string{
				"batch.prefix", `{"chat":1,`, "batch.suffix", "}", "regex.patterns", `.*\{MESSAGE=(.*)\}.*`,
				"regex.replacements", `"text":"$1"`,
			},
			`[POST / {"chat":1,"text":"late"}]`,
		},
		{
			"/",
			records("a", "1", "b", "2", "a", "3"),
			[]string{"batch.max.size", "9", "batch.key.pattern", "${key}"},
			"[POST / 1,3 POST / 2]",
		},
		{
			"/",
			records("a", "1", "b", object(nil)),
			[]string{"batch.max.size", "9", "request.body.format", "JSON"},
			`[POST / ["1",{"o":{"id":null}}]]`,
		},
		{
			"/",
			records("a", object(true)),
			[]string{"request.body.format", "json", "batch.json.as.array", "false"},
			`[POST / {"o":{"id":true}}]`,
		},
		{
			"/",
			records("$1", "a1b22"),
			[]string{"regex.patterns", `(?<n>\d+)~^~$`, "regex.replacements", `<${n}$1>~${topic}:${key}:~!`},
			"[POST / t:$1:a<11>b<2222>!]",
		},
		{
			"/${key}", records("a", "1", "b", "2", "a", "3", "a", nil, "a", "4"),
			[]string{"batch.max.size", "9", "behavior.on.null.values", "delete"},
			"[POST /a 1,3 POST /b 2 DELETE /a POST /a 4]",
		},
		{ // the key k must not overtake itself
			"/${o.id}", records("j", object("x"), "k", object("y"), "k", object("x")),
			[]string{"batch.max.size", "9"},
			`[POST /x {"o":{"id":"x"}} POST /y {"o":{"id":"y"}} POST /x {"o":{"id":"x"}}]`,
		},
	} {
		a := newAPI(t, nil)
		equal(t, a.put(t.Context(), c.path, c.records, c.props...), nil)
		equal(t, a.received(), c.want)
	}
}

func TestARecordCannotChangeThePath(t *testing.T) {
	a := newAPI(t, nil)
	for _, key := range []any{nil, "", ".", "..", "../other", `x\..\y`, "..;x", "/", strings.Repeat("x", maxURLBytes)} {
		contains(t, a.put(t.Context(), "/items/${key}", records(key, "1")), "t-0 at offset 0", "behavior.on.error")
	}
	contains(t, a.put(t.Context(), "/.${key}", records(".", "1")), "would change the path")
	contains(t, a.put(t.Context(), "/${missing}", records("a", "1")), "no value for ${missing}")
	equal(t, a.received(), "[]")
}

func TestValidation(t *testing.T) {
	for want, props := range map[string]map[string]string{
		"only in the path":  properties("http://${key}.invalid/hunter2"),
		"select the server": properties("http://api.invalid${key}"),
		"config.providers":  properties("http://api.invalid/${file:hunter2:x}"),
		"percent-encod":     properties("http://api.invalid/%2${key}"),
		"closing brace":     properties("http://api.invalid/${key"),
		"invalid URL":       properties("api.invalid/hunter2"),
		"header 2":          properties("http://api.invalid", "headers", "A:b|Authorization hunter2"),
		"header 1":          properties("http://api.invalid", "headers", "A:b\r\nB:hunter2"),
		"for 2 patterns":    properties("http://api.invalid", "regex.patterns", "a~b", "regex.replacements", "c"),
		"batch.max.size=1": properties("http://api.invalid", "request.body.format", "json",
			"batch.json.as.array", "false", "batch.max.size", "2"),
		"would not use TLS": properties("http://api.invalid", "ssl.enabled", "true"),
		"oauth2.token.url":  properties("http://api.invalid", "auth.type", "oauth2"),
		"its own reports":   properties("http://api.invalid", "topics", "a, b", "reporter.error.topic.name", "b"),
		"would consume": properties("http://api.invalid", "topics.regex", "orders.*",
			"reporter.result.topic.name", "orders-success"),
	} {
		c := Plugins().Connectors[0]
		err := connect.Errors(c.Validate(t.Context(), connecttest.Env(t, c.Config, props))) // it does not connect
		contains(t, err, want)
		if strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("a secret is in %v", err)
		}
	}
	for _, text := range []string{"5xx", "500-400", "-400", "99"} {
		contains(t, checkStatuses(text), "must be")
	}
}

func TestPropertiesOfTheOriginal(t *testing.T) {
	def := Plugins().Connectors[0].Config
	cfg, problems := def.Parse(properties(
		"https://api.invalid",
		"ssl.enabled", "true",
		"https.ssl.protocol", "TLSv1.2",
		"deletes.send.in.order", "true",
		"connection.disallow.local.ips", "false",
		"reporter.error.topic.value.format.decimal.format", "NUMERIC",
	))
	equal(t, []any{problems, cfg.Int("max.retries")}, "[[] 5]")
	// A restriction that is not enforced must not be accepted.
	for name, value := range map[string]string{
		"connection.disallow.private.ips": "true",
		"connection.disallow.cidr.ranges": "192.0.2.0/24",
		"csfle.enabled":                   "true",
	} {
		_, problems := def.Parse(properties("https://api.invalid", name, value))
		contains(t, connect.Errors(problems), "not supported")
	}
}

func TestErrorsHideAURLThatTheServerRepeats(t *testing.T) {
	a := newAPI(t, func(w http.ResponseWriter, r *http.Request, _ int, _ string) {
		http.Error(w, fmt.Sprint("no route ", r.RequestURI, " ", r.URL.Path, " ", r.URL.RawQuery, "."),
			http.StatusNotFound)
	})
	contains(t, a.put(t.Context(), "/hooks/hunter%3A2?sig=hunter3", records("a", "1"), "max.retries", "0"),
		"no route [hidden] [hidden] [hidden].")
}

func TestRetriesAndErrors(t *testing.T) {
	three := records("a", "1", "b", "2", "c", "3")
	a := withStatuses(t, 0, 429, 503, 204, 404)
	err := a.put(t.Context(), "/", three, "retry.on.status.codes", "429, 500-")
	var partial connect.PartialError
	contains(t, err, "t-0 at offset 1", "HTTP 404")
	equal(t, []any{errors.As(err, &partial), partial.Written, a.received()},
		"[true 1 [POST / 1 POST / 1 POST / 1 POST / 1 POST / 2]]")

	a = withStatuses(t, 500, 500)
	a.task.Tolerate = true
	dead := []string{
		"max.retries", "1", "batch.max.size", "2", "errors.tolerance", "all", "errors.deadletterqueue.topic.name",
		"dead",
	}
	equal(t, a.put(t.Context(), "/", three, append(dead, "behavior.on.error", "log")...), nil)
	equal(t, []any{len(a.task.Rejected), a.received()}, "[2 [POST / 1,2 POST / 1,2 POST / 3]]")
	contains(t, a.put(t.Context(), "/", records("a", nil), append(dead, "behavior.on.null.values", "fail")...),
		"tombstone")
}

func TestAnOutageSkipsNoRecord(t *testing.T) {
	const noResponse = 0
	two := records("a", "1", "b", "2")
	for _, status := range []int{noResponse, 401, 429, 503} {
		for _, put := range []func(a *api, more ...string) error{
			func(a *api, more ...string) error {
				return a.put(t.Context(), "/", two, append(more, "behavior.on.error", "ignore")...)
			},
			func(a *api, more ...string) error {
				return a.putAiven(two, append(more, "errors.tolerance", "all", "errors.log.enable", "true")...)
			},
		} {
			a := withStatuses(t, status)
			contains(t, put(a, "max.retries", "0"), "t-0 at offset 0", "ottla.skip.during.outage=true")
			equal(t, a.received(), "[POST / 1]")
			a = withStatuses(t, status)
			equal(t, put(a, "max.retries", "0", "ottla.skip.during.outage", "true"), nil)
			equal(t, a.received(), "[POST / 1 POST / 2]")
		}
	}
}

func TestStoppingSkipsNothing(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	a := newAPI(t, func(w http.ResponseWriter, _ *http.Request, n int, _ string) {
		if n == 1 {
			w.Header().Set("Retry-After", "300")
			w.WriteHeader(http.StatusServiceUnavailable)
			cancel()
		}
	})
	var partial connect.PartialError
	err := a.put(ctx, "/", records("a", "1", "b", "2"), "behavior.on.error", "ignore")
	equal(t, []any{errors.As(err, &partial), partial.Written, errors.Is(err, context.Canceled)}, "[true 1 true]")
}

func TestHeadersAndBasicAuthentication(t *testing.T) {
	a := newAPI(t, func(w http.ResponseWriter, r *http.Request, _ int, _ string) {
		http.Error(w, r.Header.Get("Authorization")+" "+r.Header.Get("X-Private"), http.StatusForbidden)
	})
	err := a.put(
		t.Context(),
		"/", records("a", "1"),
		"max.retries", "0",
		"auth.type", "basic",
		"connection.user", "u",
		"connection.password", "p",
		"headers", "content-type: a/b|X-Url:x://y|X-Key:${key}",
		"sensitive.headers", "X-Private:hunter2",
	)
	contains(t, err, ": [hidden] [hidden]")
	contains(t, a.header, "Authorization:[Basic dTpw]",
		"Content-Type:[a/b]", "X-Url:[x://y]", "X-Key:[${key}]", "X-Private:[hunter2]")
}

func TestOAuth(t *testing.T) {
	issuer := newAPI(t, func(w http.ResponseWriter, r *http.Request, n int, _ string) {
		switch {
		case n == 0:
			w.WriteHeader(http.StatusServiceUnavailable)
		case r.URL.Path == "/other":
			fmt.Fprint(w, `{"token":"hunter2"}`)
		default:
			fmt.Fprintf(w, `{"access_token":"token%d","expires_in":%d}`, n, min(n-1, 1)*3600) // the first has expired at once
		}
	})
	var seen []string
	a := newAPI(t, func(w http.ResponseWriter, r *http.Request, n int, body string) {
		seen = append(seen, body+r.Header.Get("Authorization")[6:])
		if n == 2 {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	props := []string{
		"auth.type", "OAUTH2", "oauth2.client.id", "u", "oauth2.client.secret", "p&", "retry.on.status.codes", "500",
		"behavior.on.error", "ignore",
	}
	equal(
		t,
		a.put(
			t.Context(),
			"/",
			records("k", "a", "k", "b", "k", "c", "k", "d"),
			append(props, "oauth2.token.url", issuer.url, "oauth2.client.headers", "Content-Type:application/json")...,
		),
		nil,
	)
	equal(t, issuer.header["Content-Type"], "[application/x-www-form-urlencoded]")
	equal(t, seen, "[a token1 b token2 c token2 c token3 d token3]")
	equal(t, []any{issuer.received()[1], issuer.header["Authorization"]},
		"[POST / grant_type=client_credentials&scope=any [Basic dTpwJg==]]")

	err := a.put(
		t.Context(),
		"/",
		records("k", "e"),
		append(props, "oauth2.token.url", issuer.url+"/other", "oauth2.client.auth.mode", "url",
			"oauth2.client.scope", "")...,
	)
	contains(t, err, "oauth2.token.property")
	if strings.Contains(fmt.Sprint(err), "hunter2") {
		t.Errorf("a token is in %v", err)
	}
	equal(t, issuer.received()[4:], "[POST /other client_id=u&client_secret=p%26&grant_type=client_credentials]")
}

// The task restarts at the failed record, and both kinds of report are written.
func TestWorkerWithReports(t *testing.T) {
	bootstrap := ottlatest.NewCluster(
		t,
		ottlatest.Property("group.initial.rebalance.delay.ms", "0"),
		ottlatest.Property("offsets.topic.num.partitions", "1"),
	).Bootstrap()[0]
	a := newAPI(t, func(w http.ResponseWriter, _ *http.Request, n int, body string) {
		if n == 1 {
			w.WriteHeader(http.StatusBadGateway)
		}
		fmt.Fprintf(w, `{"got":%s}`, body[:1])
	})
	testbed.Produce(
		t,
		bootstrap,
		&kgo.Record{Topic: "in", Key: []byte("a"), Value: []byte("1")},
		&kgo.Record{Topic: "in", Key: []byte("b"), Value: []byte("2")},
	)
	w := workertest.Start(t, testbed.WorkerProperties(bootstrap, "connect"), Plugins())
	w.Do(
		"PUT",
		"/connectors/api/config",
		properties(
			a.url+"/hunter2/${key}",
			"connector.class", "HttpSink",
			"topics", "in",
			"max.retries", "0",
			"batch.suffix", "!",
			"key.converter", "StringConverter",
			"value.converter", "StringConverter",
			"confluent.topic.bootstrap.servers", bootstrap,
			"reporter.bootstrap.servers", bootstrap,
			"reporter.error.topic.name", "failures",
			"reporter.error.topic.value.format", "string",
			"report.errors.as", "http_response",
		),
		nil,
	)
	show := func(r *kgo.Record) string { return fmt.Sprintf("%s %s %s", r.Key, r.Value, r.Headers) }
	results := testbed.Consume(t, bootstrap, "api-success", 2)
	contains(t, show(results[0]), `"a" "{\"got\":1}" [{input_record_offset 0}`,
		"{input_record_partition 0} {input_record_topic in}")
	contains(t, show(results[1]), `"b" "{\"got\":2}" [{input_record_offset 1}`)
	contains(
		t,
		show(testbed.Consume(t, bootstrap, "failures", 1)[0]),
		`"b" {"got":2} [`,
		"{status_code 502} {payload 2!} {reason_phrase Bad Gateway} {url "+a.url+"}",
	)
	equal(t, a.received(), "[POST /hunter2/a 1! POST /hunter2/b 2! POST /hunter2/b 2!]")
	if strings.Contains(w.Log(), "hunter2") {
		t.Error("the log contains the path")
	}
}

func TestASinkOpensOnlyIfItReachesItsServer(t *testing.T) {
	stopped := httptest.NewServer(nil)
	stopped.Close()
	c := Plugins().Connectors[0]
	for skips, want := range map[string]string{"false": "cannot connect to " + stopped.URL, "true": "<nil>"} {
		env := connecttest.Env(t, c.Config, properties(stopped.URL, outageProperty, skips))
		_, err := c.Sink(t.Context(), env, &connecttest.SinkTask{})
		contains(t, fmt.Sprint(err), want)
	}
}
