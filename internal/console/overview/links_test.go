package overview

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/text/finding"
)

func TestFindingsLinkToTheirSubjects(t *testing.T) {
	known := subjects{isTopic: func(name string) bool { return name == "orders" || name == "leader" }}
	for _, c := range []struct{ kind, name, what, want string }{
		{"", "", "2 partitions without a leader (first: orders-2)", "/topics/orders"},
		{"", "", "2 partitions without a leader (first: hidden-2)", ""},
		{
			finding.Group, "my broker 7", "group my broker 7 is stalled on 1 partition (first: orders-0)",
			"/groups/my%20broker%207 /topics/orders",
		},
		{finding.Group, "my", "share group my has members but no assigned partitions", "/groups/my"},
		{"", "", "broker 1: log directory /data is full", "/brokers/1"},
		{"", "", "controller 4: log directory /data is full", "/brokers"},
		{"", "", "corrupt replica: orders-1 on broker 3 has lost offsets 1 to 2", "/topics/orders /brokers/3"},
		{finding.Transaction, "", "read_committed consumers of orders-0 block", "/transactions /topics/orders"},
		{finding.Quorum, "", "the controller quorum has no leader", "/brokers"},
		{"connector", "", "Connect: the Java cluster is unreachable", "/connectors"},
		{"connector", "a/b", "connector a/b has failed", "/connectors/a%2Fb"},
		{"connector", "my-sink", "connector my-sink: broker 1 has failed", "/connectors/my-sink"},
		{"task", "my-sink-0", "task my-sink-0: it has failed", "/connectors/my-sink"},
		{"task", "my-sink-0@etl-configs", "task my-sink-0@etl-configs: it has failed", "/connectors/my-sink"},
	} {
		var got []string
		about := finding.Object{Type: c.kind, Name: c.name}
		for _, page := range known.pages(finding.Finding{What: c.what, About: about}) {
			got = append(got, page.Href)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%q links to %q, want %q", c.what, got, c.want)
		}
	}
}
