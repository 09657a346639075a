package mysql

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file creates, writes and reads the schema history topic.
//
// Row events carry no column names. Say a task stops on Monday, a column is dropped on Tuesday, and the task restarts
// on Wednesday: it needs Monday's definition to decode Monday's rows, and the server no longer has that. So the task
// appends each DDL statement to a Kafka topic, and replays the topic at its start (historyrecord.go). A single missing
// record could put values under the wrong column, which is why this file checks the topic's retention, and looks for
// gaps in its offsets.

const (
	// historyTimeout bounds each request to the history's cluster.
	historyTimeout = time.Minute
	// longRetention is the shortest retention.ms that counts as endless: five years.
	longRetention = 5 * 365 * 24 * 3600 * 1000
)

// history is the schema history topic. Only its first partition is used.
type history struct {
	topic   string
	client  *kgo.Client
	reading []kgo.Opt // the options for the clients that consume the topic
}

func openHistory(env connect.Env) (*history, error) {
	writing, err := historyOptions(env, "consumer.", "producer.")
	if err != nil {
		return nil, err
	}
	h := &history{topic: env.Config.String(historyPrefix + "kafka.topic")}
	if h.reading, err = historyOptions(env, "producer.", "consumer."); err != nil {
		return nil, err
	}
	h.client, err = kgo.NewClient(append(
		writing,
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.RecordDeliveryTimeout(historyTimeout),
		kgo.UnknownTopicRetries(-1),
	)...)
	return h, err
}

// historyOptions returns the options of a Kafka client for the history. It merges the security properties of the roles,
// "producer." and "consumer.", and the last role takes precedence. So a configuration that has credentials for only one
// role works for both.
func historyOptions(env connect.Env, roles ...string) ([]kgo.Opt, error) {
	properties := map[string]string{}
	ownServers := "" // the last role's bootstrap.servers
	for _, role := range roles {
		own := map[string]string{}
		maps.Copy(own, env.Config.WithPrefix(oldHistoryPrefix+role))
		maps.Copy(own, env.Config.WithPrefix(historyPrefix+role))
		maps.Copy(properties, own)
		ownServers = own["bootstrap.servers"]
	}
	maps.DeleteFunc(properties, func(name, _ string) bool {
		return name != "security.protocol" && !strings.HasPrefix(name, "ssl.") && !strings.HasPrefix(name, "sasl.")
	})
	if servers := cmp.Or(ownServers, env.Config.String(historyPrefix+"kafka.bootstrap.servers")); servers != "" {
		properties["bootstrap.servers"] = servers
	}
	options, err := env.Host.KafkaOptions(properties)
	if err != nil {
		return nil, fmt.Errorf("invalid client properties of the schema history: %w", err)
	}
	return options, nil
}

// prepare creates the topic if it is missing. For an existing topic, it returns a warning if records can expire, and an
// error if the topic is compacted.
func (h *history) prepare(ctx context.Context) (warning string, err error) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	admin := kadm.NewClient(h.client)
	topics, err := admin.ListTopics(ctx, h.topic)
	if err != nil {
		return "", fmt.Errorf("cannot describe the schema history topic %s: %w; check %skafka.bootstrap.servers",
			h.topic, err, historyPrefix)
	}
	if !topics.Has(h.topic) {
		_, err := admin.CreateTopic(
			ctx,
			1,
			-1,
			map[string]*string{
				"cleanup.policy": new("delete"), "retention.ms": new("-1"), "retention.bytes": new("-1"),
			},
			h.topic,
		)
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			return "", fmt.Errorf(
				"cannot create the schema history topic %s: %w; create it with one partition, retention.ms=-1 and retention.bytes=-1",
				h.topic, err)
		}
		return "", nil
	}
	described, err := admin.DescribeTopicConfigs(ctx, h.topic)
	if err == nil && len(described) > 0 {
		err = described[0].Err
	}
	// The history works without the permission to describe configs, so this is only a warning.
	if err != nil || len(described) == 0 {
		return fmt.Sprintf(
			"cannot check the retention of the schema history topic %s: %v; allow DESCRIBE_CONFIGS on it", h.topic, err,
		), nil
	}
	remedy := fmt.Sprintf("run: ottla config set topic %s cleanup.policy=delete retention.ms=-1 retention.bytes=-1",
		h.topic)
	for _, c := range described[0].Configs {
		n, _ := strconv.ParseInt(c.MaybeValue(), 10, 64) // n is used only for the numeric configs
		if c.Key == "cleanup.policy" && strings.Contains(c.MaybeValue(), "compact") {
			return "", fmt.Errorf("the schema history topic %s is compacted, but its records have no keys; %s",
				h.topic, remedy)
		}
		if c.Key == "retention.ms" && n >= 0 && n < longRetention || c.Key == "retention.bytes" && n >= 0 {
			warning = fmt.Sprintf(
				"the schema history topic %s has %s=%d, and the connector cannot restart once a record has expired; %s",
				h.topic, c.Key, n, remedy)
		}
	}
	return warning, nil
}

