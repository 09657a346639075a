package httpsink

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
)

// This file defines the properties of Aiven's connector.

func aivenRequestConfig() connect.ConfigDef {
	return configdef.Group("Requests", connect.ConfigDef{
		{Name: "http.url", Required: true, Doc: "The URL to which records are posted."},
		{Name: "http.headers.content.type", Doc: "The `Content-Type` header. By default there is none."},
		{Name: "http.headers.additional", Type: connect.PropertyList, Doc: "More headers, each as `Name:value`."},
		{
			Name:    "http.timeout",
			Type:    integer,
			Default: "30",
			Check:   connect.AtLeast(1),
			Doc:     "How many seconds to wait for a connection, and for a response.",
		},
		{
			Name:    "max.retries",
			Type:    integer,
			Default: "1",
			Check:   connect.AtLeast(0),
			Doc:     "How often to retry a request.",
		},
		{
			Name:    "retry.backoff.ms",
			Type:    integer,
			Default: "3000",
			Check:   connect.AtLeast(0),
			Doc:     "The wait before each retry.",
		},
		configdef.IgnoredInteger("kafka.retry.backoff.ms", "The worker restarts a failed task with its own back-off."),
		{Name: "http.proxy.host", Doc: "The host of an HTTP proxy."},
		{
			Name:    "http.proxy.port",
			Type:    integer,
			Default: "-1",
			Check:   connect.AtLeast(-1),
			Doc:     "The port of the proxy.",
		},
		{
			Name: "http.ssl.truststore.location",
			Path: true,
			Doc:  "The JKS or PKCS #12 file with the trusted certificates. By default those of the system are trusted.",
		},
		{Name: "http.ssl.truststore.password", Type: password, Doc: "The password of that file."},
		{
			Name:    "http.ssl.trust.all.certs",
			Type:    boolean,
			Default: "false",
			Doc:     "Whether to accept any certificate, for any host name.",
		},
	})
}

func aivenBodyConfig() connect.ConfigDef {
	return configdef.Group("Bodies and batches", connect.ConfigDef{
		{
			Name:    "decimal.format",
			Default: "BASE64",
			Values:  []string{"BASE64", "NUMERIC"},
			Doc:     "Whether a decimal in JSON is its unscaled value in base64, or a number. If this is not set, it is a number.",
		},
		{
			Name:    "batching.enabled",
			Type:    boolean,
			Default: "false",
			Doc:     "Whether a request has several records. The next four properties apply only then.",
		},
		{
			Name:    "batch.max.size",
			Type:    integer,
			Default: "500",
			Check:   connect.AtLeast(1),
			Doc:     "The most records in a request. The connector does not wait for a batch to fill.",
		},
		{Name: "batch.prefix", Doc: "The text before the records."},
		{Name: "batch.separator", Doc: "The text between them. If it is not set, it is a line break."},
		{Name: "batch.suffix", Doc: "The text after them. If it is not set, it is a line break."},
	})
}

func aivenAuthConfig() connect.ConfigDef {
	return configdef.Group("Authorization", connect.ConfigDef{
		{
			Name:     "http.authorization.type",
			Required: true,
			Values:   []string{"none", "static", "oauth2"},
			Doc:      "Where the `Authorization` header comes from.",
		},
		{Name: "http.headers.authorization", Type: password, Doc: "The value of the header for `static`."},
		{Name: "oauth2.access.token.url", Doc: "The URL of the token endpoint."},
		{Name: "oauth2.client.id", Doc: "The client ID."},
		{Name: "oauth2.client.secret", Type: password, Doc: "The client secret."},
		{Name: "oauth2.client.scope", Doc: "The scope to request."},
		{
			Name:    "oauth2.client.authorization.mode",
			Default: "HEADER",
			Values:  []string{"HEADER", "URL"},
			Doc:     "Whether the ID and secret are sent as basic authentication, or as parameters in the body.",
		},
		{Name: "oauth2.grant.type", Default: "client_credentials", Doc: "The grant type."},
		{
			Name:    "oauth2.request.grant.type.property",
			Default: "grant_type",
			Doc:     "The parameter for the grant type.",
		},
		{Name: "oauth2.request.client.id.property", Default: "client_id", Doc: "The parameter for the ID."},
		{
			Name:    "oauth2.request.client.secret.property",
			Default: "client_secret",
			Doc:     "The parameter for the secret.",
		},
		{
			Name:    "oauth2.response.token.property",
			Default: "access_token",
			Doc:     "The member of the token response that holds the token.",
		},
		{
			Name:    "oauth2.token.renew.on.status.codes",
			Type:    connect.PropertyList,
			Default: "401",
			Check:   checkStatuses,
			Doc:     "The statuses of the API at which a new token is requested.",
		},
	})
}
