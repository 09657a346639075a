package controller

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/image"
)

// The balancer moves replicas when a cluster grows or shrinks. Its tasks are stored in the metadata
// as broker configs, so administrators can view, set and cancel them, and they survive a controller
// failover:
//
//	ottla.rebalance.task=fill    the broker receives its share of replicas; set when a new
//	                             broker first registers, deleted once it has its share
//	ottla.rebalance.task=drain   the broker gives up all replicas and receives none, until
//	                             the config is changed
//
// While any task exists, replicas on unregistered brokers are moved too, so a new broker replaces
// one that was permanently lost.
//
// balance.Plan chooses the moves. The balancer starts a few at a time as ordinary reassignments, so the new
// replica is in sync before the old one is removed. It starts none while a user's reassignment is
// running, and skips under-replicated partitions. It does nothing if the cluster has an Apache
// Kafka broker, whose administrators do not expect automatic moves.
const (
	balanceKey  = "ottla.rebalance.enable"
	parallelKey = "ottla.rebalance.parallel"
)

// These are the intervals at which the balancer runs while a broker has a rebalance task: short
// while replica moves are in progress, long otherwise. A finished move or a new task triggers a run
// immediately.
const (
	balanceEvery = time.Second
	balanceIdle  = 5 * time.Second
)

// balancer is the balancer's in-memory state.
type balancer struct {
	tasks bool // some broker has a rebalance task
	// at is the time of the next run. A time in the past means immediately.
	at time.Time
	// moving holds the unfinished reassignments that the balancer started.
	moving map[model.TopicIDPartition]bool
}

// activate resets the balancer when this controller becomes active. Ongoing reassignments that
// serve a broker's rebalance task are assumed to have been started by the previous controller's
// balancer. Treating them as a user's would block the balancer forever if their target broker was
// lost along with that controller.
func (b *balancer) activate(env Env) {
	b.moving = map[model.TopicIDPartition]bool{}
	b.tasks = hasTasks(env.Image)
	b.at = env.Now
	if !b.tasks {
		return
	}
	for t := range env.Image.Topics() {
		for id, p := range t.Partitions() {
			if Balances(env.Image, p) {
				b.moving[model.TopicIDPartition{ID: t.ID, Partition: id}] = true
			}
		}
	}
}

// replay schedules a run if a delta affects the balancer.
func (b *balancer) replay(d *image.Delta) {
	for res := range d.Configs {
		if res.Type == image.BrokerConfig {
			b.tasks = hasTasks(d.To)
			b.at = time.Unix(0, 0)
			break
		}
	}
	if len(d.Brokers) > 0 { // a target broker may have become available
		b.at = time.Unix(0, 0)
	}
	for tp := range b.moving {
		t := d.Topics[tp.ID]
		if t == nil {
			continue
		}
		if _, touched := t.Partitions[tp.Partition]; !touched {
			continue
		}
		if topic, ok := d.To.TopicByID(tp.ID); ok {
			if p, ok := topic.Partition(tp.Partition); ok && moving(p) {
				continue
			}
		}
		delete(b.moving, tp)
		b.at = time.Unix(0, 0)
	}
}

// Task returns a broker's rebalance task, or "" if it has none.
func Task(img *image.Image, id model.NodeID) string {
	return img.Config(image.ConfigResource{Type: image.BrokerConfig, Name: strconv.Itoa(int(id))})[balance.TaskKey]
}

func hasTasks(img *image.Image) bool {
	for b := range img.Brokers() {
		if Task(img, b.ID) != "" {
			return true
		}
	}
	return false
}

// fillTaskRecord returns the record that gives a new broker the fill task, or nil if there are no
// topics or the balancer is disabled.
func (c *Controller) fillTaskRecord(img *image.Image, id model.NodeID) record.Metadata {
	if img.NumTopics() == 0 || !c.balances(img) {
		return nil
	}
	return configRecord(taskOf(id), balance.TaskKey, balance.TaskFill)
}

func taskOf(id model.NodeID) image.ConfigResource {
	return image.ConfigResource{Type: image.BrokerConfig, Name: strconv.Itoa(int(id))}
}

// balances reports whether the balancer is enabled.
func (c *Controller) balances(img *image.Image) bool {
	if v, set := img.Config(image.ConfigResource{Type: image.BrokerConfig})[balanceKey]; set {
		return IsTrue(v)
	}
	return c.cfg.Balance
}

// parallel returns how many partitions the balancer moves at a time.
func (c *Controller) parallel(img *image.Image) int {
	if n, ok := parseInt(img.Config(image.ConfigResource{Type: image.BrokerConfig})[parallelKey]); ok {
		return int(max(1, min(n, maxRebalance)))
	}
	return max(1, c.cfg.BalanceParallel)
}

// balance runs the balancer if it is due.
func (c *Controller) balance(env Env) []Result {
	b := &c.balancer
	if !b.tasks || env.Now.Before(b.at) {
		return nil
	}
	b.at = env.Now.Add(balanceIdle)
	img := env.Image
	if !c.balances(img) || !allOttla(img) {
		return nil
	}
	if len(b.moving) > 0 {
		b.at = env.Now.Add(balanceEvery)
	}
	recs := c.cancelStalled(img)
	free := c.parallel(img) - len(b.moving)
	seats := PlanBrokers(img)
	parts, external := c.survey(img)
	if len(recs) > 0 || external || free <= 0 {
		return results(recs)
	}
	for _, m := range balance.Plan(seats, parts, free) {
		r, e := c.reassign(img, m.TopicPartition, ids(m.To), true)
		if e != nil || r == nil {
			continue
		}
		recs = append(recs, r)
		if m.Copies() > 0 {
			t, _ := img.Topic(m.Topic)
			b.moving[model.TopicIDPartition{ID: t.ID, Partition: m.Partition}] = true
		}
	}
	if len(recs) > 0 {
		b.at = env.Now.Add(balanceEvery)
		return results(recs)
	}
	if recs = c.takeOver(img); len(recs) == 0 && len(b.moving) == 0 {
		recs = finished(seats, parts)
	}
	return results(recs)
}

