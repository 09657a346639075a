package httpsink

import (
	_ "embed" // for the manual
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/connect/internal/keystore"
)

//go:embed aiven.md
var aivenDoc string

func aivenConnector() connect.Connector {
	return connect.Connector{
		Class:  "io.aiven.kafka.connect.http.HttpSinkConnector",
		Title:  "HTTP sink (Aiven)",
		Doc:    aivenDoc,
		Config: slices.Concat(aivenRequestConfig(), aivenBodyConfig(), aivenAuthConfig()),
	}
}

// readAivenSettings reads the properties of Aiven's connector.
func readAivenSettings(env connect.Env) *settings {
	c := env.Config
	s := &settings{
		cfg:      c,
		method:   http.MethodPost,
		header:   http.Header{},
		batchKey: parseTemplate(""),
		backoff: httpclient.Backoff{
			Retries:  int(c.Int("max.retries")),
			Initial:  c.Millis("retry.backoff.ms"),
			Constant: true,
		},
		retryOn:         statuses{{http.StatusBadRequest, 999}},
		onNull:          "fail",
		asksOnNull:      true,
		onError:         "fail",
		tombstone:       errors.New("the record is a tombstone, which has no body to send"),
		skipAdvice:      "set errors.tolerance=all and errors.deadletterqueue.topic.name, without batching.enabled",
		batchSize:       1,
		format:          formatTextOrJSON,
		numericDecimals: c.String("decimal.format") == "NUMERIC",
		statesBase64:    c.IsSet("decimal.format") && c.String("decimal.format") == "BASE64",
	}
	s.readAivenConnection(env)
	s.addHeaders(s.header, "http.headers.additional", c.List("http.headers.additional"), "commas separate headers")
	if contentType := c.String("http.headers.content.type"); contentType != "" {
		s.addHeaders(s.header, "http.headers.content.type", []string{"Content-Type:" + contentType}, "check its value")
	}
	s.readAivenAuthorization()
	s.readAivenDelivery()
	return s
}

func (s *settings) readAivenConnection(env connect.Env) {
	c := s.cfg
	s.client.Timeout = time.Duration(c.Int("http.timeout")) * time.Second
	s.client.ConnectTimeout = s.client.Timeout
	var err error
	if strings.Contains(c.String("http.url"), "${") {
		err = errors.New("it cannot have placeholders; for those, use io.confluent.connect.http.HttpSinkConnector")
	} else {
		s.url, err = parseURL(c.String("http.url"))
	}
	s.check("http.url", err)

	host := c.String("http.proxy.host")
	s.client.Proxy, err = httpclient.Proxy(host, c.Int("http.proxy.port"), "", "")
	s.check("http.proxy.host", err)
	if host == "" && c.Int("http.proxy.port") >= 0 {
		s.check("http.proxy.host", errors.New("it is required with http.proxy.port"))
	}

	s.client.TLS, err = keystore.OpenClient(env, "http.", nil)
	s.check("http.ssl.truststore.location", err)
	if err == nil && c.Bool("http.ssl.trust.all.certs") {
		s.client.TLS.TrustAll = true
		s.warn("http.ssl.trust.all.certs", "the server is not verified; set http.ssl.truststore.location instead")
	}
}

func (s *settings) readAivenAuthorization() {
	const static = "http.headers.authorization"
	c := s.cfg
	kind := c.String("http.authorization.type")
	require := func(names ...string) {
		for _, name := range names {
			if c.String(name) == "" {
				s.check(name, errors.New("it is required for http.authorization.type="+kind))
			}
		}
	}
	switch kind {
	case "static":
		require(static)
		s.addHeaders(s.header, static, []string{"Authorization:" + c.String(static)}, "check its value")
	case "oauth2":
		require("oauth2.client.id", "oauth2.client.secret", "oauth2.grant.type", "oauth2.request.grant.type.property",
			"oauth2.request.client.id.property", "oauth2.request.client.secret.property",
			"oauth2.response.token.property")
		s.readAivenTokenEndpoint()
	default:
		if c.String(static) != "" {
			s.check(static, errors.New("it would not be sent; set http.authorization.type=static, or remove it"))
		}
	}
}

func (s *settings) readAivenTokenEndpoint() {
	c := s.cfg
	s.oauth = &tokenEndpoint{
		url:            c.String("oauth2.access.token.url"),
		urlProperty:    "oauth2.access.token.url",
		member:         c.String("oauth2.response.token.property"),
		memberProperty: "oauth2.response.token.property",
		header:         http.Header{},
		form:           url.Values{c.String("oauth2.request.grant.type.property"): {c.String("oauth2.grant.type")}},
		usesType:       true,
	}
	_, err := httpclient.ParseURL(s.oauth.url)
	s.check(s.oauth.urlProperty, err)
	s.oauth.renewOn, _ = parseStatuses(c.String("oauth2.token.renew.on.status.codes")) // Parse has checked it
	s.readClient(
		c.String("oauth2.client.authorization.mode") == "HEADER",
		c.String("oauth2.request.client.id.property"),
		c.String("oauth2.request.client.secret.property"),
	)
}

func (s *settings) readAivenDelivery() {
	c := s.cfg
	given := c.Original()
	is := func(property, value string) bool { return strings.EqualFold(strings.TrimSpace(given[property]), value) }
	tolerant := is("errors.tolerance", "all")
	if !c.Bool("batching.enabled") {
		// Aiven's task skips a record if the worker offers a reporter, which takes one of these.
		if badrecord.HasDeadLetters(c) || tolerant && is("errors.log.enable", "true") {
			s.onError = "log"
		}
		return
	}

	if tolerant {
		s.check("batching.enabled", errors.New("it cannot be combined with errors.tolerance=all; remove one of them"))
	}
	untrimmed := func(property string) string {
		if value, ok := given[property]; ok {
			return value
		}
		return "\n"
	}
	s.batchSize = int(c.Int("batch.max.size"))
	s.prefix = given["batch.prefix"]
	s.separator = untrimmed("batch.separator")
	s.suffix = untrimmed("batch.suffix")
}
