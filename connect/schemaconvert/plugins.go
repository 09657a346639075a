// Package schemaconvert has the converters that keep their schemas in a schema registry: Avro,
// Protobuf and JSON Schema, under Confluent's class names and in its wire format.
//
// One converter type holds what the formats share: subjects, the requests to the registry, the
// schema ID, and caches that are bounded in bytes. Package codec maps between Connect's
// schemas and each format's, and builds an encoder or decoder once for each schema. A converter
// belongs to one task and is not safe for concurrent use.
package schemaconvert

import (
	_ "embed"
	"errors"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/codec"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/internal/data/schema/format"
)

var (
	//go:embed avro.md
	avroDoc string
	//go:embed protobuf.md
	protobufDoc string
	//go:embed json.md
	jsonDoc string
	//go:embed registry.md
	registryDoc string
)

// Plugins returns the three converters.
func Plugins() connect.Plugins {
	return connect.Plugins{Converters: []connect.Plugin[connect.Converter]{Avro(), Protobuf(), JSONSchema()}}
}

func unsupported(name, value, doc string) connect.Property {
	return connect.Property{Name: name, Default: value, Doc: doc, Unsupported: "remove it to use the default behavior"}
}

func plugin(
	class, doc, schemaType string, own connect.ConfigDef, newCodec func(connect.Config) codec.Codec,
) connect.Plugin[connect.Converter] {
	return connect.Plugin[connect.Converter]{
		Class: class, Doc: doc + "\n" + registryDoc, Config: slices.Concat(commonConfig(), own),
		New: func(env connect.Env) (connect.Converter, error) {
			client, err := newClient(env)
			if err != nil {
				return nil, err
			}
			return &converter{
				config:     env.Config,
				log:        env.Log,
				client:     client,
				schemaType: schemaType,
				codec:      newCodec(env.Config),
			}, nil
		},
	}
}

const typeNamesProperty = "ottla.logical.type.names"

func isSink(c connect.Config) bool {
	return c.Original()["topics"] != "" || c.Original()["topics.regex"] != ""
}

// Avro returns io.confluent.connect.avro.AvroConverter.
func Avro() connect.Plugin[connect.Converter] {
	p := plugin("io.confluent.connect.avro.AvroConverter", avroDoc, format.TypeAvro, connect.ConfigDef{
		configdef.Flag("connect.meta.data", "true",
			"Keep Connect's names, versions, parameters and types in `connect.*` attributes."),
		configdef.Flag("enhanced.avro.schema.support",
			"false", "Write enums as enums, and name the fields of a union by the full names of its types."),
		unsupported("generalized.sum.type.support",
			"false", "Use the representation of unions that all formats share."),
		unsupported("flatten.singleton.unions", "false", "Read a union of one type as that type."),
		unsupported("discard.type.doc.default", "false", "Leave out the documentation and defaults of types."),
		unsupported("allow.optional.map.keys", "false", "Write a map with optional string keys as an Avro map."),
		configdef.Flag(typeNamesProperty, "true",
			"Read the times and timestamps that Connect lacks, such as `timestamp-micros`, with Debezium's names."),
		convert.UnknownFields(),
	}, codec.Avro)
	p.EarlierDefaults = append(convert.EarlierUnknownFields("use.latest.version", "use.schema.id"),
		connect.EarlierDefault{
			Version: 1, Property: typeNamesProperty, Value: "false", Applies: isSink,
			Risk: "a time or a timestamp in microseconds is written as a plain number",
		})
	return p
}

// Protobuf returns io.confluent.connect.protobuf.ProtobufConverter.
func Protobuf() connect.Plugin[connect.Converter] {
	return plugin(
		"io.confluent.connect.protobuf.ProtobufConverter",
		protobufDoc,
		format.TypeProtobuf,
		connect.ConfigDef{
			configdef.Flag("enhanced.protobuf.schema.support", "false",
				"Name structs by the full names of their messages."),
			configdef.Flag("optional.for.nullables", "false",
				"Write optional primitive fields with the label `optional`, which keeps nulls. "+
					"If it is set to `false`, a null is written as zero or empty instead of being an error."),
			configdef.Flag("wrapper.for.nullables", "false",
				"Write optional primitive fields as wrapper messages, and read wrappers as primitives."),
			configdef.Flag("wrapper.for.raw.primitives", "true",
				"Read a wrapper message at the top level as a primitive."),
			configdef.Flag("generate.index.for.unions", "true",
				"Append the index of a oneof to the name of its field."),
			configdef.Flag(typeNamesProperty, "false",
				"Write Debezium's logical types, such as dates, as `connect.name` and parameters in `confluent.field_meta`."),
			configdef.Flag("int.for.enums", "false", "Read enums as numbers instead of names."),
			unsupported("generalized.sum.type.support",
				"false", "Use the representation of unions that all formats share."),
			unsupported("generate.struct.for.nulls", "false", "Read a missing message as an empty struct."),
			unsupported("flatten.unions", "false", "Read the fields of a oneof as fields of its message."),
		},
		codec.Protobuf,
	)
}

