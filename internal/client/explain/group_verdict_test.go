package explain

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/admin"
)

const sec = time.Second

// A scene is evidence about the member "a", which owns t-0 and t-1. All its times are ages.
type scene struct{ groupEvidence }

// newScene returns two samples, 2 s apart, of a member that has no lag and has never committed.
func newScene() *scene {
	g := &admin.Group{Group: "g", State: "Stable", Type: admin.ClassicGroup}
	g.Members = []admin.Member{{ID: "a", Assigned: admin.PartitionSet{"t": {0, 1}}}}
	for i := range int32(2) {
		g.Partitions = append(g.Partitions, admin.GroupPartition{
			Topic:     "t",
			Partition: i,
			Member:    "a",
			Committed: at(0),
			End:       at(0),
		})
	}
	return &scene{groupEvidence{
		group:      g,
		before:     byID(g),
		interval:   2 * sec,
		now:        time.UnixMilli(1_700_000_000_000),
		hasHistory: true,
		records:    make(map[admin.Position][]admin.RecordStamp),
	}}
}

// committing returns a scene with ten commits of t-0.
func committing(every, lastAge time.Duration) *scene {
	return newScene().commits(0, 10, every, lastAge)
}

// commits adds ten commits of step records each. The records were written just before their commit.
func (s *scene) commits(partition int, step int64, every, lastAge time.Duration) *scene {
	p := &s.group.Partitions[partition]
	for i := 9; i >= 0; i-- {
		when := s.now.Add(-lastAge - time.Duration(i)*every)
		s.records[nextPosition(p)] = []admin.RecordStamp{{Offset: *p.Committed, At: when}}
		*p.Committed += step
		*p.End += step
		s.history.addCommit(partitionID(p), *p.Committed, when)
	}
	return s
}

// replaying makes all records so far a day old.
func (s *scene) replaying() *scene {
	for _, records := range s.records {
		records[0].At = s.now.Add(-24 * time.Hour)
	}
	return s
}

// lags gives a partition a lag, whose first committed records have the given ages.
func (s *scene) lags(partition int, lag int64, ages ...time.Duration) *scene {
	p := &s.group.Partitions[partition]
	p.Lag = &lag
	*p.End += lag
	var records []admin.RecordStamp
	for i, age := range ages {
		records = append(records, admin.RecordStamp{Offset: *p.Committed + int64(i), At: s.now.Add(-age)})
	}
	s.records[nextPosition(p)] = records
	return s
}

// waits gives t-0 some records of one age.
func (s *scene) waits(age time.Duration) *scene { return s.lags(0, 30, age, age) }

func (s *scene) rebalanced(ages ...time.Duration) *scene {
	for _, age := range ages {
		s.history.rebalances = append(s.history.rebalances, s.now.Add(-age))
	}
	return s
}

func (s *scene) with(change func(*scene)) *scene {
	change(s)
	return s
}

