package overview

import (
	"strings"
	"testing"
)

func TestFindingsLinkToTheirSubjects(t *testing.T) {
	known := subjects{
		isTopic: func(name string) bool { return name == "orders" || name == "leader" },
		groups:  []string{"my", "my broker 7"},
	}
	for what, want := range map[string]string{
		"2 partitions without a leader (first: orders-2)":                 "/topics/orders",
		"2 partitions without a leader (first: hidden-2)":                 "",
		"group my broker 7 is stalled on 1 partition (first: orders-0)":   "/groups/my%20broker%207 /topics/orders",
		"share group my has members but no assigned partitions":           "/groups/my",
		"group deleted has no members":                                    "/groups",
		"broker 1: log directory /data is full":                           "/brokers/1",
		"corrupt replica: orders-1 on broker 3 has lost offsets 1 to 2":   "/topics/orders /brokers/3",
		"hanging transaction: read_committed consumers of orders-0 block": "/transactions /topics/orders",
		"the controller quorum has no leader":                             "/brokers",
		"connector a/b has failed":                                        "/connectors/a%2Fb",
		"connector my-sink: broker 1 has failed":                          "/connectors/my-sink",
		"task my-sink-0: it has failed":                                   "/connectors/my-sink",
		"task my-sink-0@etl-configs: it has failed":                       "/connectors/my-sink",
	} {
		var got []string
		for _, page := range known.pages(what) {
			got = append(got, page.Href)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%q links to %q, want %q", what, got, want)
		}
	}
}
