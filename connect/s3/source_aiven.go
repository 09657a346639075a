package s3

import (
	"cmp"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/internal/text/java"
)

// Aiven's source reads each object whose name matches a template, and takes the topic and the partition from that name.
// This file runs such a config as mode=GENERIC, with the template in place of topic.regex.list.

const aivenClass = "io.aiven.kafka.connect.s3.source.S3SourceConnector"

// aivenSettings are the parts of Aiven's config that have no counterpart among Confluent's properties.
type aivenSettings struct {
	names     *regexp.Regexp // made of file.name.template
	topic     string         // empty if each name has its topic
	chunkSize int64          // of a record with input.format=bytes
	rawKeys   bool           // the key converter takes only bytes
}

// withAivenNames lets the properties of a bucket have Aiven's names too.
func withAivenNames(def connect.ConfigDef) connect.ConfigDef {
	const role = "s3.credentials.provider.sts.role."
	aliases := map[string]string{
		"s3.bucket.name":                "aws.s3.bucket.name",
		"s3.region":                     "aws.s3.region",
		"store.url":                     "aws.s3.endpoint",
		"s3.part.retries":               "aws.s3.backoff.max.retries",
		"s3.retry.backoff.ms":           "aws.s3.backoff.delay.ms",
		"s3.credentials.provider.class": "aws.credentials.provider",
		role + "arn":                    "aws.sts.role.arn",
		role + "session.name":           "aws.sts.role.session.name",
		role + "external.id":            "aws.sts.role.external.id",
	}
	for i, p := range def {
		if alias := aliases[p.Name]; alias != "" {
			def[i].Aliases = append(slices.Clip(p.Aliases), alias)
		}
	}
	return def
}

// aivenOwnConfig defines the properties that only Aiven's class obeys.
func aivenOwnConfig() connect.ConfigDef {
	return connect.ConfigDef{
		{Name: "aws.s3.prefix", Doc: "The start of the names to read. It need not end with `/`."},
		{
			Name: "file.name.template", Default: "{{topic}}-{{partition}}-{{start_offset}}",
			Doc: "A regular expression that occurs in the names to read. It may have these placeholders and `{{timestamp}}`.",
		},
		{
			Name: "input.format", Default: "bytes", Values: []string{"bytes", "jsonl", "avro", "parquet"},
			Doc: "The format of the objects.",
		},
		{
			Name: "transformer.max.buffer.size", Type: connect.PropertyInt, Default: "4096", Check: connect.AtLeast(1),
			Doc: "With `bytes`, the size of the records into which an object is cut.",
		},
	}
}

func aivenConfig() connect.ConfigDef {
	return append(aivenOwnConfig(),
		configdef.Ignored("file.compression.type", "The extension `.gz` shows that an object is compressed."),
		configdef.Ignored("distribution.type", "One task reads the objects whose names have the same partition."),
		configdef.Ignored("schema.registry.url", "Avro and Parquet objects have their schemas."),
		configdef.Ignored("aws.sts.config.endpoint", "The region decides where a role is assumed."),
		configdef.IgnoredInteger("aws.sts.role.session.duration", "A session is renewed before it ends."),
		configdef.IgnoredInteger("aws.s3.backoff.max.delay.ms", "The longest wait is a minute."),
		configdef.IgnoredInteger("aws.s3.fetch.page.size", "A listing has pages of 1,000 objects."),
		configdef.IgnoredInteger("aws.s3.fetch.buffer.size", "The offsets show which objects have been read."),
		configdef.IgnoredInteger("ring.buffer.size", "The offsets show which objects have been read."),
		configdef.IgnoredInteger("max.poll.records", "Records are passed on as they are read."),
	)
}

func isAivens(cfg connect.Config) bool {
	return strings.TrimSpace(cfg.Original()["connector.class"]) == aivenClass
}

