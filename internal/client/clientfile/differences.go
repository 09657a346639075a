package clientfile

import (
	"maps"
	"slices"
	"strings"
)

// A file that was written for a Java producer can have partitioner.class. Ottla cannot load the class, so the same key
// reaches another partition. This file has the texts for such properties: each changes which records are delivered or
// stored, and some part of Ottla does not obey it. Properties that only tune a client need no warning.

// Role is what a client does with records.
type Role string

// The roles, which are also the prefixes of client properties in the files of services.
const (
	Producer Role = "producer"
	Consumer Role = "consumer"
)

// Difference returns what happens instead of a client property, or "" if the records are the same without it. The
// caller leaves out the properties that it obeys.
func Difference(role Role, name, value string) string {
	const byKey = "a record with a key goes to the partition of the key's murmur2 hash"
	value = strings.TrimSpace(value)
	switch {
	case value == "":
	case name == "interceptor.classes" && !onlyMonitors(value):
		return "Java classes cannot be loaded, so no interceptor changes or drops a record"
	case role != Producer:
	case name == "partitioner.class" && !strings.HasSuffix(value, ".DefaultPartitioner"):
		return "Java classes cannot be loaded, so " + byKey
	case name == "partitioner.ignore.keys" && strings.EqualFold(value, "true"):
		return byKey
	case name == "partitioner" && !strings.HasPrefix(value, "murmur2"): // librdkafka's
		return byKey
	case name == "transactional.id":
		return "records are written outside transactions"
	}
	return ""
}

// onlyMonitors recognizes the interceptors of Confluent's sample files, which only count records.
func onlyMonitors(classes string) bool {
	return !slices.ContainsFunc(strings.Split(classes, ","), func(class string) bool {
		return !strings.HasPrefix(strings.TrimSpace(class), "io.confluent.monitoring.")
	})
}

// NotObeyed returns the warning for a property and its Difference.
func NotObeyed(name, difference string) string { return name + " is not obeyed: " + difference }

// Differences returns a warning for each property that has a Difference.
func Differences(role Role, props map[string]string) (warnings []string) {
	for _, name := range slices.Sorted(maps.Keys(props)) {
		if difference := Difference(role, name, props[name]); difference != "" {
			warnings = append(warnings, NotObeyed(name, difference))
		}
	}
	return warnings
}
