package node_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/sys/vfs"
)

// The port is bound before the broker is unfenced. A client that connects in between waits and is
// then served by a fully started broker, or reconnects if the start is slow.
func TestAnEarlyClientIsServedByAFullyStartedBroker(t *testing.T) {
	disk := vfs.NewMem()
	for range 20 {
		f := newFixture(t, disk, nil)
		failed := make(chan int16, 1)
		go func() {
			for {
				nc, err := f.net.Dial(context.Background(), "10.0.0.1", "127.0.0.1:9092")
				if err != nil {
					continue // not bound yet
				}
				c := wire.NewClient(nc, wire.ClientConfig{})
				defer c.Close()
				req := kmsg.NewPtrCreateTopicsRequest()
				topic := kmsg.NewCreateTopicsRequestTopic()
				topic.Topic = "early"
				topic.NumPartitions = 1
				topic.ReplicationFactor = 1
				req.Topics = append(req.Topics, topic)
				req.TimeoutMillis = 10000
				req.ValidateOnly = true
				req.SetVersion(7)
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				resp, err := c.Do(ctx, req)
				if errors.Is(err, wire.ErrBroken) {
					continue
				}
				if err != nil {
					t.Error(err)
					failed <- -1
					return
				}
				failed <- resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode
				return
			}
		}()
		f.start()
		if code := <-failed; code != 0 {
			t.Errorf("creating a topic: error %d", code)
		}
		f.stop()
	}
}
