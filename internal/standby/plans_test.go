package standby

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/standby/copier"
)

// world is a standby with one partition, which has been copied up to 100 and has an instant at 80.
type world struct {
	topic   topic
	leader  replica
	report  copier.Report
	saved   checkpoint.Partition
	instant bool
}

func newWorld(change func(*world)) *world {
	id := model.TopicIDPartition{ID: model.UUID{1}}
	w := &world{
		topic: topic{
			Topic:      mirror.Topic{State: mirror.Mirroring, Standby: "dr"},
			name:       "t",
			id:         id.ID,
			partitions: []partition{{topic: "t", id: id, leader: 1, epoch: 3}},
		},
		leader: replica{
			ID:      id,
			Leads:   true,
			Epoch:   3,
			Settled: true,
			Start:   10,
			Floor:   10,
			Stable:  90,
			High:    100,
			End:     105,
		},
		report:  copier.Report{ID: id, LeaderEpoch: 3, Start: 10, High: 100, SourceEnd: 120, Validated: true},
		saved:   checkpoint.Partition{Start: 10, Stable: 70, End: 80, Keep: model.NoOffset, Commit: []int64{7}},
		instant: true,
	}
	if change != nil {
		change(w)
	}
	return w
}

func (w *world) partition() *partition { return &w.topic.partitions[0] }

func (w *world) polled() polled {
	return merge(pollResponse{Reports: []copier.Report{w.report}, Replicas: []replica{w.leader}})
}

func (w *world) checkpoint() *checkpoint.Checkpoint {
	id := w.partition().id
	return &checkpoint.Checkpoint{
		Instant:    w.instant,
		Partitions: map[model.TopicIDPartition]checkpoint.Partition{id: w.saved},
		Groups: map[string]checkpoint.Group{
			"g": {Offsets: map[model.TopicIDPartition]checkpoint.Offset{id: {Offset: 75}}},
		},
	}
}

// statusInput returns the input of a standby that has just taken a checkpoint.
func (w *world) statusInput() statusInput {
	now := time.Now()
	s := statusInput{now: now, topics: []topic{w.topic}, last: w.checkpoint()}
	s.observations = observations{since: now, topicsSyncedAt: now, synced: true, polled: w.polled()}
	s.last.Time = now
	return s
}

func notInstant(w *world) {
	w.instant = false
	w.saved.Commit = nil
}

func TestFailoverPlans(t *testing.T) {
	connectOffsets := func(w *world) {
		notInstant(w)
		w.saved.Keep = 60
	}
	for name, c := range map[string]struct {
		change func(*world)
		req    standbyop.PromoteRequest
		want   string // the handover and the group's offset, or an error
	}{
		"instant":             {want: "{80 70 1000 [7] 80} 75"},
		"keep all":            {req: standbyop.PromoteRequest{KeepAll: true}, want: "{100 90 1000 [7] 80} 75"},
		"reuse offsets":       {req: standbyop.PromoteRequest{ReuseOffsets: true}, want: "{80 70 80 [7] 80} 75"},
		"no instant":          {change: notInstant, want: "{100 90 1000 [] 0} 75"},
		"offsets of Connect":  {change: connectOffsets, want: "{60 60 1000 [] 0} 60"},
		"compacted beyond it": {change: func(w *world) { w.leader.Floor = 81 }, want: "--keep-all"},
		"restarted beyond it": {change: func(w *world) { w.leader.Start = 81 }, want: "--keep-all"},
		"shorter than it":     {change: func(w *world) { w.leader.End = 79 }, want: "--keep-all"},
		"Connect's offsets in an instant, keep all": {
			change: func(w *world) { w.saved.Keep = 80 },
			req:    standbyop.PromoteRequest{KeepAll: true},
			want:   "{80 70 1000 [7] 80} 75",
		},
		"shorter than it, keep all": {
			change: func(w *world) {
				w.leader = replica{ID: w.leader.ID, Leads: true, Epoch: 3, Stable: 50, High: 50, End: 50}
			},
			req:  standbyop.PromoteRequest{KeepAll: true},
			want: "{50 50 1000 [7] 80} 50",
		},
	} {
		w := newWorld(c.change)
		f := failover{
			req:    c.req,
			topics: []topic{w.topic},
			last:   w.checkpoint(),
			polled: w.polled(),
			leap:   gap.Leap{Offset: 1000},
		}
		order, err := f.plan(new(standbyop.PromotePlan))
		got := textOf(err)
		if err == nil {
			offset := f.offsetsFor(order).Groups["g"].Offsets[w.partition().id].Offset
			h := order.Topics[0].Partitions[0]
			got = fmt.Sprintf("{%d %d %d %v %d} %d", h.End, h.Stable, h.Next, h.Commit, h.CommitBelow, offset)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestFailoverWithATornTopicThatIsNewerThanTheInstantIsNotOneInstant(t *testing.T) {
	w := newWorld(func(w *world) { w.leader.Transactional = true })
	f := failover{topics: []topic{w.topic}, last: &checkpoint.Checkpoint{Instant: true}, polled: w.polled()}
	var plan standbyop.PromotePlan
	if _, err := f.plan(&plan); err != nil || !plan.Topics[0].Torn || plan.Instant {
		t.Errorf("the plan is %+v, %v", plan, err)
	}
}

func TestCheckpointNeedsValidatedRecordsOfTheCurrentLeader(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*world)
		want   string
		never  bool
	}{
		"complete":       {},
		"behind":         {change: func(w *world) { w.report.High = 79 }, want: "1 offsets have yet to be copied"},
		"not validated":  {change: func(w *world) { w.report.Validated = false }, want: "yet to be confirmed"},
		"earlier leader": {change: func(w *world) { w.report.LeaderEpoch = 2 }, want: "its leader is not ready"},
		"compacted":      {change: func(w *world) { w.report.ValidFrom = 81 }, want: "compacted", never: true},
		"restarted":      {change: func(w *world) { w.report.Start = 81 }, want: "deleted records", never: true},
		"beyond return":  {change: func(w *world) { w.leader.Floor = 81 }, want: "no longer return", never: true},
		"missed earlier": {change: func(w *world) { w.partition().Missed = &mirror.Range{End: 10} }},
		"missed": {
			change: func(w *world) { w.partition().Missed = &mirror.Range{End: 11} },
			want:   "deleted",
			never:  true,
		},
		"stopped": {
			change: func(w *world) { w.partition().Stop = &mirror.Stop{} },
			want:   "stopped",
			never:  true,
		},
		"promoted": {change: func(w *world) { w.topic.State = mirror.Promoted }, want: "no longer", never: true},
	} {
		w := newWorld(c.change)
		got, never := whyIncomplete(w.checkpoint(), []topic{w.topic}, w.polled())
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") || never != c.never {
			t.Errorf("%s: got %q and %v, want %q and %v", name, got, never, c.want, c.never)
		}
	}
}

