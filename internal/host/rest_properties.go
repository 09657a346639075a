package host

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/restproxy"
)

// This file reads the file of the REST proxy, which may be the kafka-rest.properties of Confluent's proxy.

// restConfig returns the dialect, the limits and the defaults of requests.
func restConfig(props Properties) (restproxy.Config, error) {
	errs := []error{checkRESTRestrictions(props)}
	number := func(name string) int { // 0 selects the default
		if props[name] == "" {
			return 0
		}
		n, err := strconv.ParseInt(props[name], 10, 32)
		if err != nil || n < 1 {
			errs = append(errs, fmt.Errorf("invalid %s %q: expected 1 to %d", name, props[name], math.MaxInt32))
		}
		return int(n)
	}
	millis := func(name string) time.Duration { return time.Duration(number(name)) * time.Millisecond }
	cfg := restproxy.Config{
		Defaults: readRESTClients(props).defaults,

		MaxRequestBytes: int64(number("ottla.rest.max.request.bytes")),
		SizeHint:        "raise ottla.rest.max.request.bytes in the file that ottla.rest.config names",
		MaxCallers:      number("ottla.rest.max.callers"),
		RequestTimeout:  millis("ottla.rest.request.timeout.ms"),

		MaxConsumers:       number("ottla.rest.max.consumers"),
		MaxCallerConsumers: number("ottla.rest.max.consumers.per.caller"),
		ConsumerHint:       "the limits are ottla.rest.max.consumers and ottla.rest.max.consumers.per.caller",
		ConsumerIdleTime:   millis("consumer.instance.timeout.ms"),
		AdvertisedURL:      advertisedURL(props.List("advertised.listeners"), props["host.name"]),
	}
	for _, address := range props.List("advertised.listeners") {
		if u, err := url.Parse(address); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			errs = append(errs, fmt.Errorf("invalid advertised.listeners %q: expected an http or https URL", address))
		}
	}
	switch dialect := props["ottla.rest.dialect"]; strings.ToLower(dialect) {
	case "", "confluent":
	case "strimzi":
		cfg.Dialect = restproxy.Strimzi
	default:
		errs = append(errs, fmt.Errorf("invalid ottla.rest.dialect %q: expected confluent or strimzi", dialect))
	}
	switch meaning := props["ottla.rest.decimal.strings"]; strings.ToLower(meaning) {
	case "", "auto":
	case "bytes":
		cfg.DecimalStrings = restproxy.DecimalBytes
	case "numbers":
		cfg.DecimalStrings = restproxy.DecimalNumbers
	default:
		errs = append(errs,
			fmt.Errorf("invalid ottla.rest.decimal.strings %q: expected auto, bytes or numbers", meaning))
	}
	return cfg, errors.Join(errs...)
}

// checkRESTRestrictions rejects the properties with which Confluent's proxy and Strimzi's bridge close routes. Ignoring
// such a property would open the routes.
func checkRESTRestrictions(props Properties) error {
	for _, p := range []struct{ name, harmless string }{
		{"api.endpoints.allowlist", ""},
		{"api.endpoints.blocklist", ""},
		{"kafka.rest.resource.extension.class", ""},
		{"api.v2.enable", "true"},
		{"api.v3.enable", "true"},
		{"http.consumer.enabled", "true"},
		{"http.producer.enabled", "true"},
	} {
		if !strings.EqualFold(cmp.Or(props[p.name], p.harmless), p.harmless) {
			return fmt.Errorf("%s is not supported: remove it, and restrict the callers with ACLs", p.name)
		}
	}
	return nil
}

// ignoredRESTProperties returns the names of the properties that have no effect, such as credentials.
func ignoredRESTProperties(props Properties) []string {
	used := []string{
		"ottla.rest.", "listeners", "ssl.", "config.providers", "host.name", "advertised.listeners",
		"access.control.allow.origin", "access.control.allow.methods", "authentication.method",
		"schema.registry.url", "schema.registry.ssl.truststore.", "consumer.instance.timeout.ms",
	}
	used = append(used, readRESTClients(props).handled...)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(props)), func(name string) bool {
		return slices.ContainsFunc(used, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
}

// advertisedURL returns restproxy.Config.AdvertisedURL. It prefers the listed URL with the scheme of the request. The
// schemes differ behind a load balancer that ends TLS.
func advertisedURL(listed []string, host string) func(*http.Request) string {
	return func(r *http.Request) string {
		scheme := "http://"
		if r.TLS != nil {
			scheme = "https://"
		}
		if len(listed) > 0 {
			i := slices.IndexFunc(listed, func(address string) bool { return strings.HasPrefix(address, scheme) })
			return strings.TrimRight(listed[max(0, i)], "/")
		}
		if bound, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr); ok && host != "" {
			return scheme + net.JoinHostPort(host, strconv.Itoa(bound.Port))
		}
		return ""
	}
}

// allowAdvertisedHosts makes the listener accept the host names that the proxy gives to consumers.
func allowAdvertisedHosts(props Properties) {
	for _, address := range props.List("advertised.listeners") {
		if u, err := url.Parse(address); err == nil {
			props["ottla.rest.allowed.hosts"] += "," + u.Hostname()
		}
	}
}
