package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// This file watches the source for later writes: records in a topic that this cluster has already promoted.
//
// Say "orders" is promoted at offset 1,000, and one producer was overlooked and still writes to the source. It gets no
// error, but no consumer here will see its records. So the standby keeps comparing the source's end offsets with the
// ends of the copies, and reports an excess in its status and metrics. If it cannot count, it reports the number as
// unknown and not as 0, because operators rely on it to shut down the source.

var errUnchecked = errors.New("the source has yet to be checked")

// laterUse describes the source's use of a topic since this cluster promoted it.
type laterUse struct {
	// writes is the number of offsets that the source has beyond the end of the copy.
	writes int64
	// overtaken is the topic's state in the source, if the source has itself promoted the topic, later than this
	// cluster.
	overtaken *mirror.Topic
	// third is set if the source's topic is a mirror of a third cluster.
	third model.ClusterID
	// unknown is why the last check has failed. The other fields may then be outdated.
	unknown error
}

// countLaterWrites updates the laterUse of the promoted topics. If the source does not respond about a topic, the topic
// keeps its last result.
func (w *work) countLaterWrites(ctx context.Context, source sourceMetadata, promoted []topic) {
	isGone := func(t topic) bool { return source.topics[t.name].isDeleted() || source.topics[t.name].replaces(t) }
	present := where(promoted, func(t topic) bool { return source.topics[t.name].err == nil && !isGone(t) })
	bounded, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	// Read the ends before the states. In the other order, the source could become this cluster's standby in between,
	// and the records that it copies would count as writes.
	ends := listBounds(bounded, w.source, namesOf(present)).ends
	states, statesErr := statesAt(bounded, w.source, present)
	gaps, gapsErr := fetch.GapsBelow(bounded, w.source, ends)
	if ctx.Err() != nil {
		return
	}
	before := w.observed().later
	found := map[model.UUID]laterUse{}
	for _, t := range promoted {
		var use laterUse
		theirs := states.Topics[t.name]
		// Sources has the ID of the cluster from which the source copies a topic, and "" for a topic that is no mirror.
		if copied := states.Sources[t.name]; copied != w.cfg.Node.ClusterID() {
			use.third = copied
		}
		switch err := cmp.Or(source.topics[t.name].err, statesErr, gapsErr); {
		// The source has deleted or recreated the topic, so no producer can write to the original any more.
		case isGone(t):
		case err != nil:
			use = before[t.id]
			use.unknown = fmt.Errorf("the source does not report them: %w", err)
		case theirs.State == mirror.Mirroring && use.third == "": // the source copies this cluster now
		default:
			if theirs.State == mirror.Promoted && theirs.Since.After(t.Since) {
				use.overtaken = &theirs
			}
			use.writes, use.unknown = laterWrites(t, source.topics[t.name], ends, gaps)
			// A count that lacks some partitions must not hide the writes that were seen earlier.
			if use.unknown != nil {
				use.writes = max(use.writes, before[t.id].writes)
			}
		}
		found[t.id] = use
	}
	w.observe(func(o *observations) { o.later = found })
}

// laterWrites counts the source's offsets beyond the copy of a topic, without the offsets that a restore or a failover
// has skipped. With an error, the count lacks some partitions.
func laterWrites(t topic, theirs sourceTopic, ends kadm.ListedOffsets, gaps gap.Topics) (count int64, failure error) {
	handovers := int32(t.numCopied())
	// Go by the source's partitions, since either cluster may have added some. A partition that was never copied counts
	// from offset 0.
	for index := range int32(len(theirs.leaders)) {
		var copied model.Offset
		if index < handovers {
			// The handover records where the copy has ended.
			copied = t.partitions[index].Handover.End
		}
		end, err := listedOffset(ends, t.name, index)
		if err != nil {
			failure = err
			continue
		}
		count += gaps.Of(t.name, index).Count(int64(copied), int64(end))
	}
	return count, failure
}

// laterWriteAssessments returns a problem for each promoted topic that the source still uses.
func (s statusInput) laterWriteAssessments() (found []assessment) {
	if s.def.Rehearsal { // the source is meant to get writes
		return []assessment{rehearsalAssessment(s.def.Name)}
	}
	for _, t := range where(s.topics, topic.isPromoted) {
		switch use := s.later[t.id]; {
		case use.overtaken != nil:
			found = append(found, overtakenAssessment(t, *use.overtaken))
		case use.third != "":
			found = append(found, s.thirdClusterAssessment(t, use.third))
		case use.writes > 0:
			found = append(found, s.writesAssessment(t, use.writes))
		}
	}
	return found
}

