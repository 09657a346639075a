package httpsink

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/connect/internal/keystore"
	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/secret"
)

// settings is the parsed configuration. Its problems do not quote URLs or headers, which may be secret.
type settings struct {
	cfg      connect.Config
	problems []connect.Problem

	client   httpclient.Options
	backoff  httpclient.Backoff
	retryOn  statuses
	method   string
	url      urlTemplate
	header   http.Header
	secrets  []string
	batchKey template

	onNull, onError string // values of Confluent's behavior.on.null.values and behavior.on.error
	tombstone       error  // of a tombstone, if onNull is fail
	skipAdvice      string // how to skip a record that fails the task
	hasKeyedURL     bool   // it has ${key}
	truncates       bool   // a truncate event deletes the resources of the earlier keys
	asksOnNull      bool   // the config leaves open what a tombstone does, and ignoring it could lose a delete
	reports         bool   // the configuration has the reporter's properties

	batchSize                 int
	format                    format
	numericDecimals           bool
	statesBase64              bool // for decimals
	labelsJSON                bool // a body that is one value of JSON gets that content type
	prefix, separator, suffix string
	replacements              []replacement

	oauth *tokenEndpoint // nil without OAuth
}

// format is how a value becomes a part of the body.
type format int

const (
	formatText format = iota
	formatJSON
	formatTextOrJSON // strings and bytes as they are, and other values as JSON
)

func (s *settings) check(property string, err error) {
	if err != nil {
		s.problems = append(s.problems, connect.Problem{Property: property, Message: err.Error()})
	}
}

func (s *settings) warn(property, message string) {
	s.problems = append(s.problems, connect.Problem{Property: property, Message: message, Warning: true})
}

// readSettings reads the properties of Confluent's connector.
func readSettings(env connect.Env) *settings {
	c := env.Config
	s := &settings{
		cfg:             c,
		method:          c.String("request.method"),
		header:          http.Header{},
		batchKey:        parseTemplate(c.String("batch.key.pattern")),
		onNull:          c.String("behavior.on.null.values"),
		onError:         c.String("behavior.on.error"),
		tombstone:       errors.New("the record is a tombstone, and behavior.on.null.values is fail"),
		skipAdvice:      "set behavior.on.error=log",
		reports:         true,
		batchSize:       int(c.Int("batch.max.size")),
		numericDecimals: c.String("json.decimal.format") == "NUMERIC",
		statesBase64:    c.IsSet("json.decimal.format") && c.String("json.decimal.format") == "BASE64",
	}
	s.client.ConnectTimeout = c.Millis("http.connect.timeout.ms")
	s.client.Timeout = c.Millis("http.request.timeout.ms")
	s.backoff = httpclient.Backoff{
		Retries:  int(c.Int("max.retries")),
		Initial:  c.Millis("retry.backoff.ms"),
		Constant: c.String("retry.backoff.policy") == "CONSTANT_VALUE",
	}
	s.retryOn, _ = parseStatuses(c.String("retry.on.status.codes")) // Parse has checked it
	var err error
	s.url, err = parseURL(c.String("http.api.url"))
	s.check("http.api.url", err)
	if c.Bool("https.ssl.enabled") && strings.HasPrefix(strings.ToLower(c.String("http.api.url")), "http:") {
		s.check("https.ssl.enabled",
			errors.New("http.api.url would not use TLS; use https://, or remove this property"))
	}
	s.client.Proxy, err = httpclient.Proxy(
		c.String("http.proxy.host"),
		c.Int("http.proxy.port"),
		c.String("http.proxy.user"),
		c.String("http.proxy.password"),
	)
	s.check("http.proxy.host", err)
	overrides := map[string]string{}
	if !c.Bool("https.host.verifier.enabled") {
		overrides["ssl.endpoint.identification.algorithm"] = ""
	}
	s.client.TLS, err = keystore.OpenClient(env, "https.", overrides)
	s.check("https.ssl.truststore.location", err)
	s.readHeaders(s.header, "headers", "header.separator")
	s.readHeaders(s.header, "sensitive.headers", "header.separator")
	s.readBody()
	s.readAuthentication()
	s.hasKeyedURL = slices.Contains(s.url.names(), "key")
	s.truncates = s.hasKeyedURL && s.onNull == "delete" && c.Bool(truncateProperty)
	s.asksOnNull = s.hasKeyedURL && !c.IsSet(nullProperty)
	if s.onNull == "delete" && !s.hasKeyedURL {
		s.warn("behavior.on.null.values",
			"http.api.url has no ${key}, so a tombstone sends DELETE to the URL of all records")
	}
	for _, kind := range []string{"result", "error"} {
		if topic := reportTopic(env, kind); topic != "" && consumes(c, topic) {
			s.check("reporter."+kind+".topic.name",
				errors.New("the connector would consume its own reports; use another topic"))
		}
	}
	return s
}

