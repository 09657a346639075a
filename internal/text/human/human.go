// Package human formats counts, sizes, timestamps and ID lists as text, so that a value looks the same in every
// command. Scripts parse these formats. It also reads what people type: sizes with units, and misspelled names.
package human

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Count returns n followed by the singular or plural noun, as in "1 record" or "2 records".
func Count[N ~int | ~int32 | ~int64](n N, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// Time formats a Kafka timestamp (milliseconds since the Unix epoch) in UTC. The timestamp -1,
// which marks a record without one, is formatted as "no time".
func Time(ms int64) string {
	if ms == -1 {
		return "no time"
	}
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z")
}

// Timestamp is a Kafka timestamp that is formatted with Time, both as text and as JSON.
type Timestamp int64

func (t Timestamp) String() string { return Time(int64(t)) }

// MarshalJSON implements json.Marshaler.
func (t Timestamp) MarshalJSON() ([]byte, error) { return json.Marshal(t.String()) }

// Bool is a bool that is formatted as "yes" or as the empty string. In JSON it is a boolean.
type Bool bool

func (b Bool) String() string {
	if b {
		return "yes"
	}
	return ""
}

// IDs formats broker or partition IDs as Kafka's tools do: 1,2,3.
func IDs[N ~int32](ids []N) string {
	parts := make([]string, len(ids))
	for i, id := range ids {
		parts[i] = strconv.Itoa(int(id))
	}
	return strings.Join(parts, ",")
}

// List joins at most the given number of names, and counts the others: "a, b and 3 more".
func List(names []string, most int) string {
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}

// Partitions formats partitions by topic, sorted by topic name: "orders:0,1 payments:2".
func Partitions(byTopic map[string][]int32) string {
	var parts []string
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		parts = append(parts, topic+":"+IDs(byTopic[topic]))
	}
	return strings.Join(parts, " ")
}

// OrDash returns s, or "-" if s is empty.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// Clip returns the whole characters in the first limit bytes of text, and an ellipsis if there is more.
func Clip(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "…"
}