// withAivenDefaults states the defaults in which Aiven's class differs from Confluent's.
func withAivenDefaults(cfg connect.Config) (connect.Config, error) {
	if !isAivens(cfg) {
		return cfg, rejectStated(cfg, aivenOwnConfig(), "this property applies only to the class "+aivenClass)
	}
	others := connect.ConfigDef{{Name: "mode"}, {Name: "topics.dir"}, {Name: "topic.regex.list"}}
	if err := rejectStated(cfg, others, "this property applies only to Confluent's class; remove it"); err != nil {
		return cfg, err
	}
	formats := map[string]string{
		"bytes": "ByteArrayFormat", "jsonl": "JsonFormat", "avro": "AvroFormat", "parquet": "ParquetFormat",
	}
	properties := map[string]string{"s3.region": "us-east-1"}
	if cfg.String("s3.credentials.provider.sts.role.arn") != "" {
		properties["s3.credentials.provider.class"] = assumeRoleClass
	}
	maps.Copy(properties, cfg.Original())
	properties["mode"] = "GENERIC"
	properties["format.class"] = cmp.Or(cfg.String("format.class"), formats[cfg.String("input.format")])
	cfg, problems := sourceDef().Parse(properties)
	return cfg, connect.Errors(problems)
}

// placeholder matches a part of a template such as {{topic}} or {{partition:padding=true}}.
var placeholder = regexp.MustCompile(`\{\{\s*(\w+)[^}]*\}\}`)

func newAivenSettings(cfg connect.Config) (a *aivenSettings, err error) {
	const property = "file.name.template"
	a = &aivenSettings{
		chunkSize: cfg.Int("transformer.max.buffer.size"),
		rawKeys:   isByteArrayConverter(cfg, "key.converter"),
	}
	if cfg.IsSet("topic") {
		a.topic = cfg.String("topic")
	}
	parts := map[string]string{
		"topic": `(?<topic>[\w.-]+)`, "partition": `(?<partition>\d+)`,
		"start_offset": `(?<start>\d+)`, "timestamp": `\d+`,
	}
	var unknown string
	a.names, err = java.Search(placeholder.ReplaceAllStringFunc(cfg.String(property), func(text string) string {
		part := parts[placeholder.FindStringSubmatch(text)[1]]
		if part == "" {
			unknown = text
		}
		return part
	}))
	switch {
	case unknown != "":
		return nil, problem(property, "unknown placeholder "+unknown+"; replace it with a regular expression")
	case err != nil:
		return nil, problem(property, err.Error())
	case a.topic == "" && a.names.SubexpIndex("topic") < 0:
		return nil, problem("topic", "the objects have no topic; set this property, or put {{topic}} in "+property)
	}
	return a, nil
}

// unitOf returns the unit of an object, or nil if its name does not match the template.
func (a *aivenSettings) unitOf(o listed) *unit {
	match := a.names.FindStringSubmatch(o.name)
	if match == nil {
		return nil
	}
	part := func(name string) string {
		if i := a.names.SubexpIndex(name); i >= 0 {
			return match[i]
		}
		return ""
	}
	u := &unit{values: o, file: o.name, topic: cmp.Or(a.topic, part("topic"))}
	u.start, _ = strconv.ParseInt(part("start"), 10, 64) // without one, the modification times decide the order
	// A larger number is no partition, and must not create a topic with so many.
	if partition, err := strconv.ParseInt(part("partition"), 10, 16); err == nil {
		u.partition = int32(partition)
		u.hasPartition = true
	}
	return u
}

// setKey gives a record the name of its object as the key.
func (a *aivenSettings) setKey(r *connect.Record, name string) {
	r.Key = name
	if a.rawKeys {
		r.Key = []byte(name)
	}
}

// chunks returns the entries of an object with input.format=bytes.
func (a *aivenSettings) chunks(d *download) (entries, error) {
	content, err := d.uncompressed()
	if err != nil {
		return nil, err
	}
	return func(int64) (*connect.Schema, any, error) {
		data, err := io.ReadAll(io.LimitReader(content, a.chunkSize))
		if err == nil && len(data) == 0 {
			err = io.EOF
		}
		return nil, data, err
	}, nil
}
