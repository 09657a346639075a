package node_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/vfs"
)

// alter sets configs of a resource, given as alternating keys and values. The value "-" deletes a
// config.
func (c client) alter(kind kmsg.ConfigResourceType, name string, configs ...string) int16 {
	c.t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType = kind
	r.ResourceName = name
	for i := 0; i < len(configs); i += 2 {
		k := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		k.Name = configs[i]
		k.Value = &configs[i+1]
		if configs[i+1] == "-" {
			k.Op = kmsg.IncrementalAlterConfigOpDelete
			k.Value = nil
		}
		r.Configs = append(r.Configs, k)
	}
	req.Resources = append(req.Resources, r)
	return do[*kmsg.IncrementalAlterConfigsResponse](c, req, 1).Resources[0].ErrorCode
}

// described returns the value and source of one config of a resource.
func (c client) described(kind kmsg.ConfigResourceType, name, key string) (value string, source int8) {
	c.t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	r := kmsg.NewDescribeConfigsRequestResource()
	r.ResourceType = kind
	r.ResourceName = name
	r.ConfigNames = []string{key}
	req.Resources = append(req.Resources, r)
	resp := do[*kmsg.DescribeConfigsResponse](c, req, 4).Resources[0]
	if resp.ErrorCode != 0 || len(resp.Configs) != 1 {
		c.t.Fatalf("%s of %q: error %d, %d configs", key, name, resp.ErrorCode, len(resp.Configs))
	}
	if v := resp.Configs[0].Value; v != nil {
		value = *v
	}
	return value, int8(resp.Configs[0].Source)
}

func (c client) expectConfig(kind kmsg.ConfigResourceType, name, key, value string, source int8) {
	c.t.Helper()
	if v, s := c.described(kind, name, key); v != value || s != source {
		c.t.Errorf("%s of %q is %q from %d, want %q from %d", key, name, v, s, value, source)
	}
}

const (
	ofTopic  = kmsg.ConfigResourceTypeTopic
	ofBroker = kmsg.ConfigResourceTypeBroker
	ofLogger = kmsg.ConfigResourceTypeBrokerLogger
	ofGroup  = kmsg.ConfigResourceTypeGroupConfig
)

// A per-broker dynamic config overrides the cluster-wide default, which overrides the properties
// file. A change is in effect when the response arrives, and survives a restart.
func TestBrokerConfigsAreInForceAtOnceAndAfterARestart(t *testing.T) {
	fs := vfs.NewMem()
	f := start(t, fs, map[string]string{"message.max.bytes": "1000"})
	c := f.dial()
	c.create("t", 1)
	large := func(c client, want *kerr.Error) {
		t.Helper()
		var code int16
		if want != nil {
			code = want.Code
		}
		if got := c.produce("t", -1, build(plain(), strings.Repeat("x", 2000))).ErrorCode; got != code {
			t.Errorf("a batch of 2,000 bytes: error %d, want %d", got, code)
		}
	}
	large(c, kerr.MessageTooLarge)
	for _, step := range []struct {
		broker, value string
		is            string
		source        int8
		err           *kerr.Error
	}{
		{"", "3000", "3000", config.SourceDefaultBroker, nil},
		{"1", "1500", "1500", config.SourceBroker, kerr.MessageTooLarge},
		{"", "-", "1500", config.SourceBroker, kerr.MessageTooLarge},
		{"1", "-", "1000", config.SourceStatic, kerr.MessageTooLarge},
		{"1", "4000", "4000", config.SourceBroker, nil},
	} {
		if code := c.alter(ofBroker, step.broker, "message.max.bytes", step.value); code != 0 {
			t.Fatalf("message.max.bytes=%s: error %d", step.value, code)
		}
		c.expectConfig(ofBroker, "1", "message.max.bytes", step.is, step.source)
		c.expectConfig(ofTopic, "t", "max.message.bytes", step.is, step.source)
		large(c, step.err)
	}
	if code := c.alter(ofBroker, "1", "message.max.bytes", "5000", "node.id", "7"); code != kerr.InvalidRequest.Code {
		t.Errorf("node.id: error %d", code)
	}
	c.alter(ofBroker, "", "group.consumer.assignment.interval.ms", "2500")
	f.stop()
	f = start(t, fs, map[string]string{"message.max.bytes": "1000"})
	c = f.dial()
	c.expectConfig(ofBroker, "1", "message.max.bytes", "4000", config.SourceBroker)
	c.expectConfig(ofGroup, "g", "consumer.assignment.interval.ms", "2500", config.SourceDefaultBroker)
	large(c, nil)
}

