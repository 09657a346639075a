// Package webhook has the webhook source, an HTTP server that writes the bodies of authenticated
// requests to a topic and responds once Kafka has acknowledged them.
//
// Each request's goroutine authenticates it and reads its body, then passes it to the task's one
// writer. The writer turns all waiting requests into records and commits them together (group
// commit), so with exactly-once delivery a transaction serves many requests.
package webhook

import (
	"context"
	_ "embed" // for the manual
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/connect/internal/jsonpointer"
	"ottla.dev/ottla/connect/internal/keystore"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/text/secret"
)

//go:embed doc.md
var doc string

// Plugins returns the webhook source. It declares no support for exactly-once delivery, because a sender's retry is a
// new record, and the elements of one array can span two transactions.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class: "ottla.connect.webhook.WebhookSourceConnector", Title: "Webhook source", Doc: doc, Config: config(),
		Source:   run,
		Connects: true,
		Validate: func(_ context.Context, env connect.Env) []connect.Problem {
			_, problems := newServer(env)
			return problems
		},
	}}}
}

func config() connect.ConfigDef {
	const (
		integer  = connect.PropertyInt
		positive = 1
	)
	return slices.Concat(configdef.Group("Listener", connect.ConfigDef{
		{
			Name:    "listen.address",
			Default: "127.0.0.1:8084",
			Check:   checkAddress,
			Doc:     "The host and port to listen on. `:8084` listens on all interfaces.",
		},
		{Name: "path", Default: "/", Check: checkPath, Doc: "The path that accepts POST and PUT requests."},
	}), configdef.Group("Authentication", connect.ConfigDef{
		{
			Name:     "auth.type",
			Required: true,
			Values:   []string{bearer, basic, github, stripe, standard},
			Doc: "How requests are authenticated. `bearer` and `basic` check the header `Authorization`. The " +
				"others check the HMAC-SHA256 in `X-Hub-Signature-256`, `Stripe-Signature` or " +
				"`webhook-signature`.",
		},
		{
			Name:     "auth.secret",
			Type:     connect.PropertyPassword,
			Required: true,
			Doc:      "The token, password or signing secret.",
		},
		{
			Name: "auth.previous.secret",
			Type: connect.PropertyPassword,
			Doc:  "A second secret that is accepted while senders change to the first.",
		},
		{Name: "auth.username", Doc: "The user for `basic`."},
		{
			Name:  "auth.header",
			Check: checkHeaderName,
			Doc: "The header with the token or signature, if it is not the usual one. " +
				"Such a header holds a token without the word `Bearer`.",
		},
		{
			Name:    "auth.timestamp.tolerance.ms",
			Type:    connect.PropertyLong,
			Default: "300000",
			Check:   connect.AtLeast(1000),
			Doc:     "How far a signed timestamp may be from the worker's clock.",
		},
	}), configdef.Group("Records", connect.ConfigDef{
		{Name: "topic", Required: true, Check: checkTopic, Doc: "The topic to write to."},
		{
			Name:    "value.format",
			Default: "json",
			Values:  []string{"json", "string", "bytes"},
			Doc:     "Whether the body becomes a parsed value without a schema, a UTF-8 string, or bytes.",
		},
		{
			Name:    "split.array",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Doc:     "Whether each element of a JSON array is a record. Any other JSON body is one record.",
		},
		{Name: "key.header", Check: checkHeaderName, Doc: "The request header that holds the record's key."},
		{
			Name:  "key.field",
			Check: jsonpointer.Check,
			Doc:   "The JSON Pointer of a string or number that is the record's key, such as `/data/id`.",
		},
		{
			Name:    "key.required",
			Type:    connect.PropertyBoolean,
			Default: "true",
			Doc:     "Whether a request without that header or field is rejected. Otherwise its key is null.",
		},
		{
			Name: "headers.include",
			Type: connect.PropertyList,
			Doc:  "The request headers that are copied to record headers, under the names given here.",
		},
	}), configdef.Group("Limits", connect.ConfigDef{
		{
			Name:    "max.body.bytes",
			Type:    integer,
			Default: strconv.Itoa(defaultMaxBody),
			Check:   connect.AtLeast(positive),
			Doc:     "The largest body. Each record must also fit `producer.override.max.request.size` and the topic's `max.message.bytes`.",
		},
		{
			Name:    "max.records.per.request",
			Type:    integer,
			Default: "10000",
			Check:   connect.AtLeast(positive),
			Doc:     "The most elements of an array that is split.",
		},
		{
			Name:    "max.concurrent.requests",
			Type:    integer,
			Default: strconv.Itoa(defaultMaxRequests),
			Check:   connect.AtLeast(positive),
			Doc:     "The most requests that are being read or written at a time.",
		},
		{
			Name:    "max.connections",
			Type:    integer,
			Default: strconv.Itoa(listener.MaxConnections),
			Check:   connect.AtLeast(positive),
			Doc:     "The most open connections. A further one replaces the longest idle one, or else is closed.",
		},
		{
			Name:    "read.timeout.ms",
			Type:    integer,
			Default: strconv.FormatInt(defaultReadTimeout.Milliseconds(), 10),
			Check:   connect.AtLeast(positive),
			Doc:     "How long a sender may take to send a whole request.",
		},
		{
			Name:    "ack.timeout.ms",
			Type:    integer,
			Default: "8000",
			Check:   connect.AtLeast(positive),
			Doc:     "How long a request waits for Kafka. Keep it below the sender's timeout.",
		},
	}), configdef.Group("TLS", connect.ConfigDef{
		{
			Name:    "ssl.client.auth",
			Default: "none",
			Values:  []string{"none", "required"},
			Doc:     "Whether senders also need a certificate from a CA in the truststore.",
		},
	}), keystore.Properties(""))
}

