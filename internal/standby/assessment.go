package standby

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/finding"
)

// This file decides a standby's state.
//
// Each problem is an assessment with a cause and a fix. The worst one sets the state, and the other problems become
// warnings. A retriable failure is an assessment only once it has lasted (grace.go).

// An assessment is a state of the standby, with its cause and the way to fix it.
type assessment struct {
	state      condition.State
	cause, fix string
}

// assessments returns the standby's assessments, the worst first. There is always at least one.
func (s statusInput) assessments() []assessment {
	found := slices.Concat(s.inexactAssessments(), s.laterWriteAssessments(), s.uncountedAssessments())
	// All topics have been promoted, so there is no copy whose problems could matter.
	if s.def.Ended {
		found = append(found, s.settingsAssessments()...)
		found = append(found, assessment{state: condition.Idle})
	} else {
		found = slices.Concat(s.copyAssessments(), found, s.topicAssessments(), s.settingsAssessments())
		found = append(found, s.progress())
	}
	// Sort Failed before Degraded before all other states. The assessment that was appended last comes first only if
	// there is no problem.
	rank := func(f assessment) int {
		return slices.Index([]condition.State{condition.Degraded, condition.Failed}, f.state)
	}
	slices.SortStableFunc(found, func(a, b assessment) int { return rank(b) - rank(a) })
	return found
}

// progress returns the state of a standby without problems.
func (s statusInput) progress() assessment {
	switch {
	case s.topicsSyncedAt.IsZero() || !s.synced:
		return assessment{state: condition.Starting, cause: cmp.Or(s.storeProblem, "the source has yet to be checked")}
	case !s.copies():
		return assessment{state: condition.Idle}
	case s.last == nil:
		return assessment{state: condition.Starting, cause: "the first copy is under way: " + s.obstacle()}
	case wasRewound(s.last):
		return assessment{state: condition.Starting, cause: "the copy after a resync is under way: " + s.obstacle()}
	case len(s.last.AllLeftOut()) > 0:
		return assessment{
			state: condition.Starting,
			cause: "no checkpoint has " + listed(s.last.LeftOutNames()) + " yet",
		}
	}
	return assessment{state: condition.Working}
}

// copyAssessments returns the problems that keep the standby as a whole from following its source.
func (s statusInput) copyAssessments() (found []assessment) {
	status := finding.Ottla("standby status %s", s.def.Name).String()
	if left := where(s.topics, topic.isLeft); len(left) > 0 {
		found = append(found, leftAssessment(s.def.Name, left))
	}
	if stop := firstFault(s.topics); stop != "" {
		fix := fmt.Sprintf("this cluster may have the only copy of some records: %s discards them, and %s keeps them",
			finding.Ottla("standby resync %s", s.def.Name),
			finding.Ottla("standby failover %s --keep-all", s.def.Name))
		found = append(found, assessment{state: condition.Failed, cause: stop, fix: fix})
	}
	isStale := s.age() > staleAfter
	ago := "there is no checkpoint yet"
	if s.last != nil {
		ago = fmt.Sprintf("the last checkpoint is %v old", inSeconds(s.age()))
	}
	// A short outage only degrades the standby. Another cluster at the source's address fails it at once.
	state := condition.Degraded
	if isStale || errors.Is(s.sourceErr, errOtherCluster) {
		state = condition.Failed
	}
	switch {
	case s.hasSourceOutage():
		fix := fmt.Sprintf("restore the connection to the source; if that is lost, run %s",
			finding.Ottla("standby failover %s", s.def.Name))
		if errors.Is(s.sourceErr, errOtherCluster) {
			fix = fmt.Sprintf("if the source was restored, this cluster may have later records: %s keeps them, "+
				"and %s makes way for a new standby; otherwise correct the address",
				finding.Ottla("standby failover %s --keep-all", s.def.Name),
				finding.Ottla("standby delete %s --delete-topics", s.def.Name))
		}
		found = append(found, assessment{state: state, cause: s.sourceErr.Error() + "; " + ago, fix: fix})
	case s.storeProblem != "" && isStale:
		found = append(found, assessment{state: state, cause: s.storeProblem, fix: "see the broker's log"})
	case s.copies() && s.last != nil && isStale:
		found = append(found, assessment{
			state: condition.Degraded,
			cause: ago + ": " + s.obstacle(),
			fix:   status + " shows the partitions that are behind",
		})
	}
	return found
}