func results(recs []record.Metadata) []Result {
	if len(recs) == 0 {
		return nil
	}
	return []Result{{Records: recs}}
}

// allOttla reports whether every registered broker runs Ottla.
func allOttla(img *image.Image) bool {
	for b := range img.Brokers() {
		if !fastHeartbeats(b) {
			return false
		}
	}
	return true
}

// PlanBrokers returns the brokers of an image as input for balance.Plan.
func PlanBrokers(img *image.Image) []balance.Broker {
	var out []balance.Broker
	for b := range img.Brokers() {
		task := Task(img, b.ID)
		s := balance.Broker{
			ID:    b.ID,
			Open:  !b.Fenced && !b.InControlledShutdown && !allCordoned(b),
			Fill:  task == balance.TaskFill,
			Drain: task == balance.TaskDrain,
		}
		if b.Rack != nil {
			s.Rack = "=" + *b.Rack // the prefix distinguishes a rack named "" from no rack
		}
		out = append(out, s)
	}
	return out
}

// survey returns the partitions as input for balance.Plan, using the target replicas of those being
// reassigned. external is true if a reassignment is running that the balancer did not start.
func (c *Controller) survey(img *image.Image) (parts []balance.Placement, external bool) {
	for t := range img.Topics() {
		for id, p := range t.Partitions() {
			placed := balance.Placement{
				TopicPartition: model.TopicPartition{Topic: t.Name, Partition: id},
				Replicas:       p.Replicas,
			}
			placed.Fixed = p.Leader == noLeader || slices.ContainsFunc(p.Replicas, func(r model.NodeID) bool {
				return !slices.Contains(p.ISR, r) && registered(img, r)
			})
			if moving(p) {
				placed.Replicas = without(p.Replicas, p.Removing...)
				placed.Fixed = true
				external = external || !c.balancer.moving[model.TopicIDPartition{ID: t.ID, Partition: id}]
			}
			parts = append(parts, placed)
		}
	}
	return parts, external
}

// moving reports whether the partition is being reassigned.
func moving(p *image.Partition) bool { return len(p.Adding)+len(p.Removing) > 0 }

func registered(img *image.Image, id model.NodeID) bool {
	_, ok := img.Broker(id)
	return ok
}

// Balances reports whether a partition is being reassigned because of a broker's rebalance task
// (fill or drain), or to move it off an unregistered broker.
func Balances(img *image.Image, p *image.Partition) bool {
	return slices.ContainsFunc(p.Adding, func(id model.NodeID) bool { return Task(img, id) == balance.TaskFill }) ||
		slices.ContainsFunc(p.Removing, func(id model.NodeID) bool {
			return Task(img, id) == balance.TaskDrain || !registered(img, id)
		})
}

// cancelStalled cancels replica moves to brokers that are no longer active. Other brokers take
// those replicas, and the inactive brokers receive their share when they return.
func (c *Controller) cancelStalled(img *image.Image) (recs []record.Metadata) {
	for _, tp := range slices.SortedFunc(maps.Keys(c.balancer.moving), compareIDs) {
		t, ok := img.TopicByID(tp.ID)
		if !ok {
			delete(c.balancer.moving, tp)
			continue
		}
		p, ok := t.Partition(tp.Partition)
		if !ok || !slices.ContainsFunc(p.Adding, func(id model.NodeID) bool { return !active(img, id) }) {
			continue
		}
		r, e := c.reassign(img, model.TopicPartition{Topic: t.Name, Partition: tp.Partition}, nil, false)
		if e == nil && r != nil {
			recs = append(recs, r)
		}
	}
	return recs
}

// takeOver runs a preferred leader election for partitions whose preferred leader is a broker that
// is being filled with replicas (ottla.rebalance.task=fill).
func (c *Controller) takeOver(img *image.Image) (recs []record.Metadata) {
	for b := range img.Brokers() {
		if Task(img, b.ID) != balance.TaskFill {
			continue
		}
		for tp, p := range img.PartitionsOn(b.ID) {
			if p.Replicas[0] != b.ID || p.Leader == b.ID || moving(p) || !slices.Contains(p.ISR, b.ID) ||
				len(recs) == maxRebalance {
				continue
			}
			t, _ := img.TopicByID(tp.ID)
			if r, e := c.electOne(img, t, tp.Partition, preferred); e == nil && r != nil {
				recs = append(recs, r)
			}
		}
	}
	return recs
}

// finished removes the fill task from brokers that have received their share of replicas. The task
// stays while moves are only waiting for under-replicated partitions to recover.
func finished(seats []balance.Broker, parts []balance.Placement) (recs []record.Metadata) {
	all := slices.Clone(parts)
	for i := range all {
		all[i].Fixed = false
	}
	if len(balance.Plan(seats, all, 1)) > 0 {
		return nil
	}
	for _, s := range seats {
		if s.Fill && s.Open {
			r := configRecord(taskOf(s.ID), balance.TaskKey, "")
			r.Value = nil
			recs = append(recs, r)
		}
	}
	return recs
}

func compareIDs(a, b model.TopicIDPartition) int {
	return cmp.Or(slices.Compare(a.ID[:], b.ID[:]), cmp.Compare(a.Partition, b.Partition))
}
