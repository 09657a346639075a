package node_test

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestANewLogIsFirstCheckedForExpiredProducersAfterOneInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSkewedFleet(t, 1, map[string]string{
			"log.initial.task.delay.ms":                "30000",
			"producer.id.expiration.ms":                "1000",
			"producer.id.expiration.check.interval.ms": "60000",
			"transaction.state.log.replication.factor": "1",
			"transaction.state.log.min.isr":            "1",
			"transaction.state.log.num.partitions":     "1",
		})
		c := f.topic("t", []int32{1})
		producer := c.begin("idle")
		if sent, ended := producer.send("t", "a"), producer.end(true); sent != 0 || ended != 0 {
			t.Fatalf("send: error %d; commit: error %d", sent, ended)
		}

		time.Sleep(50 * time.Second)
		if n := len(c.producers("t").ActiveProducers); n != 1 {
			t.Fatalf("before the log has been open for one interval, it has %d producers, want 1", n)
		}
		time.Sleep(time.Minute)
		if n := len(c.producers("t").ActiveProducers); n != 0 {
			t.Fatalf("after the next check, the log has %d producers, want 0", n)
		}
	})
}
