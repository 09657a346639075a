package s3

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/connect/internal/logical"
)

const (
	avroFormatClass = "io.confluent.connect.s3.format.avro.AvroFormat"
	minPartSize     = 5 << 20
)

func simpleName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

// class returns the check of a property that names one of a few classes, with or without a package.
func class(names ...string) func(string) error {
	return func(value string) error {
		if !slices.Contains(names, simpleName(value)) {
			return errors.New("this class is not supported; use one of: " + strings.Join(names, ", "))
		}
		return nil
	}
}

func between(lowest, highest int) func(string) error {
	return func(value string) error {
		if n, _ := strconv.Atoi(value); n < lowest || n > highest {
			return errors.New("must be between " + strconv.Itoa(lowest) + " and " + strconv.Itoa(highest))
		}
		return nil
	}
}

// checkRegionName also keeps a region from changing the domain of a host name.
func checkRegionName(region string) error {
	if strings.Trim(strings.ToLower(region), "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
		return errors.New("must be the name of a region, such as eu-west-1")
	}
	return nil
}

func configDef() connect.ConfigDef {
	return slices.Concat(
		configdef.Group("Bucket", bucketConfig()), configdef.Group("Credentials", credentialsConfig()),
		configdef.Group("Objects", objectConfig()),
		configdef.Group("Format", formatConfig()),
		configdef.Group("Names and partitioning", partitionerConfig()),
		configdef.Group("Rotation", rotationConfig()),
	)
}

func bucketConfig() connect.ConfigDef {
	return connect.ConfigDef{
		{Name: "s3.bucket.name", Required: true, Doc: "The bucket, which must exist."},
		{Name: "s3.region", Default: "us-west-2", Doc: "The bucket's region.", Check: checkRegionName},
		{Name: "store.url", Doc: "The URL of an S3-compatible store, without a path. The default is Amazon S3."},
		{
			Name:    "storage.class",
			Type:    connect.PropertyClass,
			Default: "io.confluent.connect.s3.storage.S3Storage",
			Check:   class("S3Storage"),
			Doc:     "The kind of store. For S3's storage classes, see `ottla.s3.storage.class`.",
		},
		configdef.Flag("s3.path.style.access.enabled",
			"true", "Put the bucket's name in the path of a request instead of the host name."),
		configdef.Flag("s3.wan.mode", "false", "Use S3 Transfer Acceleration."),
		{
			Name: "s3.proxy.url",
			Type: connect.PropertyPassword,
			Doc:  "The URL of an HTTP proxy. The worker's proxy variables do not apply.",
		},
		{Name: "s3.proxy.user", Doc: "The user name for the proxy."},
		{Name: "s3.proxy.password", Type: connect.PropertyPassword, Doc: "The password for the proxy."},
		{
			Name:    "s3.part.size",
			Type:    connect.PropertyInt,
			Default: "26214400",
			Check:   connect.AtLeast(minPartSize),
			Doc:     "The size of a part in bytes. A larger object is a multipart upload. A task keeps one part in memory.",
		},
		{
			Name:    "s3.part.retries",
			Type:    connect.PropertyInt,
			Default: "3",
			Check:   connect.AtLeast(0),
			Doc:     "How often a request is retried before the task fails and restarts.",
		},
		{
			Name:    "s3.retry.backoff.ms",
			Type:    connect.PropertyLong,
			Default: "200",
			Check:   connect.AtLeast(0),
			Doc:     "The longest wait before the first retry. It doubles with each retry, up to a minute.",
		},
		{
			Name:    "ottla.s3.timeout.ms",
			Type:    connect.PropertyInt,
			Default: "60000",
			Check:   connect.AtLeast(1),
			Doc:     "How long a request may make no progress before it is retried. Getting credentials may take half of it.",
		},
		configdef.Flag("enable.conditional.writes", "true",
			"Create objects with `If-None-Match`, and continue after those that exist. If false, objects are overwritten."),
		configdef.Ignored("s3.send.digest", "Every upload has a `Content-MD5` header."),
		configdef.Ignored("s3.http.send.expect.continue", "Requests have no `Expect` header."),
		configdef.IgnoredInteger("max.files.scan.limit", "An object's metadata shows where the next one starts."),
		configdef.IgnoredInteger("retry.backoff.ms", "The worker restarts a failed task with its own back-off."),
		configdef.IgnoredInteger("shutdown.timeout.ms", "The worker's `task.shutdown.graceful.timeout.ms` applies."),
		configdef.IgnoredInteger("max.write.duration.ms", "The worker limits the size of each batch."),
	}
}

