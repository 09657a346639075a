package health

import (
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// describedBroker returns a live broker with the configs that a node would describe. Each line is a property of its
// file or, after "cluster " or "broker ", a dynamic config.
func describedBroker(t *testing.T, id int32, lines string) admin.Broker {
	t.Helper()
	layers := map[string]map[string]string{"": config.Default(), "cluster": {}, "broker": {}}
	for line := range strings.Lines(lines) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		layer, name, isDynamic := strings.Cut(key, " ")
		if !isDynamic {
			layer = ""
			name = key
		}
		layers[layer][name] = value
	}
	settings, _, err := config.Load(layers[""])
	if err == nil {
		settings, err = settings.Dynamic(layers["cluster"], layers["broker"])
	}
	if err != nil {
		t.Fatal(err)
	}
	b := admin.Broker{ID: id, State: "live", Configs: map[string]kadm.Config{}}
	for _, e := range settings.BrokerEntries() {
		b.Configs[e.Name] = kadm.Config{
			Key: e.Name, Value: &e.Value, Sensitive: e.Sensitive, Source: kmsg.ConfigSource(e.Source),
		}
	}
	return b
}

func TestBrokersAreComparedByTheirEffectiveSettings(t *testing.T) {
	const secret = "correct-horse-battery-staple"
	for name, c := range map[string]struct {
		first, second, want string
		secondIsKafka       bool
	}{
		"defaults": {},
		"a default retention": {
			first: "log.retention.hours=8760", want: "(8760 hours on 1; 168 hours on 2), so which records are deleted",
		},
		"one retention in two units": {first: "log.retention.hours=24", second: "log.retention.ms=86400000"},
		"a hidden synonym": {
			first: "log.retention.hours=1\nlog.retention.ms=-1", second: "log.retention.hours=-1",
		},
		"a default that is set": {first: "allow.everyone.if.no.acl.found=FALSE"},
		"open access":           {first: "allow.everyone.if.no.acl.found=true", want: "(true on 1; false on 2)"},
		"another order":         {first: "super.users=User:a;User:b", second: "super.users=User:b; User:a"},
		"a missing secret":      {first: "ottla.backup.key=" + secret, want: "(set on 1; not set on 2)"},
		"a change on its way":   {first: "cluster log.retention.ms=5", second: "log.retention.hours=3"},
		"an override": {
			first: "cluster log.retention.ms=5", second: "cluster log.retention.ms=5\nbroker log.retention.ms=7",
			want: "`ottla config delete broker 2 log.retention.ms`",
		},
		"a property that Kafka lacks": {first: "ottla.topic.undelete.ms=5", secondIsKafka: true},
		"a listener without TLS": {
			first: "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\nssl.keystore.location=a",
			want:  "listener PLAINTEXT has SSL on 1; PLAINTEXT on 2",
		},
	} {
		s := &admin.Cluster{
			Brokers: []admin.Broker{describedBroker(t, 1, c.first), describedBroker(t, 2, c.second), {ID: 3}},
			Nodes:   []admin.NodeState{{ID: 1, Report: &condition.Report{}}, {ID: 2, Report: &condition.Report{}}},
		}
		if c.secondIsKafka {
			s.Nodes[1].Report = nil
		}
		found := settingsHealth(s)
		if len(found) != min(1, len(c.want)) {
			t.Errorf("%s: found %v", name, found)
		}
		for _, p := range found {
			if !strings.Contains(p.String(), c.want) || strings.Contains(p.String(), secret) ||
				p.Level != finding.Warn {
				t.Errorf("%s: found %s: %v, want %q", name, p.Level, p, c.want)
			}
		}
	}
}

func TestAnAddressIsBlamedInsteadOfItsBrokers(t *testing.T) {
	broker := func(id int32, address, advertised string) admin.Broker {
		return admin.Broker{ID: id, State: "live", Address: address, Configs: map[string]kadm.Config{
			"advertised.listeners": {Value: &advertised},
		}}
	}
	first := broker(1, "a:1", "IN://a:1,OUT://lb:2,LOCAL://localhost:3")
	for name, c := range map[string]struct {
		second admin.Broker
		err    error
		want   string
	}{
		"own addresses":    {second: broker(2, "b:1", "IN://b:1,OUT://lb:3,LOCAL://localhost:3")},
		"another listener": {second: broker(2, "b:1", "IN://b:1,OUT://LB:2"), want: "warn brokers 1,2 advertise"},
		"this listener":    {broker(2, "a:1", "IN://a:1"), &admin.MisroutedError{Node: 1}, "bad brokers 1,2 advertise"},
		"no report":        {broker(2, "a:1", "IN://a:1"), io.EOF, "bad brokers 1,2 advertise"},
		"an alias": {
			broker(2, "b:1", "IN://b:1"), &admin.MisroutedError{Node: 1}, "bad broker 2 advertises b:1, but broker 1",
		},
	} {
		found := Problems(&admin.Cluster{
			Brokers: []admin.Broker{first, c.second}, Nodes: []admin.NodeState{{ID: 2, Err: c.err}},
		})
		if len(found) != min(1, len(c.want)) ||
			c.want != "" && !strings.HasPrefix(string(found[0].Level)+" "+found[0].What, c.want) {
			t.Errorf("%s: found %v, want %q", name, found, c.want)
		}
	}
}
