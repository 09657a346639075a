package model

import (
	"fmt"
	"strings"
)

// MaxTopicName is the maximum length of a topic name in bytes. The directory name topic-partition
// must fit the file system's limit of 255.
const MaxTopicName = 249

// CheckTopicName returns an error if a topic name is invalid by Kafka's rules.
func CheckTopicName(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("topic name is empty")
	case name == "." || name == "..":
		return fmt.Errorf("topic name %q is not allowed", name)
	case len(name) > MaxTopicName:
		return fmt.Errorf("topic name has %d characters, at most %d are allowed", len(name), MaxTopicName)
	}
	for i := range len(name) {
		c := name[i]
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' || c == '-' {
			continue
		}
		return fmt.Errorf(
			"topic name %q contains the invalid character %q; the allowed characters are a-z A-Z 0-9 . _ -", name, c)
	}
	return nil
}

// TopicNameReply returns Apache Kafka's error message, which scripts match, for a name that
// CheckTopicName rejects.
func TopicNameReply(name string) string {
	why := fmt.Sprintf("'%s' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'", name)
	switch {
	case name == "":
		why = "the empty string is not allowed"
	case name == "." || name == "..":
		why = fmt.Sprintf("'%s' is not allowed", name)
	case len(name) > MaxTopicName: // the name is truncated, because an error message has at most 32,767 bytes
		why = fmt.Sprintf("the length of '%.1000s' is longer than the max allowed length %d", name, MaxTopicName)
	}
	return "Topic name is invalid: " + why
}

// CollisionKey returns the same key for topic names that differ only in '.' and '_'. Such topics
// would have the same metric names, so Kafka rejects the second one.
func CollisionKey(name string) string { return strings.ReplaceAll(name, ".", "_") }
