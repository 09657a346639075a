// Package httpsink has the HTTP sink, under the class names and with the properties of Confluent's
// and Aiven's connectors. Both sets of properties become one type of settings. Put renders each record's
// URL and body, groups the records into batches, and sends one request at a time, with retries. A
// reporter can write the outcome of each record to Kafka.
//
// A task's state is used only by the goroutine that calls Put.
package httpsink

import (
	"context"
	_ "embed" // for the manual
	"errors"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/connect/internal/keystore"
	"ottla.dev/ottla/connect/internal/logical"
)

//go:embed doc.md
var doc string

// Plugins returns the HTTP sinks.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{
		withSettings(readSettings, confluentConnector()),
		withSettings(readAivenSettings, aivenConnector()),
	}}
}

func withSettings(read func(connect.Env) *settings, c connect.Connector) connect.Connector {
	c.Config = append(c.Config, connect.Property{
		Name:    outageProperty,
		Type:    connect.PropertyBoolean,
		Default: "false",
		Group:   c.Config[slices.IndexFunc(c.Config, isRetryLimit)].Group,
		Doc: "Whether a connector that skips failed requests also skips them if the API is unavailable, " +
			"as the Java connector does.",
	})
	c.Config = append(c.Config, configdef.Group(c.Config[0].Group, connect.ConfigDef{
		{
			Name:    idempotencyProperty,
			Default: "Idempotency-Key",
			Check:   checkHeaderName,
			Doc:     "The header whose value is the same in each repetition of a request. Empty means none.",
		},
		logical.Define("`auto` sends structs as JSON and decimals as numbers, unless another format is set. `all` " +
			"also sends Debezium's dates and times as text."),
	})...)
	unconverted := logical.EarlierDefault()
	unconverted.Applies = nil // JSON in text gets exact values too, which an API may reject
	c.EarlierDefaults = append(c.EarlierDefaults, unconverted)
	c.PluginDefaults = connect.KeepNulls()
	c.Validate = func(_ context.Context, env connect.Env) []connect.Problem { return read(env).problems }
	c.Sink = func(ctx context.Context, env connect.Env, task connect.SinkTask) (connect.Sink, error) {
		return openSink(ctx, env, task, read(env))
	}
	return c
}

func checkHeaderName(name string) error {
	if name != "" && !httpclient.ValidHeaderName(name) {
		return errors.New("must be the name of an HTTP header, or empty")
	}
	return nil
}

func isRetryLimit(p connect.Property) bool { return p.Name == "max.retries" }

func confluentConnector() connect.Connector {
	return connect.Connector{
		Class: "io.confluent.connect.http.HttpSinkConnector",
		// Released configs use the simple names, which Aiven's class would make ambiguous.
		Aliases: []string{"HttpSinkConnector", "HttpSink"},
		Title:   "HTTP sink",
		Doc:     doc,

		EarlierDefaults: earlierDeletes(),
		Config: slices.Concat(
			requestConfig(),
			bodyConfig(),
			failureConfig(),
			authConfig(),
			reporterConfig(),
			configdef.Group("TLS", connect.ConfigDef{
				{
					Name:    "https.host.verifier.enabled",
					Type:    boolean,
					Default: "true",
					Doc:     "Whether the server's certificate must be for its host name.",
				},
				{
					Name:    "https.ssl.enabled",
					Aliases: []string{"ssl.enabled"},
					Type:    boolean,
					Doc:     "Whether the URL must be `https`. Such a URL always uses TLS.",
				},
			}),
			keystore.ClientProperties("https."),
		),
	}
}

const (
	boolean  = connect.PropertyBoolean
	integer  = connect.PropertyInt
	password = connect.PropertyPassword
)

