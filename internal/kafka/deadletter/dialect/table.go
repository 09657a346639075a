package dialect

import "ottla.dev/ottla/internal/kafka/deadletter"

// A dialect is the way in which one program describes a failure in headers. A name is empty if the program has no such
// header.
type dialect struct {
	name string
	// prefixes start the names of all headers that the program adds.
	prefixes []string
	layout   layout
	// leading are the headers that precede the topic's header in a block.
	leading []string

	// These headers describe the failed record.
	topic, partition, offset, timestamp string
	// isBinary means that numbers are big-endian, and not decimal text.
	isBinary bool

	// The first of these headers that is present names the reader that failed, and the cause.
	groups, errors []string

	// omitted marks a dead letter without the contents of its record.
	omitted string
	// dropsHeaders, if not nil, reports whether a writer that omits the record's headers may have written the letter.
	dropsHeaders func(failure map[string][]byte) bool
}

// A layout determines which headers belong to the last failure. A record may have failed before, and then has headers of
// the same names as its own.
type layout int8

const (
	// block is one run of adjacent headers for each failure.
	block layout = iota
	// lastOfEach is for a program that replaces some headers and appends others.
	lastOfEach
	// chain is for a program that passes a record through several topics. All its headers belong to one failure, and the
	// first of a name describes the record that started the chain.
	chain
)

const (
	connect = "__connect.errors."
	streams = "__streams.errors."
	spring  = "kafka_dlt-"

	// Spring Kafka can keep the exception of a deserializer in two headers with this prefix.
	springDeserializer = "springDeserializerException"
)

func dialects() []dialect {
	return []dialect{{
		name:      Share, // KIP-1191
		prefixes:  []string{deadletter.ShareHeaderPrefix},
		topic:     deadletter.ShareTopic,
		partition: deadletter.SharePartition,
		offset:    deadletter.ShareOffset,
		timestamp: deadletter.ShareTimestamp,
		groups:    []string{deadletter.ShareGroup},
		errors:    []string{deadletter.ShareMessage},
		omitted:   deadletter.ShareOmitted,
		// A letter without a timestamp, such as one of Apache Kafka, has at most the key and value.
		dropsHeaders: func(failure map[string][]byte) bool { return !has(failure, deadletter.ShareTimestamp) },
	}, {
		name:      "connect", // KIP-298
		prefixes:  []string{connect},
		topic:     connect + "topic",
		partition: connect + "partition",
		offset:    connect + "offset",
		groups:    []string{connect + "connector.name"},
		errors:    []string{connect + "exception.message", connect + "exception.class.name"},
	}, {
		name:      "streams", // KIP-1034
		prefixes:  []string{streams},
		leading:   []string{streams + "exception", streams + "stacktrace", streams + "message"},
		topic:     streams + "topic",
		partition: streams + "partition",
		offset:    streams + "offset",
		errors:    []string{streams + "message", streams + "exception"},
		omitted:   streams + "omitted",
		// Only Kafka Streams names an exception, and KIP-1034 does not promise the record's headers.
		dropsHeaders: func(failure map[string][]byte) bool { return has(failure, streams+"exception") },
	}, {
		name:      "spring", // DeadLetterPublishingRecoverer
		prefixes:  []string{spring, springDeserializer},
		layout:    lastOfEach,
		topic:     spring + "original-topic",
		partition: spring + "original-partition",
		offset:    spring + "original-offset",
		timestamp: spring + "original-timestamp",
		isBinary:  true,
		groups:    []string{spring + "original-consumer-group"},
		errors:    []string{spring + "exception-message", spring + "key-exception-message", spring + "exception-fqcn"},
	}, {
		// A record that kept the headers retry_topic-* would have no attempts left after its return.
		name: "spring-retry", // @RetryableTopic
		prefixes: []string{
			"kafka_original-", "kafka_exception-", "kafka_key-exception-", "retry_topic-",
			spring + "original-consumer-group", springDeserializer,
		},
		layout:    chain,
		topic:     "kafka_original-topic",
		partition: "kafka_original-partition",
		offset:    "kafka_original-offset",
		timestamp: "kafka_original-timestamp",
		isBinary:  true,
		groups:    []string{"kafka_original-consumer-group", spring + "original-consumer-group"},
		errors:    []string{"kafka_exception-message", "kafka_key-exception-message", "kafka_exception-fqcn"},
	}}
}

func has(failure map[string][]byte, name string) bool {
	_, found := failure[name]
	return found
}
