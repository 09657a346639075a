package controller

import (
	"maps"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// This file keeps the two kinds of bookkeeping that the balancer (balance.go) stores in the metadata.
//
// A pin marks a partition whose replicas an operator has chosen. Without it, an operator could put orders-0 on brokers
// 1 and 2 on purpose, and the balancer would move it away again because both are in one rack.
//
// A note is a temporary fact about moves in progress that must survive a controller failover. For example, a client
// sets a replication throttle for its reassignment and exits. A note makes whichever controller is active remove the
// throttle when the moves have ended. Package balance defines how both are stored.

// pinRecords returns the records that pin count new partitions, starting at first.
func pinRecords(topic model.UUID, first, count int) (recs []record.Metadata) {
	for i := range count {
		recs = append(recs, balance.PinRecord(topic, int32(first+i), true))
	}
	return recs
}

// reassignForClient is reassign for a client's request. It also pins the partition, even if the request
// cancels a move or changes nothing: otherwise the balancer would start a cancelled repair again.
func (c *Controller) reassignForClient(
	img *image.Image, tp model.TopicPartition, target []int32, sameFactor bool, intent balance.Intent,
) (recs []record.Metadata, e *apiError) {
	t, p, e := findPartition(img, tp)
	if e != nil {
		return nil, e
	}
	pin := balance.PinsOf(img, t).Of(tp.Partition)
	if intent.Unpin {
		if pin != balance.Unpinned {
			recs = append(recs, balance.PinRecord(t.ID, tp.Partition, false))
		}
		return recs, nil
	}
	change, e := c.reassign(img, tp, target, sameFactor)
	if e == nil {
		e = c.storedPolicies(img).checkReassignment(t, tp.Partition, target)
	}
	if e != nil {
		return nil, e
	}
	if change != nil {
		recs = append(recs, change)
	}
	// If a program has computed the brokers, there is no operator's choice to protect.
	if !intent.Computed && pin != balance.Pinned {
		recs = append(recs, balance.PinRecord(t.ID, tp.Partition, true))
	}
	if intent.Computed {
		recs = append(recs, endElastic(img, t, p, target)...)
	}
	// The move is now the client's, so the balancer must not cancel it.
	delete(c.balancer.moving, model.TopicIDPartition{ID: t.ID, Partition: tp.Partition})
	return recs, nil
}

// noteThrottles returns the records that make the balancer remove throttles when the moves have ended.
func (c *Controller) noteThrottles(env Env, throttles []balance.Throttle) (recs []record.Metadata) {
	for _, t := range throttles {
		if isSet(env.Image, t) {
			recs = append(recs, balance.ThrottleNote(t).Set("true"))
		}
	}
	// Disk reports from before this request cannot show that its moves between log directories have ended.
	c.balancer.repairs.sawMove(env)
	return recs
}

// isSet reports whether t names a throttle config that currently has a value.
func isSet(img *image.Image, t balance.Throttle) bool {
	res, valid := t.ConfigResource()
	return valid && img.Config(res)[t.Key] != ""
}

// sweepNotes removes the notes that have served their purpose, and the throttles that they name. external is set while
// a client's reassignment is running.
func (c *Controller) sweepNotes(env Env, brokers []balance.Broker, external bool) (recs []record.Metadata) {
	needed := map[balance.Note]bool{}
	copying := map[string]bool{}
	for _, b := range brokers {
		needed[balance.JoiningNote(b.ID)] = b.Fill
		needed[balance.NewcomerNote(b.ID)] = !b.Drain
		copying[strconv.Itoa(int(b.ID))] = !c.balancer.repairs.quiet(env.Now, b.ID)
	}
	for tp := range c.balancer.moving {
		needed[balance.RepairNote(tp)] = true
	}
	notes := balance.Notes(env.Image)
	slices.Sort(notes)
	for _, note := range notes {
		if t, ok := note.Throttle(); ok && isSet(env.Image, t) {
			// All reassignments share a broker's throttle rates, so the throttles stay until the last reassignment has
			// ended. Moves within a broker show only in its disk reports.
			if external || t.Key == balance.DirRateKey && copying[t.Resource] {
				continue
			}
			res, _ := t.ConfigResource()
			recs = append(recs, res.Record(t.Key, nil))
		}
		if !needed[note] {
			recs = append(recs, note.Remove())
		}
	}
	return recs
}

// sweepPins removes the pins of deleted topics that cannot be undeleted.
func sweepPins(img *image.Image) (recs []record.Metadata) {
	for res, values := range img.Configs() {
		if topic, ok := res.TopicID(pseudotopic.Pins); !ok || !trash.Gone(img, topic) {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(values)) {
			recs = append(recs, res.Record(key, nil))
		}
	}
	return recs
}