func TestSwitchOverWaitsForACopyThatWasCompactedWithLostRecords(t *testing.T) {
	for validFrom, waits := range map[model.Offset]bool{100: false, 101: true} {
		w := newWorld(func(w *world) {
			w.saved.End = 100
			w.leader.Stable = 100
			w.report.ValidFrom = validFrom
		})
		if _, waiting := planSwitchOver([]topic{w.topic}, w.checkpoint(), w.polled()); (len(waiting) > 0) != waits {
			t.Errorf("with a copy that is valid from %d, it waits for %q", validFrom, waiting)
		}
	}
}

func TestFailoverWarnsOfTheHolesThatItKeepsWithoutTheirLaterRecords(t *testing.T) {
	const (
		lacks   = "may lack keys"
		unknown = "it is unknown whether"
	)
	withHoles := func(holes copier.Holes, from, until model.Offset) func(*world) {
		return func(w *world) {
			w.report.Holes = holes
			w.report.HolesFrom = from
			w.report.ValidFrom = until
			w.report.Unbounded = until == 0
		}
	}
	known := func(from, until model.Offset) func(*world) { return withHoles(copier.HolesKnown, from, until) }
	unreported := func(w *world) {
		w.leader.MayCompact = true
		w.report.LeaderEpoch--
	}
	for name, c := range map[string]struct {
		change                func(*world)
		atInstant, keepingAll string
		waits                 bool // if it would warn
	}{
		"no holes":                          {},
		"caught up":                         {change: known(85, 100)},
		"catching up":                       {change: known(85, 101), keepingAll: lacks},
		"holes that are not committed":      {change: known(100, 120)},
		"before a proof":                    {change: known(85, 0), keepingAll: lacks},
		"an instant that was copied again":  {change: known(50, 90), atInstant: lacks},
		"a leader that has no report":       {change: unreported, keepingAll: unknown, waits: true},
		"no report of an uncompacted topic": {change: func(w *world) { w.report.LeaderEpoch-- }},
		"a leader that has given up":        {change: withHoles(copier.HolesUnknown, 85, 0), keepingAll: unknown},
		"a leader that still looks": {
			change: withHoles(copier.HolesPending, 85, 0), keepingAll: unknown, waits: true,
		},
		"a leader that still looks below the instant": {
			change: withHoles(copier.HolesPending, 50, 0), atInstant: unknown, keepingAll: unknown, waits: true,
		},
	} {
		w := newWorld(c.change)
		for keepAll, want := range map[bool]string{false: c.atInstant, true: c.keepingAll} {
			f := failover{topics: []topic{w.topic}, last: w.checkpoint(), polled: w.polled()}
			f.req.KeepAll = keepAll
			var plan standbyop.PromotePlan
			_, err := f.plan(&plan)
			for _, warning := range []string{lacks, unknown} {
				if err != nil || strings.Contains(fmt.Sprint(plan.Warnings), warning) != (warning == want) {
					t.Errorf("%s, keeping all: %t: got %q, %v", name, keepAll, plan.Warnings, err)
				}
			}
			if awaited := f.awaitedReports(); (len(awaited) > 0) != (c.waits && want != "") {
				t.Errorf("%s, keeping all: %t: it waits for %q", name, keepAll, awaited)
			}
		}
	}
}

