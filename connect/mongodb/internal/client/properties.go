package client

import (
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
)

// This file defines the connection properties of the source and the sink that follow MongoDB's own Kafka connector, and
// converts them to Settings. Change capture uses Debezium's names instead, and builds its Settings itself. The small
// helpers for declaring properties serve all three connectors.

// NoClasses is the reason for which a property that names a Java class is not supported.
const NoClasses = "Java classes cannot be loaded"

// URIProperty is the name of the property with the connection string.
const URIProperty = "connection.uri"

// TLSProperty turns TLS on or off, unless the connection string does.
const TLSProperty = "connection.ssl.enabled"

// TLSDoc describes TLSProperty, and its counterpart in change capture.
const TLSDoc = "Whether to use TLS. For a [public address](../connect.md#tls-to-databases), the default is `true`."

// Properties returns the connection properties that MongoDB's source and sink share.
func Properties() connect.ConfigDef {
	return configdef.Group("Connection", connect.ConfigDef{
		{
			Name: URIProperty,
			// A connection string can contain credentials, so it is hidden like a password.
			Type:     connect.PropertyPassword,
			Required: true,
			Check:    CheckURI,
			Doc:      "The [connection string](mongodb.md#connection-strings).",
		},
		Flag(TLSProperty, false, TLSDoc),
		{
			Name: "connection.ssl.truststore",
			Path: true,
			Doc:  "A [file](../connect.md#tls-to-databases) with the trusted CAs.",
		},
		{Name: "connection.ssl.truststorePassword", Type: connect.PropertyPassword, Doc: "The password of that file."},
		{Name: "connection.ssl.keystore", Path: true, Doc: "A file with the connector's own key."},
		{Name: "connection.ssl.keystorePassword", Type: connect.PropertyPassword, Doc: "The password of that file."},
		{Name: "server.api.version", Values: []string{"1"}, Doc: "The version of the Stable API to declare."},
		Flag("server.api.strict", false, "Whether the server rejects commands outside that version."),
		Flag("server.api.deprecation.errors", false, "Whether the server rejects commands that it deprecates."),
		{Name: "mongo.custom.auth.mechanism.enable", Default: "false", Unsupported: NoClasses},
		{Name: "mongo.custom.auth.mechanism.providerClass", Ignored: true},
		{Name: "provider", Ignored: true},
	})
}

// Flag defines a boolean property.
func Flag(name string, byDefault bool, doc string) connect.Property {
	p := connect.Property{Name: name, Type: connect.PropertyBoolean, Default: "false", Doc: doc}
	if byDefault {
		p.Default = "true"
	}
	return p
}

// Count defines a property that is a number from zero upwards.
func Count(name, byDefault, doc string) connect.Property {
	return connect.Property{
		Name:    name,
		Type:    connect.PropertyInt,
		Default: byDefault,
		Check:   connect.AtLeast(0),
		Doc:     doc,
	}
}

// FromProperties returns the settings of a configuration whose definition includes Properties.
func FromProperties(cfg connect.Config) Settings {
	base := options.Client()
	// The property's definition allows only version 1.
	if cfg.String("server.api.version") != "" {
		base.SetServerAPIOptions(options.ServerAPI(options.ServerAPIVersion1).
			SetStrict(cfg.Bool("server.api.strict")).
			SetDeprecationErrors(cfg.Bool("server.api.deprecation.errors")))
	}
	store := func(name string) Store { return StoreOf(cfg, name, name+"Password") }
	return Settings{
		URI:        cfg.String(URIProperty),
		Base:       base,
		TLS:        cfg.Bool(TLSProperty),
		StatesTLS:  cfg.IsSet(TLSProperty),
		Truststore: store("connection.ssl.truststore"),
		Keystore:   store("connection.ssl.keystore"),
	}
}

// Problem returns err as the only problem of a configuration, or none if err is nil.
func Problem(property string, err error) []connect.Problem {
	if err == nil {
		return nil
	}
	return []connect.Problem{{Property: property, Message: err.Error()}}
}