// consumes reports whether the connector subscribes to a topic.
func consumes(c connect.Config, topic string) bool {
	props := c.Original()
	pattern, err := java.Pattern(strings.TrimSpace(props["topics.regex"])) // the worker reports an error
	return err == nil && pattern.MatchString(topic) ||
		slices.Contains(strings.Split(strings.ReplaceAll(props["topics"], " ", ""), ","), topic)
}

// spaced returns a property that may consist of white space, which Config removes.
func (s *settings) spaced(property string) string {
	return cmp.Or(s.cfg.String(property), s.cfg.Original()[property])
}

// split also accepts the separator | in the form of a regular expression.
func (s *settings) split(property, separator string) []string {
	if separator = strings.ReplaceAll(s.spaced(separator), `\|`, "|"); separator == "" {
		return []string{s.cfg.String(property)}
	}
	return strings.Split(s.cfg.String(property), separator)
}

func (s *settings) readHeaders(into http.Header, property, separator string) {
	s.addHeaders(into, property, s.split(property, separator), "see "+separator)
}

// addHeaders parses the lines of a property. advice says what separates them.
func (s *settings) addHeaders(into http.Header, property string, lines []string, advice string) {
	for i, line := range lines {
		if strings.TrimSpace(line) == "" {
			continue
		}
		name, value, found := strings.Cut(line, ":")
		name = http.CanonicalHeaderKey(strings.TrimSpace(name))
		value = strings.TrimSpace(value)
		switch {
		case !found || !httpclient.ValidHeaderName(name) || strings.ContainsFunc(value, isControl):
			s.check(property,
				fmt.Errorf("header %d is invalid: it must have the form Name:value, without control characters; %s",
					i+1, advice))
		case name == "Content-Length" || name == "Transfer-Encoding":
			s.check(property, fmt.Errorf("the connector sets %s itself; remove it", name))
		case strings.Contains(value, "${"):
			s.warn(property, "the value of "+name+" is sent as it is: headers have no placeholders")
		}
		into.Add(name, value)
		if property == "sensitive.headers" || secret.Header(name) || secret.Cautious(name) {
			s.secrets = append(s.secrets, value)
		}
	}
}

func isControl(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }

func (s *settings) readBody() {
	c := s.cfg
	contentType := "text/plain; charset=UTF-8"
	if c.String("request.body.format") == "json" {
		s.format = formatJSON
		contentType = "application/json"
		if c.Bool("batch.json.as.array") {
			s.prefix = "["
			s.separator = ","
			s.suffix = "]"
		} else if c.Int("batch.max.size") > 1 {
			s.check("batch.json.as.array", errors.New("it can be false only with batch.max.size=1"))
		}
		for _, name := range []string{"batch.prefix", "batch.suffix", "batch.separator", "regex.patterns"} {
			if c.IsSet(name) && c.String(name) != "" {
				s.warn(name,
					"it has no effect with request.body.format=json; use the format string and StringConverter")
			}
		}
	} else {
		s.prefix = s.spaced("batch.prefix")
		s.separator = s.spaced("batch.separator")
		s.suffix = s.spaced("batch.suffix")
		s.readReplacements()
		// Patterns are written for the text that the Java connector has, such as Struct{id=1}.
		if s.converts() && !c.IsSet("request.body.format") && s.replacements == nil {
			s.format = formatTextOrJSON
			s.labelsJSON = s.header.Get("Content-Type") == "" && s.batchSize == 1 && s.prefix+s.suffix == ""
		}
	}
	if s.header.Get("Content-Type") == "" {
		s.header.Set("Content-Type", contentType)
	}
}