func TestVerdictOnAPartitionThatStandsStill(t *testing.T) {
	const minute = time.Minute
	const hour = time.Hour
	first := partitionID(&newScene().group.Partitions[0])
	noHistory := func(s *scene) { s.hasHistory = false }
	noRecords := func(s *scene) { clear(s.records) }
	longSample := func(s *scene) { s.interval = 90 * sec }
	justArrived := func(s *scene) { s.before[first] = &admin.GroupPartition{Committed: at(100), End: at(100)} }
	commitsNow := func(s *scene) { s.history.addCommit(first, 110, s.now) }
	crashLoop := func(s *scene) {
		for age := 10 * minute; age > 0; age -= 10 * sec {
			s.rebalanced(age)
		}
	}
	longBatch := newScene().commits(0, 10, sec, 50*sec).commits(0, 10, sec, 20*sec)
	for name, c := range map[string]struct {
		scene *scene
		want  progress
	}{
		"between default commits":           {committing(5*sec, 4*sec).waits(4 * sec), notDue},
		"between rare commits":              {committing(30*sec, 29*sec).waits(29 * sec), notDue},
		"between hourly commits":            {committing(hour, 59*minute).waits(hour), notDue},
		"in an old backlog":                 {committing(30*sec, 29*sec).waits(24 * hour), notDue},
		"a record after an idle night":      {committing(5*sec, 12*hour).waits(3 * sec), notDue},
		"an old timestamp has just arrived": {committing(5*sec, hour).waits(hour).with(justArrived), notDue},
		"just restarted":                    {committing(5*sec, hour).waits(hour).rebalanced(hour, 8*sec), notDue},
		"a commit after the samples":        {committing(5*sec, hour).waits(hour).with(commitsNow), notDue},
		"a pause as long as an earlier one": {longBatch.waits(hour), notDue},
		"a partition with its own cadence":  {committing(hour, 9*minute).commits(1, 10, sec, 0).waits(hour), notDue},
		"no commits yet":                    {newScene().waits(minute), notDue},

		"only aborted records follow":    {committing(5*sec, hour).lags(0, 500), nothingToRead},
		"commits without +1":             {committing(5*sec, hour).lags(0, 1, hour+sec), lastRecord},
		"without +1, and a fresh record": {committing(5*sec, hour).lags(0, 2, hour+sec, 3*sec), notDue},
		"without +1, and stopped":        {committing(5*sec, hour).lags(0, 30, hour+sec, minute), stalled},

		"replaying another partition": {
			newScene().commits(1, 10, 5*sec, 4*sec).replaying().waits(9 * minute), busyElsewhere,
		},
		"passed over for hours":    {newScene().commits(1, 10, 5*sec, 4*sec).replaying().waits(2 * hour), setAside},
		"frozen during a replay":   {newScene().commits(1, 10, 5*sec, 20*sec).replaying().waits(hour), stalled},
		"one partition is paused":  {committing(5*sec, minute).commits(1, 10, 5*sec, 4*sec).waits(minute), setAside},
		"the same offset again":    {committing(5*sec, 50*sec).commits(0, 0, 5*sec, 0).waits(minute), setAside},
		"the same offset for long": {committing(5*sec, hour).commits(0, 0, 5*sec, 0).waits(hour), stalled},

		"two missed commits":         {committing(5*sec, 12*sec).waits(12 * sec), late},
		"a long first batch":         {committing(5*sec, hour).waits(hour).rebalanced(minute), suspected},
		"a long second batch":        {committing(5*sec, minute).waits(hour).rebalanced(minute + sec), suspected},
		"a burst after a quiet time": {committing(5*sec, hour).lags(0, 5000, minute, minute), suspected},
		"commits by count":           {committing(5*sec, hour).lags(0, 9, hour, hour), suspected},
		"no commits for two minutes": {newScene().waits(2 * minute), suspected},

		"a default consumer has stopped": {committing(5*sec, 20*sec).waits(20 * sec), stalled},
		"a rare committer has stopped":   {committing(30*sec, 100*sec).waits(100 * sec), stalled},
		"crashing on a record":           {committing(5*sec, hour).waits(hour).with(crashLoop), stalled},
		"no commits ever":                {newScene().waits(hour), stalled},

		"no history, a recent record":    {newScene().waits(30 * sec).with(noHistory), notDue},
		"no history, an old record":      {newScene().waits(hour).with(noHistory), undecided},
		"no history, a long observation": {newScene().waits(hour).with(noHistory).with(longSample), suspected},
		"no record, a recent commit":     {committing(30*sec, 29*sec).waits(0).with(noRecords), notDue},
		"no record, an old commit":       {committing(5*sec, hour).waits(0).with(noRecords), undecided},
	} {
		report := stallReport{verdicts: c.scene.judge()}
		if got, judged := report.verdicts[first]; !judged || got.progress != c.want {
			t.Errorf("%s: %+v, want progress %d", name, got, c.want)
		}
		g := c.scene.group
		for _, text := range []string{
			fmt.Sprint(compareSamples(g, g, 0, report, nil)), fmt.Sprint(report.problems(g, nil)),
		} {
			if strings.Contains(text, "is stalled") != (c.want == stalled) {
				t.Errorf("%s: the text does not match the verdict: %s", name, text)
			}
		}
	}
}

func TestAMemberGetsOneVerdictOnItsLatePartitions(t *testing.T) {
	explain := func(silence time.Duration) string {
		s := committing(5*sec, silence).commits(1, 10, 5*sec, silence).waits(silence).lags(1, 30, 11*sec, 11*sec)
		return fmt.Sprint(compareSamples(s.group, s.group, s.interval, stallReport{verdicts: s.judge()}, nil))
	}
	if got := explain(13 * sec); !strings.Contains(got, "is behind on t:0,1. It may be stalled") {
		t.Errorf("a late member: %s", got)
	}
	if got := explain(20 * sec); strings.Count(got, "It is stalled") != 2 || !strings.Contains(got, "frozen or hung") {
		t.Errorf("a stalled member: %s", got)
	}
}

func TestAFormerSubscriptionIsNoStall(t *testing.T) {
	s := committing(5*sec, time.Hour).waits(time.Hour)
	s.group.Partitions[0].Member = ""
	got := fmt.Sprint(stallReport{verdicts: s.judge()}.problems(s.group, nil))
	if !strings.Contains(got, "that no member owns") {
		t.Error(got)
	}
}

func TestCommitsWithoutMembers(t *testing.T) {
	for name, c := range map[string]struct {
		scene *scene
		want  bool
	}{
		"consumers that never joined": {committing(5*sec, sec), true},
		"members that have left":      {committing(5*sec, 2*sec).rebalanced(sec), false},
		"one reset since they left":   {committing(5*sec, sec).rebalanced(2 * sec), false},
		"resets to earlier offsets":   {committing(sec, time.Hour).commits(0, -1, 5*sec, sec), false},
	} {
		c.scene.group.Partitions[0].Member = ""
		if got := c.scene.commitsWithoutMembers(); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestWithoutTheHistoryNoCommitIsCalledOnTime(t *testing.T) {
	s := newScene().waits(30 * sec)
	s.hasHistory = false
	report := stallReport{verdicts: s.judge(), missing: errors.New("access is denied")}
	if got := fmt.Sprint(compareSamples(
		s.group, s.group, s.interval, report, nil,
	)); !strings.Contains(got, "is unknown") {
		t.Error(got)
	}
}