func TestConnectionLimitsChangeAtRunTime(t *testing.T) {
	f := start(t, nil, nil)
	c := f.dial()
	if code := c.alter(ofBroker, "1", "max.connections.per.ip", "1"); code != 0 {
		t.Fatalf("error %d", code)
	}
	second := f.raw()
	second.expectClosed()
	if code := c.alter(ofBroker, "1", "max.connections.per.ip", "-"); code != 0 {
		t.Fatalf("error %d", code)
	}
	f.dial().create("t", 1)
}

// KIP-412: loggers use Kafka's level names, and inherit the root logger's level unless they have
// their own.
func TestLogLevelsChangeAtRunTime(t *testing.T) {
	f := start(t, nil, nil)
	c := f.dial()
	const api = "kafka.server.KafkaApis"
	c.expectConfig(ofLogger, "1", api, "INFO", config.SourceLogger)
	if code := c.alter(ofLogger, "1", api, "TRACE", "root", "FATAL"); code != 0 {
		t.Fatalf("error %d", code)
	}
	c.expectConfig(ofLogger, "1", api, "TRACE", config.SourceLogger)
	c.expectConfig(ofLogger, "1", "kafka.server.ReplicaManager", "FATAL", config.SourceLogger)
	if code := c.alter(ofLogger, "1", api, "-", "no.such.logger", "INFO"); code != kerr.InvalidConfig.Code {
		t.Errorf("a logger that does not exist: error %d", code)
	}
	c.expectConfig(ofLogger, "1", api, "TRACE", config.SourceLogger)
	c.alter(ofLogger, "1", api, "-")
	c.expectConfig(ofLogger, "1", api, "FATAL", config.SourceLogger)
}

// KIP-546: the components of a quota entity may be in any order.
func TestClientQuotasAreKeptAndFound(t *testing.T) {
	fs := vfs.NewMem()
	f := start(t, fs, nil)
	c := f.dial()
	type part = kmsg.AlterClientQuotasRequestEntryEntity
	set := func(value float64, entity ...part) {
		t.Helper()
		req := kmsg.NewPtrAlterClientQuotasRequest()
		req.Entries = []kmsg.AlterClientQuotasRequestEntry{
			{Entity: entity, Ops: []kmsg.AlterClientQuotasRequestEntryOp{{Key: "request_percentage", Value: value}}},
		}
		if code := do[*kmsg.AlterClientQuotasResponse](c, req, 1).Entries[0].ErrorCode; code != 0 {
			t.Fatalf("error %d", code)
		}
	}
	alice := "alice"
	app := "app"
	set(1, part{Type: "user", Name: &alice})
	set(2, part{Type: "user", Name: &alice}, part{Type: "client-id", Name: &app})
	set(3, part{Type: "client-id"}, part{Type: "user", Name: &alice})
	set(4, part{Type: "user"})
	f.stop()
	f = start(t, fs, nil)
	c = f.dial()
	any := kmsg.QuotasMatchTypeAny
	exact := kmsg.QuotasMatchTypeExact
	def := kmsg.QuotasMatchTypeDefault
	type filter = kmsg.DescribeClientQuotasRequestComponent
	for i, x := range []struct {
		strict bool
		filter []filter
		want   map[float64]bool
	}{
		{false, nil, map[float64]bool{1: true, 2: true, 3: true, 4: true}},
		{true, nil, nil},
		{
			false,
			[]filter{{EntityType: "user", MatchType: exact, Match: &alice}},
			map[float64]bool{1: true, 2: true, 3: true},
		},
		{true, []filter{{EntityType: "user", MatchType: exact, Match: &alice}}, map[float64]bool{1: true}},
		{false, []filter{{EntityType: "user", MatchType: def}}, map[float64]bool{4: true}},
		{true, []filter{{EntityType: "user", MatchType: any}}, map[float64]bool{1: true, 4: true}},
		{false, []filter{{EntityType: "client-id", MatchType: def}}, map[float64]bool{3: true}},
		{
			true,
			[]filter{{EntityType: "client-id", MatchType: exact, Match: &app}, {EntityType: "user", MatchType: any}},
			map[float64]bool{2: true},
		},
		{false, []filter{{EntityType: "ip", MatchType: any}}, nil},
	} {
		req := kmsg.NewPtrDescribeClientQuotasRequest()
		req.Strict = x.strict
		req.Components = x.filter
		resp := do[*kmsg.DescribeClientQuotasResponse](c, req, 1)
		if resp.ErrorCode != 0 || len(resp.Entries) != len(x.want) {
			t.Errorf("%d: error %d, %d entities, want %d", i, resp.ErrorCode, len(resp.Entries), len(x.want))
		}
		for _, e := range resp.Entries {
			if len(e.Values) != 1 || !x.want[e.Values[0].Value] {
				t.Errorf("%d: %+v", i, e)
			}
		}
	}
}
