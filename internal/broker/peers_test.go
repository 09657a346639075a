package broker

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/kafka/wire"
)

// A marker write can block until an unresponsive follower leaves the ISR, and responses on a
// connection are in request order. Other requests to the same broker, such as transaction
// verifications, must not wait for it.
func TestAPendingMarkerDoesNotBlockOtherRequests(t *testing.T) {
	marked := make(chan struct{})
	serve := func(c net.Conn) {
		late := false
		for in := wire.NewFrameReader(c, 1<<20); ; {
			req, err := in.Next()
			if err != nil {
				return
			}
			if binary.BigEndian.Uint16(req) == uint16(kmsg.WriteTxnMarkers) {
				late = true
				close(marked)
			}
			if late {
				continue
			}
			resp := kmsg.NewPtrListOffsetsResponse()
			resp.SetVersion(7)
			body := resp.AppendTo(append(req[4:8:8], 0)) // the correlation id, no tags
			if binary.BigEndian.Uint16(req) == uint16(kmsg.ApiVersions) {
				versions := kmsg.NewPtrApiVersionsResponse()
				versions.SetVersion(int16(binary.BigEndian.Uint16(req[2:])))
				versions.ApiKeys = []kmsg.ApiVersionsResponseApiKey{
					{ApiKey: int16(kmsg.ListOffsets), MaxVersion: 7},
					{ApiKey: int16(kmsg.WriteTxnMarkers), MaxVersion: 2},
				}
				body = versions.AppendTo(req[4:8:8])
			}
			if _, err := c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)); err != nil {
				return
			}
		}
	}
	w := newFixture(t, nil)
	w.b.cfg.Dial = func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go serve(theirs)
		return ours, nil
	}
	w.b.peers = newPeers(w.b)
	w.apply(&record.RegisterBrokerRecord{
		BrokerID:  2,
		EndPoints: []record.BrokerEndpoint{{Name: w.b.cfg.Settings.InterBroker(), Host: "b", Port: 9092}},
	})
	tp := []model.TopicPartition{{Topic: "t"}}
	w.b.peers.do(2, markersRequest(coord.Marker{}, tp), func(kmsg.Response, error) {})
	<-marked
	if _, err := w.b.peers.call(2, offsetsRequest(tp, latestOffset)); err != nil {
		t.Error(err)
	}
}

// A request to an unresponsive broker is aborted when the broker is fenced. Otherwise a transaction
// would stay open until the request timed out, even though its partitions have new leaders.
func TestRequestsToAFencedBrokerAreAborted(t *testing.T) {
	w := newFixture(t, nil)
	requested := make(chan struct{}, 2)
	w.b.cfg.Dial = func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go func() {
			if _, err := wire.NewFrameReader(theirs, 1<<20).Next(); err == nil {
				requested <- struct{}{}
			}
		}()
		return ours, nil
	}
	w.b.peers = newPeers(w.b)
	w.apply(&record.RegisterBrokerRecord{
		BrokerID:    2,
		BrokerEpoch: 7,
		EndPoints:   []record.BrokerEndpoint{{Name: w.b.cfg.Settings.InterBroker(), Host: "b", Port: 9092}},
	})
	tp := []model.TopicPartition{{Topic: "t"}}
	notified := make(chan error)
	for _, req := range []kmsg.Request{markersRequest(coord.Marker{}, tp), offsetsRequest(tp, latestOffset)} {
		w.b.peers.do(2, req, func(_ kmsg.Response, err error) { notified <- err })
		<-requested
	}
	fenced := record.NewBrokerRegistrationChangeRecord()
	fenced.BrokerID = 2
	fenced.BrokerEpoch = 7
	fenced.Fenced = 1
	w.apply(fenced)
	for range 2 {
		if err := <-notified; !errors.Is(err, ErrPeer) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the answer is %v", err)
		}
	}
}