// JSONSchema returns io.confluent.connect.json.JsonSchemaConverter.
func JSONSchema() connect.Plugin[connect.Converter] {
	return plugin("io.confluent.connect.json.JsonSchemaConverter", jsonDoc, format.TypeJSON, connect.ConfigDef{
		{
			Name:    "decimal.format",
			Default: "BASE64",
			Values:  []string{"BASE64", "NUMERIC"},
			Doc:     "How decimals are written. Both forms are read.",
		},
		configdef.Flag("object.additional.properties",
			"true", "If false, objects are closed, so that later versions can add optional fields."),
		configdef.Ignored("use.optional.for.nonrequired",
			"A property that is not required is always read as optional."),
		convert.UnknownFields(),
		configdef.Flag("json.fail.invalid.schema", "false", "Validate each document against its schema."),
		unsupported("generalized.sum.type.support",
			"false", "Use the representation of unions that all formats share."),
	}, codec.JSONSchema)
}

func strategy(name, doc string) connect.Property {
	return connect.Property{Name: name, Default: "TopicNameStrategy", Doc: doc, Check: func(class string) error {
		_, simple := format.SplitName(class)
		if !slices.Contains([]string{"TopicNameStrategy", "RecordNameStrategy", "TopicRecordNameStrategy"}, simple) {
			return errors.New("must be TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy")
		}
		return nil
	}}
}

func commonConfig() connect.ConfigDef {
	const prefix = "io.confluent.kafka.serializers.schema.id.PrefixSchemaIdSerializer"
	return connect.ConfigDef{
		{
			Name:     "schema.registry.url",
			Type:     connect.PropertyList,
			Required: true,
			Doc:      "The URLs of the registry's instances, which are tried in order.",
		},
		{
			Name:    "basic.auth.credentials.source",
			Aliases: []string{"schema.registry.basic.auth.credentials.source"},
			Default: "URL",
			Values:  []string{"URL", "USER_INFO"},
			Doc:     "Where the user and password are: in the URL, or in `basic.auth.user.info`.",
		},
		{
			Name:    "basic.auth.user.info",
			Aliases: []string{"schema.registry.basic.auth.user.info"},
			Type:    connect.PropertyPassword,
			Doc:     "The credentials, as `user:password`.",
		},
		{
			Name:    "bearer.auth.credentials.source",
			Default: "STATIC_TOKEN",
			Values:  []string{"STATIC_TOKEN"},
			Doc:     "Where the bearer token is.",
		},
		{Name: "bearer.auth.token", Type: connect.PropertyPassword, Doc: "A bearer token."},
		{
			Name: "schema.registry.ssl.*",
			Type: connect.PropertyPassword,
			Doc:  "Kafka's `ssl.*` client properties for HTTPS, such as `schema.registry.ssl.truststore.location`.",
		},
		{
			Name:    "http.read.timeout.ms",
			Type:    connect.PropertyInt,
			Default: "60000",
			Check:   connect.AtLeast(1),
			Doc:     "The timeout of a request to the registry.",
		},
		strategy("key.subject.name.strategy",
			"The subject of a key: `TopicNameStrategy`, `RecordNameStrategy` or `TopicRecordNameStrategy`, with or without its package."),
		strategy("value.subject.name.strategy", "The subject of a value, as for keys."),
		configdef.Flag("auto.register.schemas", "true",
			"Register a schema that its subject lacks. If false, the schema must exist."),
		configdef.Flag("normalize.schemas", "false", "Normalize schemas when registering or looking them up."),
		configdef.Flag("use.latest.version", "false",
			"Without `auto.register.schemas`, write with the subject's latest schema, matching fields by name."),
		{
			Name:    "use.schema.id",
			Type:    connect.PropertyInt,
			Default: "-1",
			Doc:     "Without `auto.register.schemas`, write with the schema of this ID.",
		},
		configdef.Flag("latest.compatibility.strict", "true",
			"Require that the latest schema can read the record's own schema."),
		configdef.Flag("id.compatibility.strict",
			"true", "Require that the schema of `use.schema.id` can read the record's own schema."),
		configdef.Flag("scrub.invalid.names", "false",
			"Replace characters that the format does not allow in names: `a-b` becomes `a_b`, `a$b` becomes `a_24b`, "+
				"and `1a` becomes `x1a`."),
		configdef.Flag("ignore.default.for.nullables",
			"false", "Keep a null in an optional field that has a default, instead of using the default."),
		unsupported("use.latest.with.metadata", "", "Select a schema by its metadata."),
		unsupported("rule.executors", "", "The executors of data contract rules."),
		{
			Name:        "context.name.strategy",
			Doc:         "A class that selects a context.",
			Unsupported: "append /contexts/NAME to schema.registry.url",
		},
		unsupported("proxy.host", "", "An HTTP proxy."),
		unsupported("latest.cache.ttl.sec", "-1",
			"How long the latest version is cached. It is read once, when a task first needs it."),
		unsupported("key.schema.id.serializer", prefix, "Where the schema ID of a key is written."),
		unsupported("value.schema.id.serializer", prefix, "Where the schema ID of a value is written."),
		configdef.Ignored("schemas.enable", "A property of JsonConverter."),
		configdef.IgnoredInteger("schemas.cache.config", "The size of the cache, which is bounded in bytes."),
		configdef.IgnoredInteger("schemas.cache.size", "The size of the cache, which is bounded in bytes."),
		configdef.IgnoredInteger("max.schemas.per.subject", "The size of the cache, which is bounded in bytes."),
		configdef.IgnoredInteger("http.connect.timeout.ms", "Connecting counts toward `http.read.timeout.ms`."),
		configdef.IgnoredInteger("max.retries", "The worker retries."),
	}
}
