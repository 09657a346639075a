package standby

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/copies"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/copier"
)

// This file repeats the source's erasures in this cluster. The coordinator lists them, translates them into the leader
// epochs of the copies (erasures_translate.go), and commits them under the same IDs. The brokers then treat them like
// any other erasure. Promoted topics follow too, for as long as their standby exists and reaches the former source.
//
// Each round derives what is missing from both clusters' metadata. So it also covers the records that a new leader has
// copied again in its own epoch, and a round that fails needs no cleanup.

// erasureRounds is what a coordinator keeps between its rounds, to save requests. Its lock is held while the source is
// contacted, so a failover must not take it.
type erasureRounds struct {
	source   model.ClusterID
	canErase bool // the source has responded with a list
	list     erasure.List
	// backlogs has what the last round has left of list, by erasure and by the source's topic ID. It is nil unless that
	// round has succeeded.
	backlogs map[erasure.ID]map[model.UUID]copies.State
	// partitions has the partitions of that round, and examined the source's IDs of its topics.
	partitions []copyState
	examined   map[model.UUID]bool
}

// copyState is what must stay the same for a round's result to stay valid. A rewind or a promotion raises the epoch.
type copyState struct {
	id        model.TopicIDPartition
	epoch     model.Epoch
	isStopped bool
}

// An erasedCopy is a partition in which the source has erased records.
type erasedCopy struct {
	partition

	sourceID   model.UUID
	isPromoted bool
	erasures   map[erasure.ID]erasure.Partition // with the source's epochs
}

// followsErasures reports whether a topic is still known to be a copy of the source's topic. Without the source's topic
// ID, only a running copy would notice that the name belongs to a new topic.
func (t topic) followsErasures() bool {
	return !t.OwnID || t.isFollowing() && !t.hasStop(mirror.Recreated)
}

// erasedCopies returns the partitions of some topics that a source's erasures concern, in a stable order. It also
// returns the source's IDs of the topics, including those whose erased partitions have no copy.
func erasedCopies(list erasure.List, topics []topic) (all []*erasedCopy, examined map[model.UUID]bool) {
	examined = map[model.UUID]bool{}
	byName := map[string]topic{}
	for _, t := range where(topics, topic.followsErasures) {
		byName[t.name] = t
	}
	found := map[model.TopicPartition]*erasedCopy{}
	for _, e := range list.Erasures {
		for _, p := range e.Partitions {
			t, isCopied := byName[p.Topic]
			if !isCopied || t.id != p.TopicID && !t.OwnID {
				continue
			}
			examined[p.TopicID] = true
			if p.Index < 0 || int(p.Index) >= len(t.partitions) {
				continue
			}
			c := found[p.Name()]
			if c == nil {
				c = &erasedCopy{partition: t.partitions[p.Index], sourceID: p.TopicID, isPromoted: t.isPromoted()}
				c.erasures = map[erasure.ID]erasure.Partition{}
				found[p.Name()] = c
				all = append(all, c)
			}
			c.erasures[e.ID] = p
		}
	}
	return all, examined
}

// applyErasures is the handler of standbyop.ApplyErasures.
func (s *Service) applyErasures(
	ctx context.Context, req standbyop.ErasuresRequest,
) (resp standbyop.ErasuresResponse, _ error) {
	c, def, err := s.find(req.Name)
	if err != nil {
		return resp, err
	}
	w, err := c.open(ctx, def)
	if err != nil {
		return resp, err
	}
	defer w.close()
	waiting, _, err := w.syncErasures(ctx, req.Agreed)
	for _, p := range waiting {
		resp.Waiting = append(resp.Waiting, p.String())
	}
	return resp, withTransientCode(err)
}

// requireErasures is like syncErasures, for a checkpoint or a switch-over. It ignores the failure of a source that has
// never responded with a list, so that another product which mishandles the request holds nothing up.
func (w *work) requireErasures(ctx context.Context) (waiting []partition, _ error) {
	waiting, canErase, err := w.syncErasures(ctx, nil)
	if !canErase {
		return nil, ctx.Err()
	}
	return waiting, err
}

