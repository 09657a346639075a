package httpsink

import (
	"fmt"
	"net/http"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/worker/spec"
)

// putAiven is put for Aiven's connector.
func (a *api) putAiven(records []connect.Record, more ...string) error {
	c := Plugins().Connectors[1]
	props := properties("", append([]string{"http.url", a.url, "http.authorization.type", "none"}, more...)...)
	s, err := c.Sink(a.Context(), connecttest.Env(a, c.Config, props), &a.task)
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	return s.Put(a.Context(), connecttest.SinkRecords(0, records...))
}

func TestSimpleNamesAreThoseOfConfluent(t *testing.T) {
	for _, name := range []string{"HttpSink", "HttpSinkConnector"} {
		c, err := spec.FindConnector(Plugins().Connectors, name)
		equal(t, fmt.Sprint(c.Class, " ", err), "io.confluent.connect.http.HttpSinkConnector <nil>")
	}
}

func TestAivenBodies(t *testing.T) {
	all := records("a", "1", "b", connect.Map{{Key: "n", Value: "x"}}, "c", "3")
	for _, c := range []struct {
		props []string
		want  string
	}{
		{props: []string{"batch.suffix", "!"}, want: `["1" "{\"n\":\"x\"}" "3"]`},
		{props: []string{"batching.enabled", "true", "batch.max.size", "2"}, want: `["1\n{\"n\":\"x\"}\n" "3\n"]`},
		{
			props: []string{
				"batching.enabled", "true", "batch.prefix", "[ ", "batch.separator", ", ", "batch.suffix", "",
			},
			want: `["[ 1, {\"n\":\"x\"}, 3"]`,
		},
	} {
		var bodies []string
		a := newAPI(t, func(_ http.ResponseWriter, _ *http.Request, _ int, body string) {
			bodies = append(bodies, body)
		})
		equal(t, a.putAiven(all, c.props...), nil)
		equal(t, len(a.received()), len(bodies))
		equal(t, fmt.Sprintf("%q", bodies), c.want)
		equal(t, a.header["Content-Type"], "[]")
	}
}

func TestAivenHeaders(t *testing.T) {
	a := newAPI(t, nil)
	equal(t, a.putAiven(records("a", "1"), "http.authorization.type", "static", "http.headers.authorization", "Key k",
		"http.headers.content.type", "text/csv", "http.headers.additional", "a:1, b:2"), nil)
	contains(t, a.header, "Authorization:[Key k]", "Content-Type:[text/csv]", "A:[1]", "B:[2]")
}

func TestAivenSkipsOnlyRecordsThatAreReported(t *testing.T) {
	all := records("a", "first", "b", "bad", "c", "last")
	a := withStatuses(t, 200, 500, 500)
	a.task.Tolerate = true
	equal(t, a.putAiven(all, "errors.tolerance", "all", "errors.deadletterqueue.topic.name", "dead"), nil)
	equal(t, a.received(), "[POST / first POST / bad POST / bad POST / last]")
	equal(t, len(a.task.Rejected), 1)

	a = withStatuses(t, 200, 500, 500)
	contains(t, a.putAiven(all, "errors.tolerance", "all"), "HTTP 500", "errors.deadletterqueue.topic.name")
	equal(t, a.received(), "[POST / first POST / bad POST / bad]")
}

func TestAivenTokens(t *testing.T) {
	tokens := newAPI(t, func(w http.ResponseWriter, _ *http.Request, n int, _ string) {
		fmt.Fprintf(w, `{"jwt":"token%d","token_type":"MAC"}`, n)
	})
	a := withStatuses(t, 200, 403)
	err := a.putAiven(records("a", "1", "b", "2"),
		"http.authorization.type", "oauth2",
		"max.retries", "0",
		"oauth2.access.token.url", tokens.url,
		"oauth2.client.id", "me",
		"oauth2.client.secret", "secret",
		"oauth2.client.authorization.mode", "url",
		"oauth2.request.client.id.property", "app",
		"oauth2.response.token.property", "jwt",
		"oauth2.token.renew.on.status.codes", "401,403")
	equal(t, err, nil)
	equal(t, tokens.received()[0], "POST / app=me&client_secret=secret&grant_type=client_credentials")
	equal(t, a.received(), "[POST / 1 POST / 2 POST / 2]")
	equal(t, a.header.Get("Authorization"), "MAC token1")
}

func TestAivenInvalidProperties(t *testing.T) {
	a := newAPI(t, nil)
	for property, props := range map[string][]string{
		"batching.enabled":           {"batching.enabled", "true", "errors.tolerance", "all"},
		"http.headers.authorization": {"http.headers.authorization", "Key k"},
		"http.headers.additional":    {"http.headers.additional", "name"},
		"http.proxy.host":            {"http.proxy.port", "8080"},
		"http.url":                   {"http.url", a.url + "/${key}"},
		"oauth2.access.token.url":    {"http.authorization.type", "oauth2"},
	} {
		contains(t, a.putAiven(nil, props...), property+": ")
	}
}

func TestAivenSendsExactValuesInText(t *testing.T) {
	all := records("a", `{"n": null, "m": 1}`)
	all[0].Headers = []connect.Header{exactvalue.NewHeader(`[{"path":["value","n"],"text":"NaN"}]`)}
	a := newAPI(t, nil)
	equal(t, a.putAiven(all), nil)
	equal(t, a.putAiven(all, "ottla.value.conversion", "none"), nil)
	equal(t, a.received(), `[POST / {"n": "NaN", "m": 1} POST / {"n": null, "m": 1}]`)
}