func TestCheckpointHasTheEpochAfterThatOfItsLeader(t *testing.T) {
	w := newWorld(nil)
	if got := addPositions(w.checkpoint(), w.polled()).Partitions[w.partition().id].NextEpoch; got != 4 {
		t.Errorf("the next epoch is %d, want 4", got)
	}
}

func TestRewindLimits(t *testing.T) {
	instant := newWorld(nil).checkpoint()
	ordered := newWorld(notInstant).checkpoint()
	connect := newWorld(notInstant)
	connect.saved.Keep = 60
	id := connect.partition().id
	got := []model.Offset{
		rewindLimit(nil, id),
		rewindLimit(instant, id),
		rewindLimit(instant, model.TopicIDPartition{ID: id.ID, Partition: 1}),
		rewindLimit(instant, model.TopicIDPartition{ID: model.UUID{2}}),
		rewindLimit(ordered, id),
		rewindLimit(connect.checkpoint(), id),
	}
	if want := []model.Offset{noLimit, 70, 0, noLimit, noLimit, 60}; fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("limits %v, want %v", got, want)
	}
	if holds := holdsFor(instant, ordered).Holds; len(holds) != 1 || holds[0].Limit != 70 {
		t.Errorf("the first instant holds %v", holds)
	}
	if holds := holdsFor(instant, instant).Holds; len(holds) != 0 {
		t.Errorf("a later instant holds %v", holds)
	}
}

func TestRewindRestartsWhereItMust(t *testing.T) {
	for name, c := range map[string]struct {
		agreed, floor model.Offset
		source        mirror.Range
		want          string
	}{
		"rewind":             {50, 10, mirror.Range{First: 5, End: 200}, "50 false"},
		"beyond the log":     {150, 10, mirror.Range{First: 5, End: 200}, "100 false"},
		"below a floor":      {50, 51, mirror.Range{First: 5, End: 200}, "5 true"},
		"below the log":      {9, 0, mirror.Range{First: 5, End: 200}, "5 true"},
		"below the source":   {50, 10, mirror.Range{First: 51, End: 200}, "51 true"},
		"beyond the source":  {50, 10, mirror.Range{First: 5, End: 49}, "5 true"},
		"no agreement known": {model.NoOffset, 10, mirror.Range{First: 5, End: 200}, "5 true"},
	} {
		w := newWorld(func(w *world) { w.leader.Floor = c.floor })
		r, err := rewindTo(*w.partition(), c.agreed, c.source, w.polled())
		if got := fmt.Sprint(r.Offset, r.Restart); err != nil || got != c.want || r.LeaderEpoch != 3 {
			t.Errorf("%s: got %s in epoch %d, %v; want %s", name, got, r.LeaderEpoch, err, c.want)
		}
	}
}

func TestRewindVoidsOnlyTheInstantsThatItCuts(t *testing.T) {
	for to, want := range map[model.Offset]string{90: "true 80 75", 60: "false 60 60"} {
		w := newWorld(nil)
		id := w.partition().id
		before := w.checkpoint()
		after := rewound(before, mirror.Change{
			Rewinds: []mirror.PartitionRewind{{PartitionEpoch: w.partition().inEpoch(), Offset: to}},
		})
		if got := fmt.Sprint(
			after.Instant, after.Partitions[id].End, after.Groups["g"].Offsets[id].Offset,
		); got != want {
			t.Errorf("rewind to %d: got %s, want %s", to, got, want)
		}
		if !before.Equal(w.checkpoint(), nil) {
			t.Errorf("rewind to %d has changed the stored checkpoint", to)
		}
	}
}