// whyErasuresWait returns why a switch-over would bring back records that the source has erased.
func (p *promotion) whyErasuresWait(ctx context.Context) (reasons []string) {
	waiting, err := p.requireErasures(ctx)
	if err != nil {
		return []string{err.Error()}
	}
	var names []string
	for _, part := range waiting {
		if slices.Contains(idsOf(p.mirrors()), part.id.ID) {
			names = append(names, part.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{listed(names) + ": the source's erasures have yet to be applied"}
}

// syncErasures commits the source's erasures for all records that have been copied. It returns the partitions that may
// still have erased records, because their leaders are not ready. agreed is as in standbyop.ErasuresRequest.
func (w *work) syncErasures(
	ctx context.Context, agreed map[string][]model.Offset,
) (waiting []partition, canErase bool, _ error) {
	if err := w.erasing.lock(ctx); err != nil {
		return nil, true, err
	}
	defer w.erasing.unlock()
	r := &w.erasures
	if r.source != w.def.SourceID {
		*r = erasureRounds{source: w.def.SourceID}
	}
	if err := w.listErasures(ctx); err != nil || len(r.list.Erasures) == 0 {
		return nil, r.canErase, err
	}
	parts, examined := erasedCopies(r.list, w.topics())
	states := make([]copyState, len(parts))
	for i, c := range parts {
		states[i] = copyState{id: c.id, epoch: c.epoch, isStopped: c.Stop != nil}
	}
	r.examined = examined
	if r.backlogs != nil && len(r.backlogs) == 0 && slices.Equal(states, r.partitions) {
		return nil, true, nil
	}

	r.backlogs = nil
	translators, err := w.translators(ctx, parts, agreed)
	if err != nil {
		return nil, true, err
	}
	round := translateAll(parts, translators, erasure.Select(w.broker.Image(), erasure.ListRequest{}, nil))
	if err := w.commitErasures(ctx, round.missing); err != nil {
		return nil, true, err
	}
	r.backlogs = round.backlogs
	r.partitions = states
	return round.waiting, true, nil
}

// listErasures updates the list of the source's erasures. The caller holds the lock erasing.
func (w *work) listErasures(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	r := &w.erasures
	list, canErase, err := copier.ListErasures(ctx, w.source, erasure.ListRequest{Unless: r.list.Version})
	if err != nil {
		return err
	}
	r.canErase = canErase
	if list.Version != r.list.Version {
		r.list = list
		r.backlogs = nil
	}
	return nil
}

// translators returns a translator for each partition whose leaders respond in both clusters.
func (w *work) translators(
	ctx context.Context, parts []*erasedCopy, agreed map[string][]model.Offset,
) (map[*erasedCopy]translator, error) {
	if len(parts) == 0 {
		return map[*erasedCopy]translator{}, nil
	}
	topics := map[model.UUID]string{}
	for _, c := range parts {
		topics[c.id.ID] = c.topic
	}
	// The copies come first, so that the source's epochs include the copied records' epochs.
	req := pollRequest{Standby: w.name, Replicas: slices.Collect(maps.Keys(topics)), OnlyLeaders: true, Epochs: true}
	all := w.poll(ctx, req)
	histories, err := w.sourceHistories(ctx, parts, slices.Sorted(maps.Values(topics)))
	if err != nil {
		return nil, err
	}
	translators := map[*erasedCopy]translator{}
	for _, c := range parts {
		leader, isLed := all.leader(c.partition)
		if !isLed || leader.History == nil || histories[c] == nil {
			continue
		}
		t := translator{local: *leader.History, source: *histories[c], end: leader.History.End}
		t.position = w.positionOf(c, t.local, all)
		t.isFinal = c.isPromoted || c.Stop != nil
		switch {
		case c.isPromoted && c.Handover == nil: // the partition was added after the promotion
			t.end = 0
		case c.isPromoted:
			t.end = min(t.end, c.Handover.End)
		case c.Stop != nil:
			t.agreed = max(c.Stop.Agreed, 0)
		}
		if known := agreed[c.topic]; c.isPromoted && int(c.id.Partition) < len(known) {
			t.agreed = known[c.id.Partition]
		}
		translators[c] = t
	}
	return translators, nil
}

// positionOf returns the latest offset of a copy at which the source's leader epoch is known.
func (w *work) positionOf(c *erasedCopy, local copies.History, all polled) fetch.Position {
	if r, found := all.report(c.partition); found && r.Validated && r.Position.Epoch != fetch.NoEpoch {
		return r.Position
	}
	saved, found := entryOf(w.store.Last(w.name), c.id)
	if !found {
		return fetch.At(0)
	}
	// The checkpoint says nothing about the offsets that later leaders have copied again.
	for _, e := range local.Epochs {
		if saved.NextEpoch > 0 && e.Epoch >= saved.NextEpoch {
			saved.Position.Offset = min(saved.Position.Offset, int64(e.Start))
		}
	}
	return saved.Position
}

// sourceHistories asks the source's leaders for their epochs. It leaves out the partitions for which that fails, so
// that one broker that is down does not delay the others.
func (w *work) sourceHistories(
	ctx context.Context, parts []*erasedCopy, topics []string,
) (map[*erasedCopy]*copies.History, error) {
	source, err := describeSource(ctx, w.source, topics...)
	if err != nil {
		return nil, err
	}
	if source.id != w.def.SourceID {
		return nil, fmt.Errorf("%w: its ID is %s, and not %s", errOtherCluster, source.id, w.def.SourceID)
	}
	byLeader := map[int32][]*erasedCopy{}
	for _, c := range parts {
		if leaders := source.topics[c.topic].leaders; int(c.id.Partition) < len(leaders) {
			byLeader[leaders[c.id.Partition].ID] = append(byLeader[leaders[c.id.Partition].ID], c)
		}
	}
	delete(byLeader, fetch.NoLeader)

	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	histories := map[*erasedCopy]*copies.History{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for leader, led := range byLeader {
		for some := range slices.Chunk(led, copies.MaxEntries) {
			asking.Go(func() {
				found := w.askEpochs(ctx, leader, some, source)
				mu.Lock()
				defer mu.Unlock()
				for i, h := range found[:min(len(found), len(some))] {
					histories[some[i]] = h
				}
			})
		}
	}
	asking.Wait()
	return histories, nil
}

// askEpochs returns the response of one leader in the source, or nil.
func (w *work) askEpochs(
	ctx context.Context, leader int32, parts []*erasedCopy, source sourceMetadata,
) []*copies.History {
	var req copies.EpochsRequest
	for _, c := range parts {
		req.Partitions = append(req.Partitions, copies.Led{
			ID:    model.TopicIDPartition{ID: c.sourceID, Partition: c.id.Partition},
			Epoch: model.Epoch(source.topics[c.topic].leaders[c.id.Partition].Epoch),
		})
	}
	// After an error, the partitions count as unchecked, and the next round asks again.
	resp, _ := operation.Call[copies.EpochsResponse](ctx, w.source.Broker(int(leader)), copies.EpochsOperation, req)
	return resp.Histories
}

// An erasureRound is the result of translating all erasures of a source.
type erasureRound struct {
	missing  map[erasure.ID][]erasure.Partition // from this cluster's metadata
	backlogs map[erasure.ID]map[model.UUID]copies.State
	waiting  []partition
}

// translateAll translates the erasures of some partitions. local has this cluster's erasures.
func translateAll(parts []*erasedCopy, translators map[*erasedCopy]translator, local erasure.List) erasureRound {
	type key struct {
		erasure   erasure.ID
		partition model.TopicIDPartition
	}
	have := map[key]erasure.Partition{}
	for _, e := range local.Erasures {
		for _, p := range e.Partitions {
			have[key{e.ID, model.TopicIDPartition{ID: p.TopicID, Partition: p.Index}}] = p
		}
	}
	round := erasureRound{
		missing:  map[erasure.ID][]erasure.Partition{},
		backlogs: map[erasure.ID]map[model.UUID]copies.State{},
	}
	for _, c := range parts {
		t, isKnown := translators[c]
		waits := !isKnown
		for id, part := range c.erasures {
			var missing erasure.Partition
			left := unchecked
			if isKnown {
				missing, left = t.translatePartition(part, have[key{id, c.id}])
			}
			if len(missing.Ranges)+len(missing.Tombstones) > 0 {
				missing.TopicID = c.id.ID
				missing.Index = c.id.Partition
				round.missing[id] = append(round.missing[id], missing)
			}
			round.noteBacklog(id, c, left)
			waits = waits || left == unchecked
		}
		if waits {
			round.waiting = append(round.waiting, c.partition)
		}
	}
	return round
}

func (r *erasureRound) noteBacklog(id erasure.ID, c *erasedCopy, left backlog) {
	if left == translated {
		return
	}
	if r.backlogs[id] == nil {
		r.backlogs[id] = map[model.UUID]copies.State{}
	}
	switch {
	case left == undecided && c.isPromoted:
		r.backlogs[id][c.sourceID] = copies.Promoted
	case left == undecided:
		r.backlogs[id][c.sourceID] = copies.Stopped
	case r.backlogs[id][c.sourceID] == "": // a state that needs an operator comes first
		r.backlogs[id][c.sourceID] = copies.Copying
	}
}

// commitErasures needs no write lock. A leader epoch and an offset name the same record whatever has happened since.
func (w *work) commitErasures(ctx context.Context, missing map[erasure.ID][]erasure.Partition) error {
	if len(missing) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	for _, id := range slices.Sorted(maps.Keys(missing)) {
		e := erasure.Erasure{ID: id, Partitions: missing[id]}
		for _, part := range e.Split() {
			if err := w.broker.AddErasure(ctx, part); err != nil {
				return fmt.Errorf("repeating the source's erasure %s: %w", id, err)
			}
		}
		w.log.Info("erasing records that the source has erased", "erasure", string(id), "records", e.Records())
	}
	return w.awaitMetadata(ctx)
}
