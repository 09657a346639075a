package node_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// limit sets a quota for a user, a client ID or both. "" omits that component, and "*" means the
// default. A value of 0 removes the quota.
func (c client) limit(user, clientID, key string, value float64) {
	c.t.Helper()
	req := kmsg.NewPtrAlterClientQuotasRequest()
	e := kmsg.NewAlterClientQuotasRequestEntry()
	for _, part := range [][2]string{{"user", user}, {"client-id", clientID}} {
		if part[1] == "" {
			continue
		}
		p := kmsg.NewAlterClientQuotasRequestEntryEntity()
		p.Type = part[0]
		if part[1] != "*" {
			p.Name = &part[1]
		}
		e.Entity = append(e.Entity, p)
	}
	op := kmsg.NewAlterClientQuotasRequestEntryOp()
	op.Key = key
	op.Value = value
	op.Remove = value == 0
	e.Ops = append(e.Ops, op)
	req.Entries = append(req.Entries, e)
	if got := do[*kmsg.AlterClientQuotasResponse](c, req, 1).Entries[0]; got.ErrorCode != 0 {
		c.t.Fatalf("quota %s: error %d", key, got.ErrorCode)
	}
}

// took runs f and returns the elapsed time.
func took(f func()) time.Duration {
	begin := time.Now()
	f()
	return time.Since(begin)
}

// KIP-219: the response is sent immediately with the throttle time, and the connection is muted for
// that long, including for requests that were already pipelined.
func TestProducerOverItsQuotaWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, nil)
		c := f.dial()
		c.create("t", 1)
		c.limit("ANONYMOUS", "", "producer_byte_rate", 1000)
		r := f.raw()
		for i := range int32(4) { // pipelined; each uses 6 s of quota, and the first 10 s are a free burst
			r.send(i, produceRequest("t", [16]byte{}, -1, build(plain(), strings.Repeat("x", 6000))), 9)
		}
		reported := time.Duration(0)
		waited := time.Duration(0)
		for i := range int32(4) {
			var resp kmsg.ProduceResponse
			if wait := took(func() { r.receive(i, &resp, 9) }); wait != reported {
				t.Errorf("answer %d came after %v; the one before had told to wait %v", i, wait, reported)
			}
			reported = time.Duration(resp.ThrottleMillis) * time.Millisecond
			waited += reported
		}
		if waited < 14*time.Second || waited > 25*time.Second {
			t.Errorf("24 s worth took %v, want about 14 s and what Kafka's windows add", waited)
		}
	})
}

// The connection is muted for exactly the throttle time in the response.
func TestAConnectionIsMutedForTheThrottleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, nil)
		c := f.dial()
		c.create("t", 1)
		c.limit("*", "*", "producer_byte_rate", 100)
		resp := do[*kmsg.ProduceResponse](c,
			produceRequest("t", [16]byte{}, -1, build(plain(), strings.Repeat("x", 2000))), 9)
		if resp.Topics[0].Partitions[0].ErrorCode != 0 {
			t.Fatalf("error %d", resp.Topics[0].Partitions[0].ErrorCode)
		}
		// 2,000 bytes plus overhead at 100 bytes per second, minus a free burst of 10 s.
		reported := time.Duration(resp.ThrottleMillis) * time.Millisecond
		if reported < 10*time.Second || reported > 12*time.Second {
			t.Errorf("told to wait %v", reported)
		}
		wait := took(func() { do[*kmsg.MetadataResponse](c, kmsg.NewPtrMetadataRequest(), 9) })
		if wait != reported {
			t.Errorf("the next answer came after %v, not the %v that were told", wait, reported)
		}
		c.limit("*", "*", "producer_byte_rate", 0) // a quota can be removed while it is in use
		resp = do[*kmsg.ProduceResponse](c,
			produceRequest("t", [16]byte{}, -1, build(plain(), strings.Repeat("x", 20000))), 9)
		if resp.ThrottleMillis != 0 {
			t.Errorf("told to wait %d ms without a quota", resp.ThrottleMillis)
		}
	})
}

// With acks=0 there is no response to carry the throttle time, but the producer is still throttled.
func TestProducerWithoutAcksIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, nil)
		c := f.dial()
		c.create("t", 1)
		c.limit("ANONYMOUS", "", "producer_byte_rate", 1000)
		r := f.raw()
		r.send(1, produceRequest("t", [16]byte{}, 0, build(plain(), strings.Repeat("x", 20000))), 9)
		r.send(2, kmsg.NewPtrMetadataRequest(), 9)
		wait := took(func() { r.receive(2, kmsg.NewPtrMetadataResponse(), 9) })
		if wait < 10*time.Second || wait > 12*time.Second {
			t.Errorf("the next answer came after %v, want about 10s", wait)
		}
	})
}