func (s *settings) readReplacements() {
	if s.cfg.String("regex.patterns") == "" {
		return
	}
	patterns := s.split("regex.patterns", "regex.separator")
	texts := s.split("regex.replacements", "regex.separator")
	if len(patterns) != len(texts) {
		s.check("regex.replacements",
			fmt.Errorf("there are %d replacements for %d patterns; see regex.separator", len(texts), len(patterns)))
		return
	}
	for i, pattern := range patterns {
		r, err := parseReplacement(pattern, texts[i])
		s.check("regex.patterns", err)
		s.replacements = append(s.replacements, r)
	}
}

func (s *settings) readAuthentication() {
	c := s.cfg
	require := func(names ...string) {
		for _, name := range names {
			if c.String(name) == "" {
				s.check(name, errors.New("it is required for auth.type="+c.String("auth.type")))
			}
		}
	}
	switch c.String("auth.type") {
	case "BASIC":
		require("connection.user")
		s.header.Set("Authorization",
			httpclient.BasicAuth(c.String("connection.user"), c.String("connection.password")))
	case "OAUTH2":
		require("oauth2.client.id", "oauth2.token.property")
		_, err := httpclient.ParseURL(c.String("oauth2.token.url"))
		s.check("oauth2.token.url", err)
		s.readTokenEndpoint()
	default:
		if s.url.authorization != "" {
			s.header.Set("Authorization", s.url.authorization)
		}
		if c.String("connection.user") != "" || c.String("oauth2.client.id") != "" {
			s.warn("auth.type", "the credentials are not sent, because auth.type is NONE")
		}
	}
}

func (s *settings) readTokenEndpoint() {
	c := s.cfg
	s.oauth = &tokenEndpoint{
		url:            c.String("oauth2.token.url"),
		urlProperty:    "oauth2.token.url",
		member:         c.String("oauth2.token.property"),
		memberProperty: "oauth2.token.property",
		header:         http.Header{"Accept": {"application/json"}},
		form:           url.Values{"grant_type": {"client_credentials"}},
		renewOn:        statuses{{http.StatusUnauthorized, http.StatusUnauthorized}},
	}
	s.readClient(c.String("oauth2.client.auth.mode") == "header", "client_id", "client_secret")
	own := http.Header{}
	s.readHeaders(own, "oauth2.client.headers", "oauth2.client.header.separator")
	maps.Copy(s.oauth.header, own)
}

// readClient adds the scope and the client's credentials, whose properties both connectors share, to s.oauth.
// The credentials go into the header, or else into the form under these names.
func (s *settings) readClient(inHeader bool, idName, secretName string) {
	if scope := s.cfg.String("oauth2.client.scope"); scope != "" {
		s.oauth.form.Set("scope", scope)
	}
	id := s.cfg.String("oauth2.client.id")
	secret := s.cfg.String("oauth2.client.secret")
	s.secrets = append(s.secrets, url.QueryEscape(secret), secret)
	if inHeader {
		s.oauth.header.Set("Authorization", httpclient.BasicAuth(id, secret))
		return
	}
	s.oauth.form.Set(idName, id)
	if secret != "" {
		s.oauth.form.Set(secretName, secret)
	}
}

// statuses is a set of inclusive ranges.
type statuses [][2]int

func (s statuses) contains(status int) bool {
	return slices.ContainsFunc(s, func(r [2]int) bool { return r[0] <= status && status <= r[1] })
}

func checkStatuses(text string) error {
	_, err := parseStatuses(text)
	return err
}

func parseStatuses(text string) (all statuses, _ error) {
	for part := range strings.FieldsFuncSeq(strings.ReplaceAll(text, " ", ""), func(r rune) bool { return r == ',' }) {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		low, lowErr := strconv.Atoi(from)
		high, highErr := strconv.Atoi(cmp.Or(to, "999"))
		if lowErr != nil || highErr != nil || low < 100 || high < low || high > 999 {
			return nil, errors.New("must be a list of statuses and ranges, such as 408,429,500-599 or 400-")
		}
		all = append(all, [2]int{low, high})
	}
	return all, nil
}
