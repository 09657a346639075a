package restore

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
)

func TestLayoutFollowsThePropertiesAndTheOldCluster(t *testing.T) {
	const (
		voters    = "controller.quorum.voters"
		bootstrap = "controller.quorum.bootstrap.servers"
	)
	type props = map[string]string
	old := Layout{
		Controllers: []Controller{{1, "a", 9093}, {2, "b", 9093}, {3, "c", 9093}},
		Brokers:     []model.NodeID{1, 2, 3, 4},
	}
	for name, c := range map[string]struct {
		props   props
		request Request
		want    string // the controllers and the brokers, or a part of the error
	}{
		"no quorum":          {want: "[1] [1]"},
		"the old voters":     {props: props{voters: "1@x:9093,2@y:9093,3@z:9093"}, want: "[1 2 3] [1 2 3 4]"},
		"other voters":       {props: props{voters: "2@y:9093,1@x:9093"}, want: "[1 2] [1 2]"},
		"old dynamic quorum": {props: props{bootstrap: "a:9093,c:9093"}, want: "[1 2 3] [1 2 3 4]"},
		"only its address":   {props: props{bootstrap: "x:9093"}, want: "[1] [1]"},
		"new dynamic quorum": {props: props{bootstrap: "x:9093,y:9093"}, want: "list them with --controllers"},
		"listed controllers": {
			props:   props{bootstrap: "x:9093,y:9093"},
			request: Request{Controllers: []Controller{{5, "y", 9093}, {1, "x", 9093}}},
			want:    "[1 5] [1 5]",
		},
		"listed twice": {
			props:   props{voters: "1@x:9093"},
			request: Request{Controllers: []Controller{{1, "x", 9093}}},
			want:    "omit --controllers",
		},
		"not among the brokers": {request: Request{Brokers: []model.NodeID{2, 3}}, want: "process.roles of node 1"},
	} {
		all := config.Default()
		all["node.id"] = "1"
		all["listeners"] = "PLAINTEXT://x:9092,CONTROLLER://x:9093"
		maps.Copy(all, c.props)
		var err error
		if c.request.Settings, _, err = config.Load(all); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		layout, err := chooseLayout(&c.request, old)
		got := fmt.Sprint(layout.ControllerIDs(), layout.Brokers)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
