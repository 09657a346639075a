package sim

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

// adminTimeout is how long Kafka's admin client waits for a request by default.
const adminTimeout = 30 * time.Second

// TestOrdinaryDays checks invariants S22 and S23, while one node at a time is stopped, killed or drained, and while
// partitions are reassigned.
func TestOrdinaryDays(t *testing.T) {
	n := 40
	if suite.Race {
		n = 1
	} else if !suite.Full() {
		n = 2 // a seed has every kind of event, and takes about five seconds of CPU time
	}
	runSeeds(t, seed.Each(n), func(w *world) { (&ordinaryDay{world: w}).simulate() })
}

// An ordinaryDay is a simulation in which a majority is healthy, and enough replicas are in sync, at all times.
type ordinaryDay struct {
	*world
	workload []worker
	// startWorkload is first called during an event, so the coordinators' topics are created during that event.
	startWorkload func()
	operators     int // the number of admin clients so far
}

func (d *ordinaryDay) simulate() {
	d.requestTimeout = adminTimeout
	d.startAll()
	d.within(time.Minute, "all brokers to serve", d.unfenced)
	for _, topic := range []string{"p", "x", "y"} {
		if err := d.create(topic, 3); err != nil {
			d.violation("S22: creating %s: %v", topic, err)
		}
	}
	d.within(time.Minute, "configuring the share group", func() string { return d.configureShareGroup("earliest") })

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var running sync.WaitGroup
	d.workload = d.workers()
	d.startWorkload = sync.OnceFunc(func() {
		for _, x := range d.workload {
			running.Go(func() { x.run(ctx) })
		}
	})
	events := []func(){d.restart, d.restart, d.restart, d.kill, d.drain, d.move}
	for _, i := range d.rng.Perm(len(events)) {
		if d.t.Failed() || !d.within(time.Minute, "all in sync", d.inSync) {
			break
		}
		events[i]()
	}
	stop()
	running.Wait()
	if !d.t.Failed() {
		d.verify(d.workload)
	}
}

// dispensableHost returns a host without which the controllers have a majority. Every other time, that is the active
// controller if possible.
func (d *ordinaryDay) dispensableHost() *host {
	isVoter := func(h *host) bool { return strings.Contains(h.roles, "controller") }
	if count(d.hosts, isVoter) == 1 {
		return oneOf(d.world, d.brokers()...)
	}
	if active := d.activeController().id; d.rng.IntN(2) == 0 && active != model.NoNode {
		return d.host(active)
	}
	return oneOf(d.world, d.hosts...)
}

func (d *ordinaryDay) restart() {
	h := d.dispensableHost()
	d.during(fmt.Sprintf("node %d stops", h.id), h.stop)
	d.bringBack(h)
}

// kill has no admin request in flight. As in Kafka, a crash can lose the response to a change that has been made.
func (d *ordinaryDay) kill() {
	h := d.dispensableHost()
	h.crash(d.crashRand())
	d.during(fmt.Sprintf("node %d is killed", h.id), func() {})
	d.bringBack(h)
}

func (d *ordinaryDay) bringBack(h *host) {
	d.during(fmt.Sprintf("node %d starts", h.id), func() {
		if !h.open(time.Minute) {
			d.violation("S8: node %d does not start", h.id)
		}
	})
}

// drain does nothing in a cluster whose three brokers are all needed for three replicas.
func (d *ordinaryDay) drain() {
	if len(d.brokers()) > 3 {
		h := oneOf(d.world, d.brokers()...)
		d.during(fmt.Sprintf("node %d is drained", h.id), func() { d.setRebalanceTask(h, "drain") })
	}
}

func (d *ordinaryDay) move() { d.during("a partition is reassigned", d.reassign) }

// during runs an event while admin clients work, and then waits for the progress of every other client.
func (d *ordinaryDay) during(what string, event func()) {
	d.note("EVENT %s", what)
	ctx, eventDone := context.WithCancel(context.Background())
	var operating sync.WaitGroup
	for range 3 {
		d.operators++
		c := d.client(context.Background(), fmt.Sprint("operator", d.operators))
		operating.Go(func() {
			defer c.close()
			// The last round starts after the event. A slow event gets growing pauses, which bound the work.
			for round, last := 0, false; !last && !d.t.Failed(); round++ {
				last = ctx.Err() != nil
				c.changeTopic(what, fmt.Sprint(c.name, "-", round))
				time.Sleep(time.Duration(round*round) * time.Millisecond / 4)
			}
		})
	}
	d.admin.pause(15 * time.Millisecond) // the event meets the requests at a random point
	event()
	eventDone()
	operating.Wait()

	d.startWorkload()
	d.awaitProgress("S23: the progress of all clients after "+what, d.workload)
}

// changeTopic creates a topic with three replicas, adds a partition, changes a config and deletes the topic.
func (c *client) changeTopic(event, topic string) {
	timeout := int32(adminTimeout.Milliseconds())
	mustSucceed(c, event, 7, &kmsg.CreateTopicsRequest{
		TimeoutMillis: timeout,
		Topics:        []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: 3}},
	}, func(r *kmsg.CreateTopicsResponse) int16 { return r.Topics[0].ErrorCode })
	mustSucceed(c, event, 3, &kmsg.CreatePartitionsRequest{
		TimeoutMillis: timeout,
		Topics:        []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 2}},
	}, func(r *kmsg.CreatePartitionsResponse) int16 { return r.Topics[0].ErrorCode })
	mustSucceed(c, event, 1, &kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: topic,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("-1")}},
		}},
	}, func(r *kmsg.IncrementalAlterConfigsResponse) int16 { return r.Resources[0].ErrorCode })
	mustSucceed(c, event, 5, &kmsg.DeleteTopicsRequest{TimeoutMillis: timeout, TopicNames: []string{topic}},
		func(r *kmsg.DeleteTopicsResponse) int16 { return r.Topics[0].ErrorCode })
}

// mustSucceed checks invariant S22 for one request. Like Kafka's admin client, it repeats the request only after a
// failed connection or NOT_CONTROLLER.
func mustSucceed[R kmsg.Response](c *client, event string, version int16, req kmsg.Request, code func(R) int16) {
	for end := time.Now().Add(adminTimeout); !c.w.t.Failed(); time.Sleep(time.Millisecond) {
		addr := c.anyBroker()
		resp, err := one[R](c, addr, version, req)
		repeats := err != nil || code(resp) == kerr.NotController.Code
		if err == nil {
			err = codeOf(code(resp))
		}
		if err == nil {
			return
		}
		if !repeats || time.Now().After(end) {
			c.w.violation("S22: while %s, %s at %s fails: %v", event, kmsg.NameForKey(req.Key()), addr, err)
		}
	}
}