func checkAddress(text string) error {
	_, port, err := net.SplitHostPort(text)
	if n, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil || n == 0 {
		return errors.New("must be host:port, with a port from 1 to 65535")
	}
	return nil
}

func checkTopic(name string) error {
	if model.CheckTopicName(name) != nil {
		return errors.New("must have 1 to 249 letters, digits, '.', '_' or '-'")
	}
	return nil
}

func checkPath(text string) error {
	if !strings.HasPrefix(text, "/") || strings.ContainsAny(text, "?#%") {
		return errors.New("must start with / and contain none of ?#%")
	}
	return nil
}

func checkHeaderName(text string) error {
	if !httpclient.ValidHeaderName(text) {
		return errors.New("must be the name of an HTTP header")
	}
	return nil
}

// checkCombinations returns the problems that no single property shows.
func checkCombinations(c connect.Config, secure bool) (problems []connect.Problem) {
	add := func(applies, warning bool, property, message string) {
		if applies {
			problems = append(problems, connect.Problem{Property: property, Message: message, Warning: warning})
		}
	}
	const (
		fails = false
		warns = true
	)
	for _, property := range []string{"headers.include", "key.header"} {
		for _, name := range c.List(property) {
			add(!httpclient.ValidHeaderName(name) || strings.Contains(name, "*"), fails, property,
				strconv.Quote(name)+" is not the name of a header")
			add(secret.Header(name) || strings.EqualFold(name, c.String("auth.header")), fails, property,
				"the header "+name+" may hold a credential, so it cannot be written to records")
		}
	}
	host, _, err := net.SplitHostPort(c.String("listen.address"))
	add(err != nil, fails, "listen.address", "it must be host:port")
	add(c.String("path") == "", fails, "path", "it must start with /")
	add(c.String("key.header") != "" && c.String("key.field") != "", fails, "key.field",
		"set only one of key.header and key.field")
	add(c.String("auth.type") == basic && c.String("auth.username") == "", fails, "auth.username",
		"it is required for auth.type=basic")
	add(c.String("ssl.client.auth") == "required" &&
		(!secure || c.String("ssl.truststore.location")+c.String("ssl.truststore.certificates") == ""), fails,
		"ssl.client.auth", "client certificates need a keystore and a truststore")
	add(strings.TrimSpace(c.Original()["producer.override.acks"]) == "0", fails, "producer.override.acks",
		"with 0, Kafka acknowledges nothing; remove it")
	add(!secure && host != "localhost" && !net.ParseIP(host).IsLoopback(), warns, "listen.address",
		"requests from the network are not encrypted; set ssl.keystore.location, unless a proxy in front of the worker ends TLS")
	add(len(c.String("auth.secret")) < 16, warns, "auth.secret",
		"it is short enough to be guessed; use at least 16 random characters")
	return problems
}