func credentialsConfig() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:    "aws.access.key.id",
			Aliases: []string{"s3.credentials.provider.aws.access.key.id"},
			Doc:     "The ID of a static access key.",
		},
		{
			Name:    "aws.secret.access.key",
			Aliases: []string{"s3.credentials.provider.aws.secret.access.key"},
			Type:    connect.PropertyPassword,
			Doc:     "The secret of the static access key.",
		},
		{
			Name:    "s3.credentials.provider.class",
			Type:    connect.PropertyClass,
			Default: "com.amazonaws.auth.DefaultAWSCredentialsProviderChain",
			Doc:     "Where credentials come from if there is no static key. The package of the class is ignored.",
			Check: class(
				"DefaultAWSCredentialsProviderChain",
				"DefaultCredentialsProvider",
				"EnvironmentVariableCredentialsProvider",
				"WebIdentityTokenCredentialsProvider",
				"WebIdentityTokenFileCredentialsProvider", "ProfileCredentialsProvider",
				"InstanceProfileCredentialsProvider", "ContainerCredentialsProvider",
				"EC2ContainerCredentialsProviderWrapper", assumeRoleClass,
			),
		},
		{
			Name: "s3.credentials.provider.sts.role.arn",
			Doc:  "The role that `AwsAssumeRoleCredentialsProvider` assumes.",
		},
		{
			Name:    "s3.credentials.provider.sts.role.session.name",
			Default: "ottla",
			Doc:     "The name of the role's session.",
		},
		{
			Name: "s3.credentials.provider.sts.role.external.id",
			Type: connect.PropertyPassword,
			Doc:  "The external ID that the role requires.",
		},
		{
			Name:  "s3.credentials.provider.sts.region",
			Check: checkRegionName,
			Doc:   "The region in which the role is assumed; by default `s3.region`.",
		},
	}
}

func objectConfig() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:   "s3.ssea.name",
			Values: []string{"AES256", "aws:kms"},
			Doc:    "The algorithm of server-side encryption. By default, the bucket's setting applies.",
		},
		{Name: "s3.sse.kms.key.id", Doc: "The KMS key for `aws:kms`. Allow `kms:GenerateDataKey` and `kms:Decrypt`."},
		{
			Name: "s3.sse.customer.key",
			Type: connect.PropertyPassword,
			Doc:  "A 256-bit key in base64, for encryption with a customer-provided key (SSE-C). It needs `s3.ssea.name=AES256`.",
		},
		{
			Name: "s3.acl.canned", Doc: "The canned ACL of objects. It needs `s3:PutObjectAcl`.",
			Values: []string{
				"private", "public-read", "public-read-write", "authenticated-read", "log-delivery-write",
				"bucket-owner-read", "bucket-owner-full-control", "aws-exec-read",
			},
		},
		{Name: "ottla.s3.storage.class", Doc: "The storage class of objects, such as `STANDARD_IA`."},
		configdef.Flag("s3.object.tagging", "false",
			"Tag each object with `startOffset`, `endOffset` and `recordCount`. It needs `s3:PutObjectTagging`."),
		{
			Name: "s3.object.tagging.key.value.pairs",
			Type: connect.PropertyList,
			Doc:  "Up to seven more tags, each as `key:value`.",
		},
		{
			Name:    "s3.object.behavior.on.tagging.error",
			Default: "ignore",
			Values:  []string{"ignore", "fail"},
			Doc:     "Whether the task continues without tags or fails if the store rejects them.",
		},
	}
}

