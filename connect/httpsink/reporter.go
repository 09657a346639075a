package httpsink

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/httpclient"
)

const (
	reportTimeout   = time.Minute
	reportLinger    = time.Second // for the last reports of a task that stops
	maxPayloadBytes = 64 << 10
)

// reporter writes the outcome of each record to Kafka.
type reporter struct {
	cfg    connect.Config
	topics map[string]string // by kind: "result" and "error"
	client *kgo.Client       // nil without topics
	failed atomic.Pointer[error]
}

// reportTopic returns "" if reports of this kind are off.
func reportTopic(env connect.Env, kind string) string {
	property := "reporter." + kind + ".topic.name"
	if !env.Config.IsSet(property) && env.Config.String("reporter.bootstrap.servers") == "" {
		return ""
	}
	return strings.ReplaceAll(env.Config.String(property), "${connector}", env.Connector)
}

func openReporter(ctx context.Context, env connect.Env) (_ *reporter, err error) {
	r := &reporter{cfg: env.Config, topics: map[string]string{}}
	for _, kind := range []string{"result", "error"} {
		if name := reportTopic(env, kind); name != "" {
			r.topics[kind] = name
		}
	}
	if len(r.topics) == 0 {
		return r, nil
	}
	props := env.Config.WithPrefix("reporter.producer.")
	if servers := env.Config.String("reporter.bootstrap.servers"); servers != "" {
		props["bootstrap.servers"] = servers
	}
	adminProps := maps.Clone(props)
	maps.Copy(adminProps, env.Config.WithPrefix("reporter.admin."))
	admin, err := connectTo(env, adminProps)
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	for kind, name := range r.topics {
		if err := r.createTopic(ctx, kadm.NewClient(admin), kind); err != nil {
			return nil, fmt.Errorf(
				"cannot create topic %s: %w; check reporter.bootstrap.servers and reporter.%s.topic.*", name, err, kind)
		}
	}
	r.client, err = connectTo(env, props, kgo.MaxBufferedRecords(math.MaxInt32)) // produce limits the bytes
	return r, err
}

func connectTo(env connect.Env, props map[string]string, more ...kgo.Opt) (*kgo.Client, error) {
	opts, err := env.Host.KafkaOptions(props)
	if err != nil {
		return nil, err
	}
	return kgo.NewClient(append(opts, more...)...)
}

// createTopic needs the permission to create only for a missing topic.
func (r *reporter) createTopic(ctx context.Context, admin *kadm.Client, kind string) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	name := r.topics[kind]
	prefix := "reporter." + kind + ".topic."
	if topics, err := admin.ListTopics(ctx, name); err != nil || topics.Has(name) && topics[name].Err == nil {
		return err
	}
	_, err := admin.CreateTopic(ctx, int32(r.cfg.Int(prefix+"partitions")),
		int16(min(r.cfg.Int(prefix+"replication.factor"), math.MaxInt16)), nil, name)
	if errors.Is(err, kerr.TopicAlreadyExists) {
		return nil
	}
	return err
}

func (r *reporter) close() {
	if r.client != nil {
		r.client.Close()
	}
}

func header(name, value string) kgo.RecordHeader {
	return kgo.RecordHeader{Key: name, Value: []byte(value)}
}

func (r *reporter) results(ctx context.Context, b *batch, resp *httpclient.Response) error {
	if r.topics["result"] == "" {
		return nil
	}
	var headers []kgo.RecordHeader
	if resp.Truncated {
		headers = append(headers, header("response_truncated", "true"))
	}
	value := r.format("result", "value", nil, resp.Redact(string(resp.Body)))
	for _, e := range b.entries {
		r.produce(ctx, "result", e.record, value, headers...)
	}
	return r.err()
}

// failures reports a batch that was not delivered. resp may be nil.
func (r *reporter) failures(ctx context.Context, s *settings, b *batch, resp *httpclient.Response, cause error) error {
	if r.topics["error"] == "" {
		return nil
	}
	message := cause.Error()
	status := "null"
	reason := "null"
	content := "null"
	var value any = message
	if r.cfg.String("report.errors.as") == "http_response" {
		value = nil
	}
	if resp != nil {
		status = strconv.Itoa(resp.Status)
		reason = http.StatusText(resp.Status)
		content = resp.Redact(string(resp.Body))
		if value == nil {
			value = content
		}
	}
	formatted := r.format("error", "value", nil, value)
	for _, e := range b.entries {
		payload := s.body(&batch{destination: b.destination, entries: []entry{e}})
		payload = bytes.Clone(payload[:min(len(payload), maxPayloadBytes)])
		r.produce(ctx, "error", e.record, formatted, header("error_message", message), header("exception", "null"),
			header("response_content", content), header("status_code", status),
			kgo.RecordHeader{Key: "payload", Value: payload}, header("reason_phrase", reason),
			header("url", s.url.origin))
	}
	return r.err()
}

func (r *reporter) format(kind, part string, schema *connect.Schema, value any) []byte {
	if value == nil {
		return nil
	}
	if r.cfg.String("reporter."+kind+".topic."+part+".format") == "json" {
		encoder := convert.JSONEncoder{
			NumericDecimals: r.cfg.String("reporter."+kind+".topic.key.format.decimal.format") == "NUMERIC",
		}
		if encoded, err := encoder.Append(nil, schema, value); err == nil {
			return encoded
		}
	}
	return []byte(text(value))
}

// produce blocks while the buffer is full. A report that is buffered outlives ctx, until flush gives up.
func (r *reporter) produce(
	ctx context.Context, kind string, in *connect.SinkRecord, value []byte, more ...kgo.RecordHeader,
) {
	timestamp := "null"
	if !in.Timestamp.IsZero() {
		timestamp = strconv.FormatInt(in.Timestamp.UnixMilli(), 10)
	}
	if r.client.BufferedProduceBytes() > 4<<20 && r.flush(ctx) != nil || r.err() != nil {
		return
	}
	r.client.Produce(context.WithoutCancel(ctx), &kgo.Record{
		Topic: r.topics[kind], Key: r.format(kind, "key", in.KeySchema, in.Key), Value: value,
		Headers: append([]kgo.RecordHeader{
			header("input_record_offset", strconv.FormatInt(in.Origin.Offset, 10)),
			header("input_record_timestamp", timestamp),
			header("input_record_partition", strconv.Itoa(int(in.Origin.Partition))),
			header("input_record_topic", in.Origin.Topic),
		}, more...),
	}, func(record *kgo.Record, err error) {
		if err != nil {
			r.fail(fmt.Errorf("cannot write to the report topic %s: %w", record.Topic, err))
		}
	})
}

func (r *reporter) fail(err error) { r.failed.CompareAndSwap(nil, &err) }

func (r *reporter) err() error {
	if err := r.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// flush returns nil once all reports are in Kafka.
func (r *reporter) flush(ctx context.Context) error {
	if r.client == nil || r.err() != nil {
		return r.err()
	}
	wait := func(ctx context.Context, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return r.client.Flush(ctx)
	}
	if wait(ctx, reportTimeout) != nil && wait(context.WithoutCancel(ctx), reportLinger) != nil {
		r.fail(errors.New("timeout waiting for Kafka to acknowledge reports; check reporter.bootstrap.servers"))
	}
	return r.err()
}
