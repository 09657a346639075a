package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// Producers notice nothing when uploads fail, until the disk is full. This file makes such problems visible, through
// the broker's health conditions and two operations. status.Describe reports each partition's progress from memory, so
// it also works while the store hangs. status.Check, which `ottla doctor` calls, probes the store and looks for missing
// objects. Both cover the partitions that this broker leads; a term is the state of one such leadership.

const (
	// checkTimeout bounds the operation status.Check.
	checkTimeout = 10 * time.Second
	// checkWorkers is the number of partitions whose objects are checked at the same time.
	checkWorkers = 8
)

// describe returns the state of the term's partition. It does no I/O.
func (t *term) describe() status.Partition {
	log := t.p.Log()
	segments := log.Segments()
	d := status.Partition{
		Topic:        t.p.Topic.Name,
		Partition:    t.p.Index,
		Loaded:       t.claimed(),
		LocalStart:   int64(log.StartOffset()),
		End:          int64(log.EndOffset()),
		LocalBytes:   log.Size(),
		CopyDisabled: t.p.Topic.Settings().RemoteCopyDisable || !t.p.TieringEnabled(),
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	d.Stalled, d.Error = t.stallLocked()
	if !d.Loaded {
		return d
	}
	c := t.p.Chain()
	d.Start = int64(c.Start)
	d.RemoteEnd = int64(c.End)
	d.RemoteBytes = c.Bytes()
	d.RemoteSegments = c.Segments()
	d.NewReplicaBytes = t.p.NewReplicaBytes()
	for _, s := range t.pending(segments, c.End) {
		d.PendingBytes += s.Size
		if at, ok := t.written[s.Base]; ok {
			d.PendingAgeMs = max(d.PendingAgeMs, time.Since(at).Milliseconds())
		}
	}
	return d
}

// stallLocked reports whether the partition's uploads are stalled, and the most important current error.
func (t *term) stallLocked() (stalled bool, cause string) {
	for _, at := range []step{stepControl, stepUpload, stepIndex} {
		if f, failing := t.failures[at]; failing && time.Since(f.since) >= failingLimit {
			return true, f.err.Error()
		}
	}
	// Uploads can also be stalled without any error.
	if !t.dueSince.IsZero() && time.Since(t.dueSince) >= waitingLimit {
		cause = "the store may be slow, the upload quota too low, or the replicas behind"
		if first, open := t.p.Log().UnstableOffset(); open {
			cause = fmt.Sprintf("uploads stop before an open transaction, and one began at offset %d", first)
		}
		return true, fmt.Sprintf("no upload has completed for %v; %s", time.Since(t.dueSince).Round(time.Second), cause)
	}
	// The partition is not stalled, but a current error is still shown. The sweep for unused objects is left out: it is
	// retried so rarely that its error would outlast the outage.
	for _, at := range []step{stepControl, stepUpload, stepIndex, stepDelete} {
		if f, failing := t.failures[at]; failing {
			return false, f.err.Error()
		}
	}
	return false, ""
}

// missingNow returns the missing objects that were last found, unless their records were deleted since.
func (t *term) missingNow() missingObjects {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.p.Chain(); c == nil || len(c.Entries) == 0 || t.missing.end <= c.Start {
		return missingObjects{}
	}
	return t.missing
}

// tieredTerms returns the terms of the tiered partitions that this broker leads.
func (s *Service) tieredTerms() []*term {
	return slices.DeleteFunc(s.currentTerms(), func(t *term) bool { return !t.p.Tiered() })
}

// leaderConditions returns the problems of the tiered partitions that this broker leads. It does no I/O.
func (s *Service) leaderConditions() []finding.Finding {
	var stalled, lost int
	var firstStalled, firstLost string
	for _, t := range s.tieredTerms() {
		t.mu.Lock()
		isStalled, cause := t.stallLocked()
		t.mu.Unlock()
		if isStalled {
			stalled++
			firstStalled = cmp.Or(firstStalled, fmt.Sprintf("(first: %s): %s", t.p.Name(), cause))
		}
		if missing := t.missingNow(); missing.count > 0 {
			lost++
			m := missing.first[0]
			firstLost = cmp.Or(firstLost,
				fmt.Sprintf("(first: %s, offsets %d to %d): %s", t.p.Name(), m.Start, m.End-1, m.Key))
		}
	}
	var found []finding.Finding
	if stalled > 0 {
		found = append(found, condition.New(condition.UploadsStalled, fmt.Sprintf(
			"uploads to the object store are stalled on %s %s",
			human.Count(stalled, "partition", "partitions"), firstStalled)))
	}
	if lost > 0 {
		found = append(found, condition.New(condition.RemoteDataLost, fmt.Sprintf(
			"the object store lacks objects of %s %s", human.Count(lost, "partition", "partitions"), firstLost)))
	}
	return found
}

// ledTerms is like tieredTerms, but adds an empty term for each partition that the scheduler has yet to notice. The
// status therefore lists a partition as soon as this broker leads it.
func (s *Service) ledTerms() []*term {
	terms := s.tieredTerms()
	begun := map[*broker.Partition]bool{}
	for _, t := range terms {
		begun[t.p] = true
	}
	for p := range s.cfg.Broker.Partitions() {
		role := p.Role()
		if role.Leading && role.Dead == nil && p.Log() != nil && p.Tiered() && !begun[p] {
			terms = append(terms, &term{p: p, epoch: role.Epoch})
		}
	}
	slices.SortFunc(terms, (*term).compare)
	return terms
}

// selected keeps the terms of the partitions that a request names and its caller may describe.
func selected(terms []*term, caller operation.Caller, req status.Request) []*term {
	return slices.DeleteFunc(terms, func(t *term) bool {
		name := t.p.Topic.Name
		named := len(req.Topics) == 0 || slices.Contains(req.Topics, name)
		return !named || !caller.MaySee(acl.Describe, acl.Topic, name)
	})
}

// serveStatus is the handler of status.Describe.
func (s *Service) serveStatus(_ context.Context, caller operation.Caller, req status.Request) (status.Response, error) {
	resp := status.Response{Partitions: []status.Partition{}}
	for _, t := range selected(s.ledTerms(), caller, req) {
		d := t.describe()
		// Errors contain the store's address, which the right to describe a topic must not reveal.
		if d.Error != "" && !caller.MaySee(acl.Describe, acl.Cluster, acl.ClusterName) {
			d.Error = "the cause is shown to users who may describe the cluster"
		}
		resp.Partitions = append(resp.Partitions, d)
	}
	return resp, nil
}

// requestFollowerChecks makes the followers on this broker check their objects in the background. A follower may be
// able to repair a segment that the leader no longer has on disk.
func (s *Service) requestFollowerChecks() {
	for p := range s.cfg.Broker.Partitions() {
		if p.Tiered() && !p.Role().Leading {
			s.checksOf(p).fullCheckDue.Store(true)
		}
	}
}

// serveCheck is the handler of status.Check.
func (s *Service) serveCheck(
	ctx context.Context, caller operation.Caller, req status.Request,
) (resp status.CheckResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	limits, err := objstore.Inspect(ctx, s.cfg.Store)
	if err != nil {
		resp.ProbeError = err.Error()
	}
	if errors.Is(limits.Delete, objstore.ErrDenied) { // a retention rule, in contrast, only delays deletions
		resp.DeleteError = limits.Delete.Error()
	}
	if limits.AbortUploads != nil {
		resp.UploadsError = limits.AbortUploads.Error()
	}

	// Compare each partition's list of remote segments with the store, a few partitions at a time.
	terms := selected(s.tieredTerms(), caller, req)
	s.requestFollowerChecks()
	errs := make([]error, len(terms))
	var checks sync.WaitGroup
	queue := workQueue{limit: func() int { return checkWorkers }, group: &checks}
	for i, t := range terms {
		queue.add(func() {
			if !t.claimed() {
				errs[i] = fmt.Errorf("the remote state of %s is not loaded", t.p.Name())
				return
			}
			_, errs[i] = s.audit(ctx, t, *t.p.Chain())
		})
	}
	checks.Wait()
	for i, t := range terms {
		if errs[i] != nil {
			resp.Unchecked++
			resp.Error = cmp.Or(resp.Error, errs[i].Error())
			continue
		}
		resp.Checked++
		missing := t.missingNow()
		resp.MissingCount += missing.count
		resp.Missing = append(resp.Missing, missing.first...)
		resp.Missing = resp.Missing[:min(len(resp.Missing), missingShown)]
	}
	return resp, nil
}
