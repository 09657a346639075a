package restproxy

import (
	"cmp"
	"errors"
	"strings"

	"ottla.dev/ottla/internal/data/decode"
)

// Defaults are the settings of Kafka's clients and Confluent's serializers that apply unless a request has its own.
type Defaults struct {
	consumer   consumerOptions
	strategies [2]string // by decode.Part, with the names of a v3 request
	ignoreKeys bool      // a key does not select the partition
}

// DefaultNames returns the properties that Set applies, with the prefix that they have in the proxy's file.
func DefaultNames() []string {
	return []string{
		"consumer.auto.offset.reset", "consumer.enable.auto.commit", "consumer.isolation.level",
		"producer.key.subject.name.strategy", "producer.value.subject.name.strategy",
		"producer.partitioner.ignore.keys",
	}
}

// Set applies a property, such as isolation.level, if it is one of the defaults. An error leaves d as it was.
func (d *Defaults) Set(name, value string) (isDefault bool, err error) {
	next := *d
	switch name {
	case "auto.offset.reset":
		next.consumer.Reset = consumerOption(value)
	case "enable.auto.commit":
		next.consumer.EnableAutoCommit = consumerOption(value)
	case "isolation.level":
		next.consumer.Isolation = consumerOption(value)
	case "key.subject.name.strategy":
		next.strategies[decode.KeyPart], err = strategyOfClass(value)
	case "value.subject.name.strategy":
		next.strategies[decode.ValuePart], err = strategyOfClass(value)
	case "partitioner.ignore.keys":
		next.ignoreKeys = strings.EqualFold(value, "true")
	default:
		return false, nil
	}
	if _, invalid := next.consumer.config(); invalid != nil || err != nil {
		return true, cmp.Or(invalid, err)
	}
	*d = next
	return true, nil
}

func strategyOfClass(class string) (string, error) {
	switch strings.TrimPrefix(class, "io.confluent.kafka.serializers.subject.") {
	case "", "TopicNameStrategy":
		return "", nil
	case "RecordNameStrategy":
		return "RECORD_NAME", nil
	case "TopicRecordNameStrategy":
		return "TOPIC_RECORD_NAME", nil
	}
	return "", errors.New("the class cannot be loaded, so the subject is named after the topic")
}

// complete sets the options that a request for a new consumer has left out.
func (d *Defaults) complete(o *consumerOptions) {
	o.Reset = cmp.Or(o.Reset, d.consumer.Reset)
	o.EnableAutoCommit = cmp.Or(o.EnableAutoCommit, d.consumer.EnableAutoCommit)
	o.Isolation = cmp.Or(o.Isolation, d.consumer.Isolation)
}