func formatConfig() connect.ConfigDef {
	formats := class("AvroFormat", "JsonFormat", "ParquetFormat", "ByteArrayFormat")
	return connect.ConfigDef{
		{
			Name:     "format.class",
			Type:     connect.PropertyClass,
			Required: true,
			Check:    formats,
			Doc: "The format of values: `io.confluent.connect.s3.format.` and one of `json.JsonFormat`, " +
				"`avro.AvroFormat`, `parquet.ParquetFormat` and `bytearray.ByteArrayFormat`.",
		},
		configdef.Flag("store.kafka.keys", "false",
			"Write the keys of each object's records to a second object. A record without a key gets null."),
		{
			Name:    "keys.format.class",
			Type:    connect.PropertyClass,
			Default: avroFormatClass,
			Check:   formats,
			Doc:     "The format of keys.",
		},
		configdef.Flag("store.kafka.headers", "false", "Write the headers of each object's records to another object."),
		{
			Name:    "headers.format.class",
			Type:    connect.PropertyClass,
			Default: avroFormatClass,
			Check:   class("AvroFormat", "JsonFormat", "ParquetFormat"),
			Doc:     "The format of headers.",
		},
		{
			Name:    indexProperty,
			Default: "auto",
			Values:  []string{"auto", "always", "never"},
			Doc: "Whether each object gets an index with the offsets and timestamps of its records. " +
				"With `auto`, it does if keys or headers are stored, if a record has exact values in a header, " +
				"or around a tombstone.",
		},
		{
			Name:   nullsProperty,
			Values: []string{"fail", "ignore", "write"},
			Doc: "Whether a tombstone fails the task, is skipped, or has its key and headers written. " +
				"`write` needs `store.kafka.keys`. " +
				"By default it is written, unless keys are not stored and it follows a delete event with the old row.",
		},
		{
			Name:    logical.Property,
			Default: logical.Auto,
			Values:  []string{logical.Auto, logical.Off},
			Doc:     "With `none`, objects have Confluent's types, which cannot hold values such as NaN or microseconds.",
		},
		configdef.Flag("report.null.values.to.dlq", "true",
			"Send skipped tombstones to the dead-letter topic, if there is one."),
		{
			Name:    "schema.compatibility",
			Default: "NONE",
			Values:  []string{"NONE", "BACKWARD", "FORWARD", "FULL"},
			Doc:     "Whether records are converted to the newest schema (`BACKWARD`, `FULL`), to the oldest (`FORWARD`), or not at all.",
		},
		{
			Name:    "s3.compression.type",
			Default: "none",
			Values:  []string{"none", "gzip"},
			Doc:     "The compression of JSON and ByteArray objects.",
		},
		{
			Name:    "s3.compression.level",
			Type:    connect.PropertyInt,
			Default: "-1",
			Check:   between(-1, 9),
			Doc:     "The level of gzip, from 0 to 9, or -1 for its default.",
		},
		{
			Name:    "avro.codec",
			Default: "null",
			Values:  []string{"null", "deflate", "snappy", "zstandard"},
			Doc:     "The compression of Avro objects. `bzip2` is not supported.",
		},
		{
			Name:    "parquet.codec",
			Default: "snappy",
			Values:  []string{"none", "uncompressed", "snappy", "gzip", "brotli", "lz4", "zstd"},
			Doc:     "The compression of Parquet objects. `lz4` is Parquet's `LZ4_RAW`; `lzo` is not supported.",
		},
		{
			Name:    typesProperty,
			Default: "logical",
			Values:  []string{"logical", "avro"},
			Doc:     "With `avro`, Debezium's dates and times are integers, and decimals have up to 64 digits, as in Confluent's files.",
		},
		{
			Name:    "json.decimal.format",
			Default: "BASE64",
			Values:  []string{"BASE64", "NUMERIC"},
			Doc:     "How JsonFormat writes decimals.",
		},
		{Name: "format.bytearray.extension", Default: ".bin", Doc: "The extension of ByteArray objects."},
		{
			Name:    "format.bytearray.separator",
			Default: `\n`,
			Doc:     "What follows each record in a ByteArray object. White space is kept, and escape sequences are replaced.",
		},
		configdef.Flag("connect.meta.data", "true",
			"Keep Connect's names, versions, parameters and types in `connect.*` attributes of Avro schemas."),
		configdef.Flag("enhanced.avro.schema.support", "true", "Write enums as enums."),
		configdef.Flag("scrub.invalid.names", "false",
			"In Avro and Parquet, replace the characters that Avro does not allow in names with `_`."),
		{
			Name:        "allow.optional.map.keys",
			Type:        connect.PropertyBoolean,
			Default:     "false",
			Unsupported: "a map with optional keys is written as an array of entries",
			Doc:         "Write a map with optional string keys as an Avro map.",
		},
		{
			Name:    "schemas.cache.config",
			Aliases: []string{"schema.cache.size"},
			Ignored: true,
			Doc:     "The cache of schemas is bounded in bytes.",
		},
		configdef.Ignored("schema.generator.class", "A property of the HDFS connector."),
	}
}

