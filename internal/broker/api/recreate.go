package api

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/retry"
)

// Say a client deletes the topic orders and creates it again at once, while broker 3 has not yet learned of the
// deletion. Broker 3 would go on acknowledging writes to the old topic, and they would be lost. The controller
// therefore holds the name back: it responds to CreateTopics with LEADER_NOT_AVAILABLE until no broker can still serve
// the old topic. That takes milliseconds, or some seconds if a broker is silent.
//
// Clients do not retry that error, so the CreateTopics handler retries for them.

// awaitsHeldTopics reports whether this listener does the retrying.
//
// Normally the client's broker does, because a wait on the controller would block the connection that carries the
// forwarded requests of all the broker's clients. But Apache Kafka's brokers would pass the error on. While such a
// broker is running, the controller's listener retries forwarded requests itself.
func (c call) awaitsHeldTopics() bool {
	forwarded := c.sender != nil
	return !c.onController() || forwarded && !controller.AllBrokersAwaitNames(c.image())
}

// awaitHeldTopics repeats the creation of the topics that the controller holds back because a broker may still
// serve a deleted topic of the same name, and updates resp.
func (c call) awaitHeldTopics(req kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse, deadline time.Time) {
	backoff := retry.Backoff{First: 2 * time.Millisecond, Max: 200 * time.Millisecond}
	for {
		held := make(map[string]*kmsg.CreateTopicsResponseTopic)
		for i, t := range resp.Topics {
			if t.ErrorCode == kerr.LeaderNotAvailable.Code {
				held[t.Topic] = &resp.Topics[i]
			}
		}
		// Stop a little early, so that the controller's explanation reaches the client before the client's own timeout.
		if len(held) == 0 || time.Until(deadline) < 2*backoff.Max {
			return
		}
		c.usage.exclude(func() { _ = backoff.Wait(c.s.ctx) })
		if c.s.ctx.Err() != nil { // this node is stopping, and NOT_CONTROLLER makes the client ask another
			for _, result := range held {
				result.ErrorCode = kerr.NotController.Code
			}
			return
		}
		// Repeat only the held topics; a topic that was created would fail as already existing. The slice is cloned
		// because the caller's request shares it.
		req.Topics = slices.DeleteFunc(slices.Clone(req.Topics), func(t kmsg.CreateTopicsRequestTopic) bool {
			return held[t.Topic] == nil
		})
		c.msg = &req
		again, err := c.forwardWithTimeout(int32(time.Until(deadline).Milliseconds()))
		// This attempt may have created the topics, so the earlier rejection no longer applies.
		if err != nil {
			for _, result := range held {
				result.ErrorCode = code(err)
				result.ErrorMessage = errorMessage(err)
			}
			return
		}
		created := again.(*kmsg.CreateTopicsResponse)
		resp.ThrottleMillis = max(resp.ThrottleMillis, created.ThrottleMillis)
		for _, t := range created.Topics {
			if result := held[t.Topic]; result != nil {
				*result = t
			}
		}
	}
}
