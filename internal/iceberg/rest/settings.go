package rest

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/text/secret"
)

const (
	restCatalogClass = "org.apache.iceberg.rest.RESTCatalog"
	defaultTimeout   = time.Minute
	defaultRetries   = 3

	authNone   = "none"
	authBasic  = "basic"
	authOAuth2 = "oauth2"
	authGoogle = "google"
	authSigV4  = "sigv4"
)

// settings are the validated properties of a client.
type settings struct {
	uri      string // without a slash at the end
	auth     string // of the Authorization header: authNone, authBasic, authOAuth2 or authGoogle
	sigV4    bool
	tokenURL string
	requestSettings
}

// requestSettings are the settings for which the catalog's configuration can have defaults and overrides. The user
// alone decides which credentials are sent, and to which token endpoint.
type requestSettings struct {
	headers http.Header
	timeout time.Duration
	retries int
}

func parseSettings(properties map[string]string) (s settings, err error) {
	if err := checkCatalogType(properties); err != nil {
		return s, err
	}
	if properties["uri"] == "" {
		return s, errors.New("the catalog property uri is missing; set it to the URL of an Iceberg REST catalog")
	}
	s.uri, err = parseURL("uri", properties["uri"])
	if err != nil {
		return s, err
	}
	s.tokenURL = cmp.Or(properties["oauth2-server-uri"], "v1/oauth/tokens")
	if !strings.Contains(s.tokenURL, "://") {
		s.tokenURL = s.uri + "/" + strings.TrimPrefix(s.tokenURL, "/")
	}
	if _, err := parseURL("oauth2-server-uri", s.tokenURL); err != nil {
		return s, err
	}
	if err := s.parseAuth(properties); err != nil {
		return s, err
	}
	if s.requestSettings, err = parseRequestSettings(properties); err != nil {
		return s, err
	}
	return s, checkUnsupported(properties)
}

func parseRequestSettings(properties map[string]string) (s requestSettings, err error) {
	s.headers, err = parseHeaders(properties)
	if err != nil {
		return s, err
	}
	timeoutMs, err := parseCount(properties, "rest.client.socket-timeout-ms", int(defaultTimeout.Milliseconds()))
	if err != nil {
		return s, err
	}
	s.timeout = cmp.Or(time.Duration(timeoutMs)*time.Millisecond, defaultTimeout)
	s.retries, err = parseCount(properties, "rest.client.max-retries", defaultRetries)
	return s, err
}

func checkCatalogType(properties map[string]string) error {
	const remedy = "only Iceberg REST catalogs are supported, so set type=rest and the uri of its REST endpoint"
	if class := properties["catalog-impl"]; class != "" && class != restCatalogClass {
		return fmt.Errorf("the catalog %s is not supported; %s", class, remedy)
	}
	if kind := properties["type"]; kind != "" && !strings.EqualFold(kind, "rest") {
		return fmt.Errorf("the catalog type %q is not supported; %s", kind, remedy)
	}
	if strings.HasPrefix(properties["uri"], "thrift:") {
		return fmt.Errorf(`the catalog type "hive" is not supported; %s`, remedy)
	}
	return nil
}

// checkUnsupported rejects the properties that ask for a protection or an identity that would be left out.
func checkUnsupported(properties map[string]string) error {
	for _, property := range []struct{ name, remedy string }{
		{"client.assume-role.arn", "give the worker that role, or let the catalog vend credentials"},
		{"rest.client.proxy.hostname", "set HTTPS_PROXY in the worker's environment instead"},
		{"rest.client.tls.configurer-impl", "name the certificate authority in the worker's SSL_CERT_FILE instead"},
	} {
		if value := properties[property.name]; value != "" && value != "none" {
			return fmt.Errorf("the catalog property %s is not supported; %s", property.name, property.remedy)
		}
	}
	_, _, err := iceberg.Encryption(properties)
	return err
}

// parseURL does not repeat the URL in its error, since that might hold a password.
func parseURL(property, text string) (string, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil {
		return "", fmt.Errorf("invalid catalog property %s: use an http:// or https:// URL without credentials",
			property)
	}
	if property == "uri" && strings.ContainsAny(text, "?#") {
		return "", errors.New("invalid catalog property uri: it must not have a query or a fragment")
	}
	return strings.TrimRight(text, "/"), nil
}

func (s *settings) parseAuth(properties map[string]string) error {
	s.auth = strings.ToLower(properties["rest.auth.type"])
	s.sigV4 = s.auth == authSigV4 || strings.EqualFold(properties["rest.sigv4-enabled"], "true")
	if s.sigV4 {
		s.auth = strings.ToLower(properties["rest.auth.sigv4.delegate-auth-type"])
	}
	hasOAuth2 := properties["token"] != "" || properties["credential"] != ""
	switch s.auth {
	case "", authOAuth2:
		s.auth = authNone
		if hasOAuth2 {
			s.auth = authOAuth2
		}
	case authBasic:
		if properties["rest.auth.basic.username"] == "" || properties["rest.auth.basic.password"] == "" {
			return errors.New("rest.auth.type=basic needs rest.auth.basic.username and rest.auth.basic.password")
		}
	case authNone, authGoogle:
	default:
		return fmt.Errorf("the catalog authentication type %q is not supported; "+
			"use none, basic, oauth2, google or sigv4", s.auth)
	}
	if strings.ContainsAny(properties["token"], "\r\n") {
		return errors.New("invalid catalog property token: it has a line break")
	}
	return nil
}

func parseHeaders(properties map[string]string) (http.Header, error) {
	headers := http.Header{}
	// Without this header, most catalogs return no storage credentials. Keys of the user's own make it unnecessary.
	if !hasStorageKey(properties) {
		headers.Set("X-Iceberg-Access-Delegation", "vended-credentials")
	}
	headers.Set("User-Agent", cmp.Or(properties["rest.client.user-agent"], "ottla"))
	for property, value := range properties {
		name, isHeader := strings.CutPrefix(property, "header.")
		if !isHeader {
			continue
		}
		if name == "" || strings.ContainsAny(name, " :\r\n") || strings.ContainsAny(value, "\r\n") {
			return nil, fmt.Errorf("the catalog property %q is not a valid HTTP header", property)
		}
		headers.Set(name, value)
		if value == "" {
			headers.Del(name)
		}
	}
	return headers, nil
}

func parseCount(properties map[string]string, name string, fallback int) (int, error) {
	text := properties[name]
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("invalid catalog property %s: %q is not a whole number from 0 to 2147483647", name, text)
	}
	return int(n), nil
}

// IsSecret reports whether the value of a catalog property must be kept out of logs and responses.
func IsSecret(property string) bool {
	property = strings.ToLower(property)
	if strings.HasPrefix(property, "header.") {
		return property != "header.x-iceberg-access-delegation"
	}
	return secret.Cautious(property)
}
