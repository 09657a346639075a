package catalog

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/sql/kafka"
)

// Spec describes the catalog. Only its first partition is used, so it may have more.
func Spec(waiting func(error)) statetopic.Spec {
	return statetopic.Spec{Name: Topic, AllowUnlimited: true, Waiting: waiting}
}

// Read returns the current catalog, which must exist. It skips invalid records, which runners log. The caller reports
// Catalog.Gap.
func Read(ctx context.Context, source *kafka.Source) (_ *Catalog, err error) {
	c := new(Catalog)
	c.Gap, err = statetopic.Read(ctx, source.Client, Topic, source.Timeout, func(r *kgo.Record) { _ = c.Apply(r) })
	return c, err
}

// Deleted returns the loss that a missing catalog means, or nil if there is no evidence that it has existed. Runners
// report only once they have read a catalog.
func Deleted(ctx context.Context, client *kgo.Client) *statetopic.LostError {
	ends, _ := kadm.NewClient(client).ListEndOffsets(ctx, ReportTopic) // a user need not have access to it
	gaps, err := fetch.GapsBelow(ctx, client, ends)
	if end, _ := ends.Lookup(ReportTopic, 0); err != nil || gaps.Of(ReportTopic, 0).Count(0, end.Offset) == 0 {
		return nil
	}
	return &statetopic.LostError{Topic: Topic, Err: errors.New("it went missing after SQL runners had read it")}
}

const (
	// reportBytes is the retention of the reports. A limit of their age would remove the last ones, which show Failures.
	reportBytes = "1048576"
	// formerReportAge is the retention.ms that an existing topic may have from its creation.
	formerReportAge = "600000"
)

// KeepLastReports gives a topic that has formerReportAge the retention of CreateReports.
func KeepLastReports(ctx context.Context, client *kgo.Client) error {
	topic := admin.TopicResource(ReportTopic)
	values, err := admin.ConfigValues(ctx, client, topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) { // the topic is too new to have the former retention
		return nil
	}
	if err != nil || values["retention.ms"] != formerReportAge {
		return err
	}
	return admin.AlterConfigsOf(ctx, client, admin.AlterOptions{}, topic,
		kadm.AlterConfig{Name: "retention.ms", Value: new("-1")},
		kadm.AlterConfig{Name: "retention.bytes", Value: new(reportBytes)})
}

// CreateReports creates the topic of the reports unless it exists. It passes the reason to waiting while it waits for
// brokers. Call it before Prepare, because runners report as soon as they find a catalog.
func CreateReports(ctx context.Context, client *kgo.Client, waiting func(error)) error {
	_, err := statetopic.Create(ctx, client, statetopic.Spec{
		Name: ReportTopic,
		Configs: map[string]string{
			"cleanup.policy":         "delete",
			"retention.ms":           "-1",
			"retention.bytes":        reportBytes,
			"segment.ms":             "600000",
			"message.timestamp.type": "LogAppendTime",
		},
		Waiting: waiting,
	})
	return err
}

// Prepare creates the catalog if it is missing, and fails if it would not keep a new entry.
func Prepare(
	ctx context.Context, client *kgo.Client, connect statetopic.Connect, waiting func(error),
) (created bool, _ error) {
	_, err := statetopic.Check(ctx, client, Spec(nil))
	if !errors.Is(err, statetopic.ErrMissing) {
		return false, err
	}
	lost := Deleted(ctx, client)
	topic, err := statetopic.Prepare(ctx, client, Spec(waiting))
	if err == nil && topic.Created && lost != nil {
		err = statetopic.MarkLoss(ctx, connect, lost)
	}
	return true, err
}

// Write stores an entry or its tombstone, and returns the offset. It needs no fencing, because of two entries with one
// name, all readers take the first.
func Write(ctx context.Context, connect statetopic.Connect, e Entry, remove bool) (_ int64, err error) {
	r := &kgo.Record{Topic: Topic, Key: []byte(e.Key())}
	if !remove {
		if r.Value, err = e.encode(); err != nil {
			return 0, err
		}
	}
	shouldRun := !remove && !e.Dropping
	if shouldRun && e.Ownership.Signature != "" {
		r.Headers = []kgo.RecordHeader{{Key: servicetopic.OwnerHeader, Value: []byte(e.Ownership.Signature)}}
	}
	if err := statetopic.Append(ctx, connect, r); err != nil {
		return 0, err
	}
	return r.Offset, nil
}