func requestConfig() connect.ConfigDef {
	const firewall = "restrict the worker's connections with a firewall or a proxy"
	return configdef.Group("Requests", connect.ConfigDef{
		{
			Name:     "http.api.url",
			Required: true,
			Doc:      "The URL. Its path and query may contain `${topic}`, `${key}` and fields of the value, such as `${order.id}`.",
		},
		{Name: "request.method", Default: "POST", Values: []string{"POST", "PUT", "PATCH"}, Doc: "The HTTP method."},
		{Name: "headers", Doc: "The headers of every request, each as `Name:value`."},
		{Name: "sensitive.headers", Type: password, Doc: "More headers, which are treated as secrets."},
		{Name: "header.separator", Default: "|", Doc: "The text between headers."},
		{
			Name:    "behavior.on.null.values",
			Default: "ignore",
			Values:  []string{"ignore", "delete", "log", "fail"},
			Doc: "What a tombstone does. `delete` sends a DELETE request to its URL, and `fail` is an error for `behavior.on.error`. " +
				"If the URL has `${key}`, the default is `fail`.",
		},
		configdef.Flag(truncateProperty, "true",
			"With `delete` and `${key}`, whether a truncate event sends DELETE for each earlier key, or is an ordinary record."),
		{
			Name:    "http.connect.timeout.ms",
			Type:    integer,
			Default: "30000",
			Check:   connect.AtLeast(1),
			Doc:     "How long to wait for a connection.",
		},
		{
			Name:    "http.request.timeout.ms",
			Type:    integer,
			Default: "30000",
			Check:   connect.AtLeast(1),
			Doc:     "How long to wait for a response.",
		},
		{Name: "http.proxy.host", Doc: "The host of an HTTP proxy."},
		{Name: "http.proxy.port", Type: integer, Default: "0", Doc: "The port of the proxy."},
		{Name: "http.proxy.user", Doc: "The user for the proxy."},
		{Name: "http.proxy.password", Type: password, Doc: "The password for the proxy."},
		{
			Name:    "deletes.send.in.order",
			Type:    boolean,
			Default: "false",
			Ignored: true,
			Doc:     "A DELETE request always keeps its place among the records.",
		},
		{
			Name:        "connection.disallow.*.ips",
			Type:        boolean,
			Default:     "false",
			Unsupported: firewall,
			Doc:         "Whether to reject local, private or class E addresses.",
		},
		{Name: "connection.disallow.cidr.ranges", Unsupported: firewall, Doc: "The addresses to reject."},
		{Name: "connection.allow.cidr.ranges", Unsupported: firewall, Doc: "The addresses to accept."},
		{
			Name:        "csfle.enabled",
			Type:        boolean,
			Default:     "false",
			Unsupported: "fields cannot be decrypted",
			Doc:         "Whether to use client-side field level encryption.",
		},
		{Name: "confluent.*", Ignored: true, Doc: "No license or license topic is needed."},
	})
}

func bodyConfig() connect.ConfigDef {
	return configdef.Group("Bodies and batches", connect.ConfigDef{
		{
			Name:    "request.body.format",
			Default: "string",
			Values:  []string{"string", "json"},
			Doc:     "Whether a value is sent as its text or as JSON. If this is not set, a struct, a map or an array is JSON.",
		},
		{
			Name:    "json.decimal.format",
			Default: "BASE64",
			Values:  []string{"BASE64", "NUMERIC"},
			Doc:     "Whether a decimal in a JSON body is its unscaled value in base64, or a number. If this is not set, it is a number.",
		},
		{
			Name:    "batch.max.size",
			Type:    integer,
			Default: "1",
			Check:   connect.AtLeast(1),
			Doc:     "The most records in a request. The connector does not wait for a batch to fill.",
		},
		{
			Name:    "batch.json.as.array",
			Type:    boolean,
			Default: "true",
			Doc:     "Whether a JSON body is an array of values. It can be false only with `batch.max.size=1`.",
		},
		{
			Name: "batch.key.pattern",
			Doc:  "A text with `${topic}` or `${key}`. Only records for which it is the same share a request.",
		},
		{Name: "batch.prefix", Doc: "The text before the records of a string body."},
		{Name: "batch.suffix", Doc: "The text after them."},
		{
			Name:    "batch.separator",
			Aliases: []string{"batch.seperator"},
			Default: ",",
			Doc:     "The text between them. It may be a line break.",
		},
		{
			Name: "regex.patterns",
			Doc:  "Regular expressions that are replaced, one after another, in each value of a string body.",
		},
		{
			Name: "regex.replacements",
			Doc:  "A replacement for each expression. It may contain `$1`, `${topic}` and `${key}`.",
		},
		{Name: "regex.separator", Default: "~", Doc: "The text between expressions, and between replacements."},
	})
}

func failureConfig() connect.ConfigDef {
	return configdef.Group("Retries and errors", connect.ConfigDef{
		{
			Name:    "max.retries",
			Type:    integer,
			Default: "5",
			Check:   connect.AtLeast(0),
			Doc:     "How often to retry a request.",
		},
		{
			Name:    "retry.backoff.ms",
			Type:    integer,
			Default: "3000",
			Check:   connect.AtLeast(0),
			Doc:     "The wait before the first retry.",
		},
		{
			Name:    "retry.backoff.policy",
			Default: "EXPONENTIAL_WITH_JITTER",
			Values:  []string{"EXPONENTIAL_WITH_JITTER", "CONSTANT_VALUE"},
			Doc:     "Whether the wait doubles with each retry, up to a minute.",
		},
		{
			Name:    "retry.on.status.codes",
			Default: "400-",
			Check:   checkStatuses,
			Doc: "The statuses to retry, such as `408,429,500-599`. A range may be open, as in `500-`. " +
				"Connection failures and timeouts are always retried.",
		},
		{
			Name:    "behavior.on.error",
			Default: "fail",
			Values:  []string{"fail", "log", "ignore"},
			Doc:     "Whether a record that the API rejects fails the task, or is skipped with or without a log line.",
		},
	})
}