// append stores records durably.
func (h *history) append(ctx context.Context, records []historyRecord) error {
	batch := make([]*kgo.Record, len(records))
	for i, r := range records {
		value, err := json.Marshal(r)
		if err != nil {
			return err
		}
		batch[i] = &kgo.Record{Topic: h.topic, Value: value}
	}
	return h.produce(ctx, batch...)
}

func (h *history) produce(ctx context.Context, batch ...*kgo.Record) error {
	// ProduceSync does not return at the end of ctx while a request is in flight, so it runs on its own goroutine. That
	// goroutine ends at the latest when the task closes the client.
	result := make(chan error, 1)
	go func() { result <- h.client.ProduceSync(ctx, batch...).FirstErr() }()
	select {
	case err := <-result:
		if err != nil {
			return fmt.Errorf("cannot write to the schema history topic %s: %w", h.topic, err)
		}
		return nil
	case <-time.After(2 * historyTimeout):
		return fmt.Errorf("timeout: cannot write to the schema history topic %s", h.topic)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// bounds returns the topic's start offset and end offset.
func (h *history) bounds(ctx context.Context) (start, end int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	admin := kadm.NewClient(h.client)
	for range retry.Every(100 * time.Millisecond).Loop(ctx) {
		starts, err1 := admin.ListStartOffsets(ctx, h.topic)
		ends, err2 := admin.ListEndOffsets(ctx, h.topic)
		first, ok1 := starts.Lookup(h.topic, 0)
		last, ok2 := ends.Lookup(h.topic, 0)
		if err = cmp.Or(err1, err2, first.Err, last.Err); err == nil && ok1 && ok2 {
			return first.Offset, last.Offset, nil
		}
		if err != nil && !errclass.Retriable(err) { // a new topic has no leader at first
			break
		}
	}
	return 0, 0, fmt.Errorf("cannot read the schema history topic %s: %w", h.topic, cmp.Or(err, ctx.Err()))
}

// read passes all records of the topic to r. If records are missing, r's catalog may be outdated, and hole describes
// the last such place. Records that are missing before a snapshot do not count, because a snapshot stores all
// definitions again.
func (h *history) read(ctx context.Context, r *restorer) (hole string, err error) {
	next, end, err := h.bounds(ctx)
	if err != nil {
		return "", err
	}
	if next > 0 {
		hole = "the first records of the schema history topic " + h.topic + " have been deleted"
	}
	reader, err := kgo.NewClient(h.reading...)
	if err != nil {
		return "", err
	}
	defer reader.Close()
	topic := fetch.NewTopic(fetch.Via(reader), h.topic)
	// Restoring a cluster from a backup skips ranges of offsets. These known gaps do not count as lost records.
	gaps, err := fetch.PartitionGaps(ctx, reader, h.topic, 0, end)
	if err != nil {
		return "", err
	}
	noteHole := func(before int64) {
		hole = fmt.Sprintf("the schema history topic %s has lost records before offset %d", h.topic, before)
		// Only a snapshot after this hole can make up for it.
		r.hasSnapshot = false
	}
	// skipTo checks the offsets that the consumer has passed over between the previous record and offset.
	skipTo := func(offset int64) error {
		intact, err := onlyMarkers(ctx, topic, gaps, next, offset)
		if !intact {
			noteHole(offset)
		}
		return err
	}
	var invalid error
	cfg := fetch.Config{Isolation: fetch.ReadUncommitted, Timeout: historyTimeout}
	err = fetch.ReadRange(
		ctx,
		topic,
		0,
		fetch.Range{From: fetch.At(next), To: end},
		cfg,
		func(record *kgo.Record) error {
			if err := skipTo(record.Offset); err != nil {
				return err
			}
			next = record.Offset + 1
			// Three kinds of marker records have their content in the key, and no value.
			if string(record.Key) == lossKey {
				noteHole(record.Offset)
			}
			if string(record.Key) == dismissalKey {
				r.warnings = nil
			}
			if text, found := bytes.CutPrefix(record.Key, []byte(filtersKey)); found {
				r.filters = storedFilters{}
				_ = json.Unmarshal(text, &r.filters) // invalid JSON leaves empty filters, which select all
			}
			invalid = h.decode(record, r.apply)
			return invalid
		},
	)
	// Records can also be missing at the end of the topic.
	if err == nil {
		err = skipTo(end)
	}
	switch {
	case invalid != nil:
		return "", invalid
	case err != nil:
		return "", fmt.Errorf("cannot read the schema history topic %s at offset %d: %w", h.topic, next, err)
	case r.hasSnapshot:
		return "", nil
	}
	return hole, nil
}

// decode parses a record's value and passes it to each. It skips a record without a value.
func (h *history) decode(r *kgo.Record, each func(historyRecord)) error {
	if len(r.Value) == 0 {
		return nil
	}
	var record historyRecord
	if err := json.Unmarshal(r.Value, &record); err != nil || record.Source.Server == "" {
		return fmt.Errorf("invalid record at offset %d of the schema history topic %s: %w; "+
			"the topic must contain nothing else, so name a new one and start once with snapshot.mode=recovery",
			r.Offset, h.topic, cmp.Or(err, errors.New("it has no source")))
	}
	each(record)
	return nil
}