func TestTopicStopsOnlyAfterItsLossHasLasted(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		theirs sourceTopic
		want   mirror.Cause
	}{
		"same":      {theirs: sourceTopic{id: model.UUID{1}, leaders: make([]fetch.Leader, 1)}},
		"denied":    {theirs: sourceTopic{err: kerr.TopicAuthorizationFailed}},
		"deleted":   {sourceTopic{err: kerr.UnknownTopicOrPartition}, mirror.Deleted},
		"recreated": {sourceTopic{id: model.UUID{2}, leaders: make([]fetch.Leader, 1)}, mirror.Recreated},
	} {
		source := sourceMetadata{topics: map[string]sourceTopic{"t": c.theirs}}
		topics := []topic{newWorld(nil).topic}
		early, missingSince := planStops(source, topics, nil, now)
		stops, _ := planStops(source, topics, missingSince, now.Add(lossDelay))
		var got mirror.Cause
		if len(stops) > 0 {
			got = stops[0].Stop.Cause
		}
		if len(early) > 0 || got != c.want {
			t.Errorf("%s: stops %v at once, and then %q; want %q", name, early, got, c.want)
		}
	}
}

func TestStatusIsWorkingOnlyWithoutProblems(t *testing.T) {
	stop := func(cause mirror.Cause) func(*statusInput) {
		return func(s *statusInput) { s.topics[0].partitions[0].Stop = &mirror.Stop{Cause: cause} }
	}
	for name, c := range map[string]struct {
		change func(*statusInput)
		want   condition.State
	}{
		"well":            {func(*statusInput) {}, condition.Working},
		"first copy":      {func(s *statusInput) { s.last = nil }, condition.Starting},
		"new coordinator": {func(s *statusInput) { s.topicsSyncedAt = time.Time{} }, condition.Starting},
		"stale":           {func(s *statusInput) { s.now = s.now.Add(time.Minute) }, condition.Degraded},
		"unknown error":   {func(s *statusInput) { s.sourceErr = errors.New("keytab") }, condition.Degraded},
		"another cluster": {func(s *statusInput) { s.sourceErr = errOtherCluster }, condition.Failed},
		"truncated":       {stop(mirror.Truncated), condition.Failed},
		"deleted":         {stop(mirror.Deleted), condition.Idle},
		"skipped":         {func(s *statusInput) { s.skipped = map[string]string{"u": "taken"} }, condition.Degraded},
		"settings":        {func(s *statusInput) { s.settings.Problems = []string{"ACLs"} }, condition.Degraded},
		"group": {
			func(s *statusInput) { s.groups = []standbyop.GroupStatus{{Problem: "members"}} }, condition.Degraded,
		},
	} {
		s := newWorld(nil).statusInput()
		c.change(&s)
		if status := s.status(false); status.State != c.want {
			t.Errorf("%s: %s (%s), want %s", name, status.State, status.Cause, c.want)
		}
	}
}

func TestAFailoverRightAfterASwitchOverDoesNotDenyTheOffsetsOfGroups(t *testing.T) {
	w := newWorld(func(w *world) { w.topic.Adopted = true })
	warnings := failover{topics: []topic{w.topic}, polled: w.polled()}.warnings(nil, nil)
	if len(warnings) != 1 || !strings.Contains(warnings[0], "no checkpoint since") {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestAFailoverSaysSoIfItCannotNameTheGroupsOfAnAdoptedTopic(t *testing.T) {
	warnings := keptOffsets{adopted: []string{"some"}, unknown: errNoResponse}.warnings()
	if len(warnings) != 1 || !strings.Contains(warnings[0], "unknown which they are") {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestATopicThatAFailoverHasLeftStillShowsWhyItHadStopped(t *testing.T) {
	w := newWorld(nil)
	w.partition().Stop = &mirror.Stop{Cause: leftByFailover}
	truncated := partition{topic: "t", id: model.TopicIDPartition{ID: w.topic.id, Partition: 1}, leader: 1}
	truncated.Stop = &mirror.Stop{Cause: mirror.Truncated}
	topics := []topic{w.topic}
	topics[0].partitions = append(topics[0].partitions, truncated)
	for what, text := range map[string]string{
		"plan":   fmt.Sprint(failover{topics: topics}.warnings(nil, nil)),
		"status": fmt.Sprint(statusInput{topics: topics}.copyAssessments()),
	} {
		if !strings.Contains(text, "t-1 has stopped: truncated") || strings.Contains(text, "t-0 has stopped") {
			t.Errorf("the %s has %s", what, text)
		}
	}
}

func TestLagLeavesOutAGapThatTheCopyHasNotReached(t *testing.T) {
	w := newWorld(func(w *world) {
		w.report.SourceEnd += 1 << 40
		w.report.Skipped = 1 << 40
	})
	s := statusInput{observations: observations{polled: w.polled()}}
	if lag := *s.describeTopic(w.topic, false).Lag; lag != 20 {
		t.Errorf("the lag is %d, want 20", lag)
	}
}