func partitionerConfig() connect.ConfigDef {
	return connect.ConfigDef{
		{Name: "topics.dir", Default: "topics", Doc: "The prefix of all object names."},
		{Name: "directory.delim", Default: "/", Doc: "What separates the directories of a name."},
		{Name: "file.delim", Default: "+", Doc: "What separates the topic, partition and offset of a name."},
		{
			Name:    "filename.offset.zero.pad.width",
			Type:    connect.PropertyInt,
			Default: "10",
			Check:   between(0, 100),
			Doc:     "The minimum number of digits of the offset in a name.",
		},
		{
			Name:    "partitioner.class",
			Type:    connect.PropertyClass,
			Default: "io.confluent.connect.storage.partitioner.DefaultPartitioner",
			Check: class(
				"DefaultPartitioner",
				"FieldPartitioner", "TimeBasedPartitioner",
				"HourlyPartitioner", "DailyPartitioner",
			),
			Doc: "What chooses a record's directory: `DefaultPartitioner`, `FieldPartitioner`, " +
				"`TimeBasedPartitioner`, `HourlyPartitioner` or `DailyPartitioner`.",
		},
		{
			Name: "partition.field.name",
			Type: connect.PropertyList,
			Doc:  "The fields of the value for `FieldPartitioner`, with dots between nested names.",
		},
		configdef.Flag(escapeProperty, "true",
			"Write `/`, `\\`, `%`, `=`, `?` and control characters in the values of `FieldPartitioner` as `%XX`."),
		{
			Name:    "partition.duration.ms",
			Type:    connect.PropertyLong,
			Default: "-1",
			Doc:     "The time that one directory of `TimeBasedPartitioner` covers.",
		},
		{
			Name: "path.format",
			Doc:  "The directory of `TimeBasedPartitioner` as a Joda-Time pattern, such as `'year'=YYYY/'month'=MM/'day'=dd`.",
		},
		{
			Name: "locale",
			Doc: "The language of the names of months and days in `path.format`. Only English names are supported; " +
				"numbers work with any locale.",
		},
		{
			Name:    "timezone",
			Default: "UTC",
			Doc:     "The time zone of directories and of `rotate.schedule.interval.ms`, such as `Europe/Berlin` or `+05:30`.",
		},
		{
			Name:    "timestamp.extractor",
			Default: "Wallclock",
			Doc: "A record's time for partitioning and `rotate.interval.ms`: the current time (`Wallclock`), " +
				"its Kafka timestamp (`Record`), or a field (`RecordField`).",
			Values: []string{"Wallclock", "Record", "RecordField"},
		},
		{
			Name:    "timestamp.field",
			Default: "timestamp",
			Doc: "The field for `RecordField`, with dots between nested names. " +
				"It holds a timestamp or a date, also of Debezium, milliseconds since the epoch as a number or as text, " +
				"or ISO 8601 text, which is in UTC if it has no offset.",
		},
		{
			Name:    "tombstone.encoded.partition",
			Default: "tombstone",
			Doc:     "The directory of tombstones with `behavior.on.null.values=write`.",
		},
		{
			Name:    "s3.schema.partition.affix.type",
			Default: "NONE",
			Values:  []string{"NONE", "PREFIX", "SUFFIX"},
			Doc:     "Add the directory `schema_name=<name of the value's schema>` before or after the partitioner's.",
		},
	}
}

func rotationConfig() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:     "flush.size",
			Type:     connect.PropertyInt,
			Required: true,
			Check:    connect.AtLeast(1),
			Doc:      "Upload the files of a Kafka partition when they have this many records together.",
		},
		{
			Name:    "rotate.interval.ms",
			Type:    connect.PropertyLong,
			Default: "-1",
			Doc:     "Upload them when a record's time is this much later than that of their first record.",
		},
		{
			Name:    "rotate.schedule.interval.ms",
			Type:    connect.PropertyLong,
			Default: "-1",
			Doc:     "Upload them at each multiple of this interval after midnight in `timezone`, even if no record arrives.",
		},
		configdef.Flag("rotate.file.on.partition.change", "true",
			"With `rotate.interval.ms` and a time-based partitioner, "+
				"upload them when a record belongs to another directory than the one before. Set it to false if times are out of order."),
		{
			Name:    "partitioner.max.open.files",
			Type:    connect.PropertyInt,
			Default: "-1",
			Doc:     "Upload them before a Kafka partition would have more open files than this.",
		},
		{
			Name:    "ottla.s3.buffer.bytes",
			Type:    connect.PropertyLong,
			Default: "33554432",
			Check:   connect.AtLeast(64 << 10),
			Doc:     "The memory for the open files of a task.",
		},
		{
			Name:    "ottla.s3.spool.bytes",
			Type:    connect.PropertyLong,
			Default: "2147483648",
			Check:   connect.AtLeast(0),
			Doc: "The space in the temporary directory for the open files of a task that do not fit in memory. " +
				"With 0, nothing is written to disk.",
		},
		configdef.Ignored("s3.elastic.buffer.enable", "Buffers always grow as needed."),
		configdef.Ignored("s3.elastic.buffer.init.capacity", "Buffers always grow as needed."),
	}
}
