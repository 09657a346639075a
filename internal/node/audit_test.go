package node_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/wait"
)

// audited polls the audit topic until a record contains all the given substrings, and returns all
// records.
func (c client) audited(id [16]byte, texts ...string) (lines []string) {
	c.t.Helper()
	wait.For(c.t, fmt.Sprintf("an audit record with %q", texts), func() error {
		p := do[*kmsg.FetchResponse](c, fetchRequest("", id, 0), 13).Topics[0].Partitions[0]
		if p.ErrorCode != 0 { // this broker does not have the topic yet
			return kerr.ErrorForCode(p.ErrorCode)
		}
		lines = values(c.t, p.RecordBatches, 0)
		for _, line := range lines {
			isMissing := func(text string) bool { return !strings.Contains(line, text) }
			if !slices.ContainsFunc(texts, isMissing) {
				return nil
			}
		}
		return fmt.Errorf("the records are:\n%s", strings.Join(lines, "\n"))
	})
	return lines
}

// wantDenied sends a request for a topic and checks that it is denied.
func (c client) wantDenied(topic string) {
	c.t.Helper()
	req := kmsg.NewPtrListOffsetsRequest()
	lt := kmsg.NewListOffsetsRequestTopic()
	lt.Topic = topic
	lt.Partitions = []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}
	req.Topics = append(req.Topics, lt)
	got := do[*kmsg.ListOffsetsResponse](c, req, 7).Topics[0].Partitions[0].ErrorCode
	if got != kerr.TopicAuthorizationFailed.Code {
		c.t.Fatalf("error %d", got)
	}
}

func TestTheAuditLogIsWrittenToItsTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, withACLs(map[string]string{"ottla.audit.topic": "audit"}))
		alice, err := f.secure(config.Plain, "alice", "wonder land")
		if err != nil {
			t.Fatal(err)
		}
		admin, err := f.secure(config.Plain, "admin", "admin-secret")
		if err != nil {
			t.Fatal(err)
		}
		alice.wantDenied("early") // before the audit topic exists
		id := admin.create("audit", 1)
		var line struct {
			Msg, Principal, Operation, Host, ResourceType, Resource, Request, Rule string
			Time                                                                   time.Time
			Node                                                                   int
		}
		if err := json.Unmarshal([]byte(admin.audited(id, `"early"`)[0]), &line); err != nil {
			t.Fatal(err)
		}
		if line.Msg != "denied" || line.Principal != "User:alice" || line.Operation != "DESCRIBE" ||
			line.Host != "10.0.0.1" || line.ResourceType != "TOPIC" ||
			line.Request != "ListOffsets" || line.Rule == "" || line.Node != 1 || time.Since(line.Time) > time.Hour {
			t.Errorf("%+v", line)
		}

		// Allowed operations are written to the topic too, if the logger's level includes them.
		levels := kmsg.NewPtrIncrementalAlterConfigsRequest()
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		debug := "DEBUG"
		r.ResourceType = kmsg.ConfigResourceTypeBrokerLogger
		r.ResourceName = "1"
		r.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "kafka.authorizer.logger", Value: &debug},
		}
		levels.Resources = append(levels.Resources, r)
		if got := do[*kmsg.IncrementalAlterConfigsResponse](admin, levels, 1).Resources[0].ErrorCode; got != 0 {
			t.Fatalf("error %d", got)
		}
		admin.create("t", 1)
		admin.audited(id, `"allowed"`, `"CREATE"`, "super.users")
		// Each write to the audit topic is itself audited, but there is only one write per second.
		started := time.Now()
		had := len(admin.audited(id, `"WRITE"`, `"audit"`))
		alice.wantDenied("late")
		if more := len(admin.audited(id, `"late"`)) - had; more > 100+100*int(time.Since(started)/time.Second) {
			t.Errorf("%d lines in %v: the audit audits itself without end", more, time.Since(started))
		}
	})
}

// Controllers authorize forwarded requests, and write their own records to the audit topic.
func TestControllersWriteToTheAuditTopic(t *testing.T) {
	f := newFleet(t)
	f.controller(nil, withACLs(map[string]string{
		"listeners": "CONTROLLER://c:9093", "ottla.audit.topic": "audit",
	}))
	b := f.broker(1, nil, withACLs(map[string]string{"listeners": "SASL_PLAINTEXT://b1:9092"}))
	admin := f.login(b, "admin", "admin-secret", "10.0.0.1")
	alice := f.login(b, "alice", "wonder land", "10.0.0.2")
	id := admin.create("audit", 1)
	if got := alice.tryCreate("hers"); got != kerr.TopicAuthorizationFailed.Code {
		t.Errorf("error %d", got)
	}
	admin.audited(id, `"node":100`, `"denied"`, `"User:alice"`, `"10.0.0.2"`, `"CREATE"`, `"hers"`)
}
