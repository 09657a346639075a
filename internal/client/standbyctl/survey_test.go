package standbyctl

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// inState returns a topic of the standby "main" that has had a state since some second.
func inState(state mirror.State, since int64) topic {
	return topic{Topic: mirror.Topic{State: state, Standby: "main", Since: time.Unix(since, 0)}, partitions: 1}
}

func surveyOf(ended bool, here, there map[string]topic) *survey {
	definition := mirror.Standby{Name: "main", Topics: mirror.Filter{Exclude: []string{"local"}}, Ended: ended}
	return &survey{
		here:   side{topics: here},
		there:  side{topics: there},
		status: standbyop.Status{Name: "main", Definition: definition},
	}
}

func planned(t *testing.T, s *survey, exclude ...string) reversal {
	t.Helper()
	r, err := s.reversal(exclude)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestAReversalHandlesTopicsThatOnlyOneSideHas(t *testing.T) {
	plain := topic{partitions: 1}
	r := planned(t, surveyOf(true,
		map[string]topic{"both": inState(mirror.Promoted, 1), "new": plain, "local": plain},
		map[string]topic{"both": {partitions: 2}, "late": plain, "local": plain}))
	want := []ReversedTopic{
		{Name: "both", Action: Rewind, Partitions: 1, SourcePartitions: 2},
		{Name: "late", Action: Leave, SourcePartitions: 1},
		{Name: "new", Action: CopyWhole, Partitions: 1},
	}
	if !slices.Equal(r.topics, want) || !r.pending || len(r.conflicts) > 0 || r.definition.NoACLs {
		t.Errorf("got %+v", r)
	}
}

func TestAReversalRewindsNoTopicThatHasAnotherHistory(t *testing.T) {
	for want, there := range map[string]topic{
		"created separately":     {id: model.UUID{1}},
		"later than here":        inState(mirror.Promoted, 2),
		"is a mirror of standby": inState(mirror.Mirroring, 2), // of another cluster, since there is no opposite
	} {
		s := surveyOf(true, map[string]topic{"t": inState(mirror.Promoted, 1)}, map[string]topic{"t": there})
		if r := planned(t, s); len(r.topics) > 0 || len(r.conflicts) != 1 || !strings.Contains(r.conflicts[0], want) {
			t.Errorf("%s: got %+v", want, r)
		}
		if r := planned(t, s, "t"); r.pending || !slices.Contains(r.definition.Topics.Exclude, "t") {
			t.Errorf("%s, but excluded: got %+v", want, r)
		}
	}
}

func TestTheOppositeStandbyGrowsWithThePromotedTopics(t *testing.T) {
	s := surveyOf(false,
		map[string]topic{"a.1": inState(mirror.Promoted, 1), "b": inState(mirror.Mirroring, 0)},
		map[string]topic{"a.1": inState(mirror.ReadOnly, 1), "b": {}})
	first := planned(t, s).definition
	if !slices.Equal(first.Topics.Include, []string{`a\.1`}) || !first.NoACLs || !first.NoQuotas {
		t.Errorf("after the first topic: %+v", first)
	}

	s.opposite = &first
	s.there.topics["a.1"] = inState(mirror.Mirroring, 2)
	if r := planned(t, s); r.pending {
		t.Errorf("a repetition has something to do: %+v", r)
	}
	second := planned(t, s.afterPromotion([]string{"b"}, false)).definition
	if !slices.Equal(second.Topics.Include, []string{`a\.1`, "b"}) {
		t.Errorf("after the second topic: %+v", second)
	}

	s = s.afterPromotion([]string{"b"}, true)
	s.opposite = &second
	s.there.topics["b"] = inState(mirror.Mirroring, 2)
	if r := planned(t, s); !r.pending || r.definition.NoACLs || len(r.definition.Topics.Include) > 0 {
		t.Errorf("after the standby has ended: %+v", r)
	}
}

func TestTopicsReturnToAStandbyThatHasKeptOthers(t *testing.T) {
	s := surveyOf(true,
		map[string]topic{"a": inState(mirror.Promoted, 3), "b": {}},
		map[string]topic{"a": inState(mirror.ReadOnly, 2), "b": inState(mirror.Mirroring, 0)})
	s.status.Definition = mirror.Standby{Name: "main", Topics: only([]string{"a"}), NoACLs: true, Ended: true}
	s.opposite = &mirror.Standby{Name: "main", ReplicationFactor: 2}
	if r := planned(t, s); !reflect.DeepEqual(r.definition, *s.opposite) ||
		!slices.Equal(r.named(Rewind), []string{"a"}) {
		t.Errorf("got %+v", r)
	}
}

func TestAnExcludedMirrorReturnsWithoutChangingTheFilterOfTheOthers(t *testing.T) {
	s := surveyOf(true,
		map[string]topic{"a": inState(mirror.Promoted, 3)},
		map[string]topic{"a": inState(mirror.ReadOnly, 2)})
	s.status.Definition = mirror.Standby{Name: "main", Topics: only([]string{"a"}), NoACLs: true, Ended: true}
	s.opposite = &mirror.Standby{Name: "main", Topics: mirror.Filter{Exclude: []string{"a"}}}
	if r := planned(t, s); !reflect.DeepEqual(r.definition, *s.opposite) {
		t.Errorf("got %+v", r)
	}
}
