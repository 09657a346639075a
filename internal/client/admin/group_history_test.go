package admin

import (
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

func TestAStandstillIsJudgedByTheGroupsOwnCommits(t *testing.T) {
	const sec = time.Second
	now := time.UnixMilli(1_700_000_000_000)
	tp := model.TopicPartition{Topic: "t"}
	// commits returns a history of ten commits, the last of which is of offset 9.
	commits := func(every, ago time.Duration, rebalancesAgo ...time.Duration) *commitHistory {
		h := new(commitHistory)
		for i := range 10 {
			h.addCommit(tp, int64(i), now.Add(-ago-time.Duration(9-i)*every))
		}
		for _, d := range rebalancesAgo {
			h.rebalances = append(h.rebalances, now.Add(-d))
		}
		return h
	}
	repeated := commits(5*sec, time.Minute)
	for d := 55 * sec; d > 0; d -= 5 * sec {
		repeated.addCommit(tp, 9, now.Add(-d))
	}
	newer := commits(5*sec, time.Hour)
	newer.addCommit(tp, 10, now)

	const (
		unreadable = -1
		markers    = -2
	)
	for name, c := range map[string]struct {
		history   *commitHistory
		recordAge time.Duration
		observed  time.Duration
		want      progress
	}{
		"between default commits":           {commits(5*sec, 4*sec), 4 * sec, 2 * sec, notDue},
		"between rare commits":              {commits(30*sec, 29*sec), 29 * sec, 6 * sec, notDue},
		"between hourly commits":            {commits(time.Hour, 59*time.Minute), time.Hour, 6 * sec, notDue},
		"in an old backlog":                 {commits(30*sec, 29*sec), 24 * time.Hour, 6 * sec, notDue},
		"a record after an idle night":      {commits(5*sec, 12*time.Hour), 3 * sec, 2 * sec, notDue},
		"an old timestamp has just arrived": {commits(5*sec, time.Hour), time.Hour, 0, notDue},
		"just restarted":                    {commits(5*sec, time.Hour, time.Hour, 8*sec), time.Hour, 2 * sec, notDue},
		"only markers follow":               {commits(5*sec, time.Hour), markers, 2 * sec, notDue},
		"a commit after the samples":        {newer, time.Hour, 2 * sec, notDue},
		"a default consumer has stopped":    {commits(5*sec, 20*sec), 20 * sec, 2 * sec, stalled},
		"a rare committer has stopped":      {commits(30*sec, 100*sec), 100 * sec, 2 * sec, stalled},
		"the same offset again":             {repeated, time.Minute, 2 * sec, stalled},
		"crashing on a record": {
			commits(5*sec, time.Hour, 31*sec, 21*sec, 11*sec, sec), time.Hour, sec, stalled,
		},
		"no commits yet":                 {new(commitHistory), time.Minute, 2 * sec, notDue},
		"no commits ever":                {new(commitHistory), time.Hour, 2 * sec, stalled},
		"no history, a recent record":    {nil, 30 * sec, 6 * sec, notDue},
		"no history, an old record":      {nil, time.Hour, 6 * sec, undecided},
		"no history, a long observation": {nil, time.Hour, 90 * sec, stalled},
		"no record, a recent commit":     {commits(30*sec, 29*sec), unreadable, 6 * sec, notDue},
		"no record, an old commit":       {commits(5*sec, time.Hour), unreadable, 6 * sec, undecided},
	} {
		s := standstill{
			partition: tp,
			committed: 9,
			now:       now,
			observed:  c.observed,
			history:   c.history,
			nextKnown: c.recordAge != unreadable,
		}
		if c.recordAge >= 0 {
			s.next = now.Add(-c.recordAge)
		}
		if got := s.judge(); got.progress != c.want {
			t.Errorf("%s: %+v, want progress %d", name, got, c.want)
		}
	}
}