// A consumer over its quota gets an empty response with the throttle time, and the withheld bytes
// are not counted. A single response never exceeds the quota of all windows together.
func TestConsumerOverItsQuotaGetsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, nil)
		c := f.dial()
		id := c.create("t", 1)
		for range 6 {
			c.produce("t", 1, build(plain(), strings.Repeat("x", 3000)))
		}
		c.limit("", "*", "consumer_byte_rate", 1000)
		fetch := func(offset int64) (*kmsg.FetchResponse, int) {
			req := fetchRequest("t", id, offset)
			req.Topics[0].Partitions[0].PartitionMaxBytes = 9500
			resp := do[*kmsg.FetchResponse](c, req, 13)
			if len(resp.Topics) == 0 {
				return resp, 0
			}
			return resp, len(values(t, one(resp).RecordBatches, offset))
		}
		if resp, n := fetch(0); n != 3 || resp.ThrottleMillis != 0 {
			t.Fatalf("%d records and a wait of %d ms, want the 3 of ten seconds", n, resp.ThrottleMillis)
		}
		resp, n := fetch(3)
		if n != 0 || resp.ThrottleMillis < 8000 || resp.ThrottleMillis > 10000 {
			t.Fatalf("%d records and a wait of %d ms, want none and 9 s", n, resp.ThrottleMillis)
		}
		for range 3 { // Kafka's quota windows may throttle it once more
			if resp.ThrottleMillis == 0 {
				break
			}
			reported := time.Duration(resp.ThrottleMillis) * time.Millisecond
			if wait := took(func() { resp, n = fetch(3) }); wait != reported {
				t.Errorf("answered after %v, told to wait %v", wait, reported)
			}
		}
		if n != 3 || resp.ThrottleMillis != 0 {
			t.Errorf("after having waited: %d records and a wait of %d ms", n, resp.ThrottleMillis)
		}
	})
}

// A throttled consumer keeps its fetch session. A throttled request for a new session does not
// create one, since the consumer will retry.
func TestThrottledFetchKeepsItsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, nil)
		c := f.dial()
		id := c.create("t", 1)
		c.produce("t", 1, build(plain(), strings.Repeat("x", 3000)))
		ask := func(session, epoch int32, offset int64) *kmsg.FetchResponse {
			req := fetchRequest("t", id, offset)
			req.SessionID = session
			req.SessionEpoch = epoch
			return do[*kmsg.FetchResponse](c, req, 13)
		}
		opened := ask(0, 0, 0)
		if opened.SessionID == 0 || len(opened.Topics) != 1 {
			t.Fatalf("no session: %+v", opened)
		}
		c.limit("ANONYMOUS", "*", "consumer_byte_rate", 200)
		again := ask(opened.SessionID, 1, 0)
		if again.ThrottleMillis == 0 || again.ErrorCode != 0 || again.SessionID != opened.SessionID ||
			len(again.Topics) != 0 {
			t.Fatalf("throttled within a session: %+v", again)
		}
		c.limit("ANONYMOUS", "*", "consumer_byte_rate", 100000)
		if got := ask(opened.SessionID, 2, 0); got.ErrorCode != 0 || len(got.Topics) != 1 {
			t.Errorf("the session does not go on: %+v", got)
		}
		c.limit("ANONYMOUS", "*", "consumer_byte_rate", 200)
		if got := ask(0, 0, 0); got.ThrottleMillis == 0 || got.SessionID != 0 || len(got.Topics) != 0 {
			t.Errorf("throttled when it asks for a session: %+v", got)
		}
	})
}

// KIP-124: request processing time has a quota too, and its throttle time is at most one window.
func TestRequestQuotaThrottles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, nil)
		c := f.dial()
		id := c.create("t", 1)
		c.limit("", "test", "request_percentage", 1e-9) // no time passes in the bubble, so each request counts as one nanosecond
		for name, ask := range map[string]func() int32{
			"metadata": func() int32 {
				return do[*kmsg.MetadataResponse](c, kmsg.NewPtrMetadataRequest(), 9).ThrottleMillis
			},
			"api versions": func() int32 {
				return do[*kmsg.ApiVersionsResponse](c, kmsg.NewPtrApiVersionsRequest(), 2).ThrottleMillis
			},
			"fetch": func() int32 { return do[*kmsg.FetchResponse](c, fetchRequest("t", id, 0), 13).ThrottleMillis },
			"produce": func() int32 {
				return do[*kmsg.ProduceResponse](c, produceRequest("t", id, -1, build(plain(), "x")), 9).ThrottleMillis
			},
			"a heartbeat": func() int32 {
				req := kmsg.NewPtrHeartbeatRequest()
				req.Group = "g"
				return do[*kmsg.HeartbeatResponse](c, req, 4).ThrottleMillis
			},
		} {
			ask()
			reported := int32(0)
			if wait := took(func() { reported = ask() }); reported != 1000 || wait != time.Second {
				t.Errorf("%s: told to wait %d ms, and answered after %v; want 1 s", name, reported, wait)
			}
		}
	})
}

