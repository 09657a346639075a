package api

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/retry"
)

// awaitsHeldTopics reports whether this listener waits for a name that is held back. A broker does that instead of
// the controller, whose connection carries the requests of all clients. But Apache Kafka and earlier releases would
// pass the error on to clients that do not retry it.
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
		// The response with the cause must arrive before the client's own timeout.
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
		req.Topics = slices.DeleteFunc(slices.Clone(req.Topics), func(t kmsg.CreateTopicsRequestTopic) bool {
			return held[t.Topic] == nil
		})
		c.msg = &req
		again, err := c.forwardWithTimeout(int32(time.Until(deadline).Milliseconds()))
		if err != nil { // this attempt may have created the topics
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