func authConfig() connect.ConfigDef {
	return configdef.Group("Authentication", connect.ConfigDef{
		{
			Name:    "auth.type",
			Default: "NONE",
			Values:  []string{"NONE", "BASIC", "OAUTH2"},
			Doc:     "How requests are authenticated. `OAUTH2` is the client credentials grant.",
		},
		{Name: "connection.user", Doc: "The user for `BASIC`."},
		{Name: "connection.password", Type: password, Doc: "The password for `BASIC`."},
		{Name: "oauth2.token.url", Doc: "The URL of the token endpoint."},
		{Name: "oauth2.client.id", Doc: "The client ID."},
		{Name: "oauth2.client.secret", Type: password, Doc: "The client secret."},
		{
			Name:    "oauth2.client.auth.mode",
			Default: "header",
			Values:  []string{"header", "url"},
			Doc:     "Whether the ID and secret are sent as basic authentication, or as URL-encoded parameters in the body.",
		},
		{Name: "oauth2.client.scope", Default: "any", Doc: "The scope to request. An empty value requests none."},
		{
			Name:    "oauth2.token.property",
			Default: "access_token",
			Doc:     "The member of the token response that holds the token.",
		},
		{
			Name: "oauth2.client.headers",
			Doc:  "The headers of token requests, each as `Name:value`. `Content-Type` cannot be changed.",
		},
		{Name: "oauth2.client.header.separator", Default: "|", Doc: "The text between those headers."},
		{
			Name:        "oauth2.jwt.enabled",
			Type:        boolean,
			Default:     "false",
			Unsupported: "use a client secret or a client certificate",
			Doc:         "Whether the client authenticates with a signed JWT.",
		},
		{Name: "oauth2.jwt.*", Type: password, Ignored: true, Doc: "The settings of that JWT."},
	})
}

func reporterConfig() connect.ConfigDef {
	def := connect.ConfigDef{
		{
			Name: "reporter.bootstrap.servers",
			Type: connect.PropertyList,
			Doc: "The cluster of the report topics. Setting it turns both reports on. " +
				"Without it, only a topic whose name is set is written, in the worker's cluster.",
		},
		{
			Name: "reporter.producer.*",
			Doc:  "The security properties of the reporter's producer: `security.protocol`, `ssl.*` and `sasl.*`.",
		},
		{
			Name: "reporter.admin.*",
			Doc:  "The same for the client that creates the topics. By default they are the producer's.",
		},
		{
			Name:    "report.errors.as",
			Default: "error_string",
			Values:  []string{"error_string", "http_response"},
			Doc:     "Whether the value of an error report is a description of the failure, or the response body.",
		},
	}
	formats := []string{"json", "string"}
	for _, kind := range [][2]string{{"result", "success"}, {"error", "error"}} {
		prefix := "reporter." + kind[0] + ".topic."
		def = append(def, connect.ConfigDef{
			{
				Name:    prefix + "name",
				Default: "${connector}-" + kind[1],
				Doc:     "The topic of " + kind[0] + " reports. An empty value turns them off.",
			},
			{
				Name:    prefix + "replication.factor",
				Type:    integer,
				Default: "-1",
				Check:   connect.AtLeast(-1),
				Doc:     "Its replication factor, if it is created. -1 is the broker's default.",
			},
			{
				Name:    prefix + "partitions",
				Type:    integer,
				Default: "1",
				Check:   connect.AtLeast(1),
				Doc:     "Its number of partitions, if it is created.",
			},
			{Name: prefix + "key.format", Default: "json", Values: formats, Doc: "The format of its keys."},
			{Name: prefix + "value.format", Default: "json", Values: formats, Doc: "The format of its values."},
			{
				Name:    prefix + "key.format.decimal.format",
				Default: "BASE64",
				Values:  []string{"BASE64", "NUMERIC"},
				Doc:     "The format of a decimal in a JSON key.",
			},
			{Name: prefix + "value.format.decimal.format", Ignored: true, Doc: "Values are strings."},
			{
				Name:        prefix + "*.format.schemas.enable",
				Type:        boolean,
				Default:     "false",
				Unsupported: "reports have no schemas",
				Doc:         "Whether JSON includes a schema.",
			},
			{
				Name:    prefix + "*.format.schemas.cache.size",
				Type:    integer,
				Ignored: true,
				Doc:     "Reports have no schemas.",
			},
		}...)
	}
	return configdef.Group("Reporter", def)
}
