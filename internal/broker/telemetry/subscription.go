package telemetry

import (
	"hash/crc32"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// An operator chooses which metrics clients push by creating subscriptions (KIP-714), and several can match one client.
// Say one subscription asks all clients for their producer metrics every 5 minutes, and another asks client_id=billing
// for its consumer metrics every 10 seconds. The client billing then pushes both sets every 10 seconds. This file reads
// the subscriptions from the metadata, and merges them into a client's PushConfig.

// defaultInterval is the default of a subscription's interval.ms.
const defaultInterval = 5 * time.Minute

// Client is the sender of a request, with the attributes that a subscription can match.
type Client struct {
	Instance                  model.UUID
	ID, Software, Version     string
	SourceAddress, SourcePort string
}

func (c *Client) attribute(selector string) string {
	switch selector {
	case "client_instance_id":
		return c.Instance.String()
	case "client_id":
		return c.ID
	case "client_software_name":
		return c.Software
	case "client_software_version":
		return c.Version
	case "client_source_address":
		return c.SourceAddress
	case "client_source_port":
		return c.SourcePort
	}
	return ""
}

// subscription is a client metrics config resource.
type subscription struct {
	prefixes []string
	interval time.Duration
	match    map[string]*regexp.Regexp // by selector; a nil pattern matches nothing
}

// list splits a comma-separated config value, and drops empty items.
func list(text string) (items []string) {
	for item := range strings.SplitSeq(text, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

func subscriptionsOf(img *image.Image) (all []subscription) {
	for r, configs := range img.Configs() {
		if r.Type != image.ClientMetricsConfig {
			continue
		}
		s := subscription{
			prefixes: list(configs["metrics"]),
			interval: defaultInterval,
			match:    map[string]*regexp.Regexp{},
		}
		if ms, err := strconv.Atoi(strings.TrimSpace(configs["interval.ms"])); err == nil && ms > 0 {
			s.interval = time.Duration(ms) * time.Millisecond
		}
		for _, item := range list(configs["match"]) {
			selector, pattern, _ := strings.Cut(item, "=")
			// A cluster that was migrated from Apache Kafka may have a pattern that only Java can compile. The pattern
			// is then nil, and the subscription matches no client.
			s.match[strings.TrimSpace(selector)], _ = regexp.Compile(`^(?:` + strings.TrimSpace(pattern) + `)$`)
		}
		all = append(all, s)
	}
	return all
}

// PushConfig specifies which metrics one client pushes, and how often.
type PushConfig struct {
	ID       int32    // the protocol's subscription ID; changes whenever the other fields do
	Prefixes []string // of the metric names; "*" for all
	Interval time.Duration
}

// pushConfigFor merges the subscriptions that match a client. The result has all their prefixes, and the shortest of
// their intervals.
func pushConfigFor(all []subscription, c *Client) PushConfig {
	o := PushConfig{Prefixes: []string{}, Interval: defaultInterval}
	matched := false
	for _, s := range all {
		applies := true
		for selector, pattern := range s.match {
			applies = applies && pattern != nil && pattern.MatchString(c.attribute(selector))
		}
		if !applies {
			continue
		}
		o.Prefixes = append(o.Prefixes, s.prefixes...)
		if !matched || s.interval < o.Interval {
			o.Interval = s.interval
			matched = true
		}
	}
	slices.Sort(o.Prefixes)
	if o.Prefixes = slices.Compact(o.Prefixes); slices.Contains(o.Prefixes, "*") {
		o.Prefixes = []string{"*"}
	}
	// The ID is a checksum, so the broker need not remember what it has told a client. After a change of the
	// subscriptions, the ID in the client's next push no longer matches, and the client requests its config again.
	o.ID = int32(crc32.ChecksumIEEE([]byte(c.Instance.String() + o.Interval.String() + strings.Join(o.Prefixes, ","))))
	return o
}

func (o *PushConfig) wants(name string) bool {
	return slices.ContainsFunc(o.Prefixes, func(prefix string) bool {
		return prefix == "*" || strings.HasPrefix(name, prefix)
	})
}