// topicAssessments returns the problems of single topics and groups.
func (s statusInput) topicAssessments() (found []assessment) {
	degraded := func(cause, fix string) {
		found = append(found, assessment{state: condition.Degraded, cause: cause, fix: fix})
	}
	for _, t := range s.topics {
		switch problem := s.lastingProblem(t); {
		case t.isStopped(): // see copyAssessments and deletedWarnings
		case t.isMirror() && s.unavailable[t.id] == sourceOffline:
			degraded(fmt.Sprintf("checkpoints leave out topic %s: %s", t.name, sourceOffline),
				"start the source's broker that has the partition")
		case t.isMirror() && s.unavailable[t.id] != "":
			degraded(fmt.Sprintf("topic %s is not copied: %s", t.name, s.unavailable[t.id]),
				"grant the right to the standby's login; if the topic was deleted with its ACLs, exclude it")
		case !s.missingSince[t.id].IsZero():
			// Every deletion takes a few seconds to confirm. If it takes longer, the checkpoint becomes stale.
		case problem != "":
			degraded(fmt.Sprintf("topic %s: %s", t.name, problem), "remove the cause; the copy then continues")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.skipped)) {
		degraded(fmt.Sprintf("topic %s is not copied: %s", name, s.skipped[name]),
			"remove the cause, or exclude the topic")
	}
	for _, g := range s.groups {
		if g.Problem != "" {
			degraded(groupProblem(g), "remove the cause, or exclude the group")
		}
	}
	return found
}

func (s statusInput) settingsAssessments() (found []assessment) {
	inGrace := func(err error) bool { return s.settingsInGrace && isRetriable(err) }
	problems := slices.DeleteFunc(slices.Clone(s.settings.Problems), func(problem string) bool {
		return inGrace(s.settings.Causes[problem])
	})
	// If the source is unreachable, copyAssessments reports the cause.
	if s.settingsErr != nil && !inGrace(s.settingsErr) && (s.sourceErr == nil || s.def.Ended) {
		problems = append(problems, "the settings are not copied: "+s.settingsErr.Error())
	}
	for _, problem := range problems {
		found = append(found, assessment{
			state: condition.Degraded,
			cause: problem,
			fix:   "remove the cause; the standby tries again",
		})
	}
	return found
}

func (s statusInput) inexactAssessments() []assessment {
	problem := inexactProblem(s.topics)
	if problem == "" {
		return nil
	}
	fix := fmt.Sprintf("write the missing keys again, from the source or a backup; %s ends this report",
		finding.Ottla("standby delete %s", s.def.Name))
	return []assessment{{state: condition.Failed, cause: problem, fix: fix}}
}

// inexactProblem describes the promoted partitions whose replicas could not restore their state at the offset where the
// promotion ended the copy, or returns "".
func inexactProblem(topics []topic) string {
	var inexact []string
	for _, t := range topics {
		for _, p := range t.partitions {
			if p.Handover != nil && p.Handover.Inexact {
				inexact = append(inexact, p.String())
			}
		}
	}
	if len(inexact) == 0 {
		return ""
	}
	return "no replica of " + listed(inexact) + " could return to the end of the promotion, because of compaction or " +
		"local retention; keys that the source wrote again after it may be missing, and transactions may be torn"
}

func groupProblem(g standbyop.GroupStatus) string {
	return fmt.Sprintf("the offsets of the group %s are not copied: %s", g.Name, g.Problem)
}
