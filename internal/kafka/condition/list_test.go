package condition_test

import (
	"fmt"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/condition"
)

func TestMergeListsEachPartOnce(t *testing.T) {
	part := func(kind condition.PartKind, name string, state condition.State, cause string) condition.Part {
		return condition.Part{Kind: kind, Name: name, State: state, Cause: cause}
	}
	ca := part(condition.Certificate, "CN=ca", condition.Working, "")
	reports := []condition.Report{
		{Node: 3, Parts: []condition.Part{
			part(condition.Connector, "sink", condition.Working, ""),
			part(condition.Listener, "SSL", condition.Failed, "closed"),
			ca,
		}},
		{Node: 1, Parts: []condition.Part{
			part(condition.Connector, "sink", condition.Failed, "for 3s"),
			part(condition.Listener, "SSL", condition.Working, ""),
			ca,
		}},
		{Node: 2, Parts: []condition.Part{part(condition.Connector, "sink", condition.Failed, "for 4s")}},
	}
	var got []string
	for _, e := range condition.Merge(reports) {
		got = append(got, fmt.Sprintf("%s %s %s %v", e.Kind, e.Name, e.State, e.Nodes))
	}
	want := []string{
		"listener SSL failed [3]", "listener SSL working [1]", "certificate CN=ca working [1 3]",
		"connector sink failed [1 2]",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestMergeListsAServiceWithSeveralURLsOnce(t *testing.T) {
	at := func(url string) []condition.Part {
		return []condition.Part{{Kind: condition.Service, Name: "registry", State: condition.Working, URL: url}}
	}
	got := condition.Merge([]condition.Report{{Node: 1, Parts: at("https://n1")}, {Node: 2, Parts: at("https://n2")}})
	if len(got) != 1 {
		t.Errorf("got %v", got)
	}
}

func TestAPartThatTwoListenersUseIsEssentialIfOneOfThemIs(t *testing.T) {
	ofService := condition.Part{Kind: condition.Certificate, Name: "CN=node", State: condition.Working}
	ofBroker := ofService
	ofBroker.Essential = true
	if got := condition.Distinct([]condition.Part{ofService, ofBroker}); len(got) != 1 || !got[0].Essential {
		t.Errorf("got %+v", got)
	}
}