// Inter-broker requests (markers and follower fetches) are exempt from the request quota, even if
// brokers share a principal with clients.
func TestInterBrokerRequestsAreExemptFromTheRequestQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, nil)
		c := f.dial()
		id := c.create("t", 1)
		c.limit("", "test", "request_percentage", 1e-9)
		c = f.dial()
		for name, ask := range map[string]func() int32{
			"markers": func() int32 {
				do[*kmsg.WriteTxnMarkersResponse](c, kmsg.NewPtrWriteTxnMarkersRequest(), 1)
				return 0
			},
			"a follower": func() int32 {
				req := fetchRequest("t", id, 0)
				req.ReplicaID = 1
				return do[*kmsg.FetchResponse](c, req, 13).ThrottleMillis
			},
			"a follower whose session is not known": func() int32 {
				req := fetchRequest("t", id, 0)
				req.ReplicaID = 1
				req.SessionID = 7
				req.SessionEpoch = 7
				return do[*kmsg.FetchResponse](c, req, 13).ThrottleMillis
			},
		} {
			reported := int32(0)
			if wait := took(func() { reported = ask() + ask() }); reported != 0 || wait != 0 {
				t.Errorf("%s: told to wait %d ms, and answered after %v", name, reported, wait)
			}
		}
	})
}

// KIP-612: a connection from an address that exceeds its connection rate is delayed and then
// closed.
func TestAddressOverItsConnectionRateIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, nil)
		c := f.dial()
		req := kmsg.NewPtrAlterClientQuotasRequest()
		e := kmsg.NewAlterClientQuotasRequestEntry()
		ip := "10.0.0.1"
		e.Entity = append(e.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: "ip", Name: &ip})
		e.Ops = append(e.Ops, kmsg.AlterClientQuotasRequestEntryOp{Key: "connection_creation_rate", Value: 1})
		req.Entries = append(req.Entries, e)
		if got := do[*kmsg.AlterClientQuotasResponse](c, req, 1).Entries[0]; got.ErrorCode != 0 {
			t.Fatalf("error %d", got.ErrorCode)
		}
		for range 10 {
			do[*kmsg.MetadataResponse](f.dial(), kmsg.NewPtrMetadataRequest(), 9)
		}
		nc, err := f.net.Dial(context.Background(), "10.0.0.1", f.node.Addr("PLAINTEXT"))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		wait := took(func() { _, err = nc.Read(make([]byte, 1)) })
		if err != io.EOF || wait != time.Second {
			t.Errorf("turned away after %v with %v, want 1s and EOF", wait, err)
		}
	})
}

// A listener can have its own limits in addition to the broker-wide ones.
func TestListenerHasLimitsOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, map[string]string{
			"listeners": "PLAINTEXT://127.0.0.1:9092,SLOW://127.0.0.1:9094," +
				"SLOWEST://127.0.0.1:9095,CONTROLLER://127.0.0.1:9093",
			"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SLOW:PLAINTEXT," +
				"SLOWEST:PLAINTEXT,CONTROLLER:PLAINTEXT",
			"listener.name.slow.max.connection.creation.rate":    "1",
			"listener.name.slowest.max.connection.creation.rate": "0",
		})
		connect := func(listener string) time.Duration {
			return took(func() {
				for range 12 {
					do[*kmsg.MetadataResponse](f.dialTo(listener), kmsg.NewPtrMetadataRequest(), 9)
				}
			})
		}
		if d := connect("PLAINTEXT"); d != 0 {
			t.Errorf("12 connections took %v", d)
		}
		if d := connect("SLOW"); d != time.Second { // the first ten are a free burst
			t.Errorf("12 connections took %v on the slow listener, want 1s", d)
		}
		if d := connect("SLOWEST"); d != 11*time.Second {
			t.Errorf("12 connections took %v at a rate of 0, want 11s", d)
		}
	})
}