func (s statusInput) writesAssessment(t topic, count int64) assessment {
	offsets := human.Count(count, "offset", "offsets") + " of " + t.name
	f := assessment{
		state: condition.Degraded,
		cause: "the source has written " + offsets + " since its promotion, which this cluster lacks",
		fix:   "move the source's producers here, and copy those records; then delete the standby",
	}
	if t.Failover {
		f.cause = "the source has " + offsets + " that had not been copied before the failover"
		f.fix = fmt.Sprintf("if the source is Ottla, %s saves them to a file; otherwise read them there, "+
			"from the offsets that %s shows",
			finding.Ottla("standby failback %s", s.def.Name),
			finding.Ottla("standby status %s --partitions", s.def.Name))
	}
	return f
}

func overtakenAssessment(t topic, theirs mirror.Topic) assessment {
	return assessment{
		state: condition.Degraded,
		cause: fmt.Sprintf("the other cluster has promoted %s later than this one, at %s, and both accept writes",
			t.name, theirs.Since.UTC().Format(time.RFC3339)),
		fix: fmt.Sprintf("keep clients away from this cluster, and run %s on the other one",
			finding.Ottla("standby failback %s", cmp.Or(theirs.Standby, "NAME"))),
	}
}

func (s statusInput) thirdClusterAssessment(t topic, third model.ClusterID) assessment {
	return assessment{
		state: condition.Degraded,
		cause: fmt.Sprintf("the source copies %s from a third cluster, %s, so both that and this one may accept writes",
			t.name, third),
		fix: fmt.Sprintf(
			"keep clients away from one of the two, and copy the records that only it has, from the offsets that %s "+
				"shows; then delete the standby", finding.Ottla("standby status %s --partitions", s.def.Name)),
	}
}

// whyUncounted returns why the later writes to a promoted topic are unknown, or nil.
func (s statusInput) whyUncounted(t topic) error {
	use, checked := s.later[t.id]
	if !checked {
		return cmp.Or(s.sourceErr, errUnchecked)
	}
	return cmp.Or(s.sourceErr, use.unknown)
}

// uncounted describes the promoted topics whose later writes are unknown, with one line for each error that selects
// accepts.
func (s statusInput) uncounted(selects func(error) bool) (lines []string) {
	byReason := map[string][]string{}
	for _, t := range where(s.topics, topic.isPromoted) {
		if err := s.whyUncounted(t); err != nil && selects(err) {
			byReason[err.Error()] = append(byReason[err.Error()], t.name)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		lines = append(lines, fmt.Sprintf("the source's later writes to %s are unknown: %s",
			listed(byReason[reason]), reason))
	}
	return lines
}

// uncountedWarnings describes the counts that are unknown because the source is unavailable. That does not degrade the
// standby: a source is shut down after a migration, and is lost before a failover.
func (s statusInput) uncountedWarnings() []string { return s.uncounted(isUnavailable) }

// uncountedAssessments describes the counts that are unknown for other reasons, such as an expired login. That is a
// problem, because the source is running and may be getting records.
func (s statusInput) uncountedAssessments() (found []assessment) {
	fix := fmt.Sprintf("restore the standby's rights, or renew its login with %s; delete the standby only if no "+
		"producer can use the source",
		finding.Ottla("standby create %s --login-only --source-config FILE", s.def.Name))
	for _, cause := range s.uncounted(func(err error) bool { return !isUnavailable(err) }) {
		found = append(found, assessment{state: condition.Degraded, cause: cause, fix: fix})
	}
	return found
}

// isUnavailable reports whether an error means that a source, or a part of it, is not running or not reachable. Any
// unknown error counts as a failed login, because tokens, certificates and files fail in too many ways to list.
func isUnavailable(err error) bool {
	var network *net.OpError
	// crypto/tls reports the peer's alert as a net.OpError, but a peer that sends an alert is running.
	isTLSAlert := errors.As(err, &network) && network.Op == "remote error"
	if isTLSAlert || errclass.Untrusted(err) {
		return false
	}
	isSilent := errclass.Is(err, errUnchecked, errNoResponse, errOtherCluster, context.DeadlineExceeded)
	isDown := network != nil || errclass.Unreachable(err)
	return isSilent || isDown || errclass.Retriable(err)
}
