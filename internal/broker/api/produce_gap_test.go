package api

import (
	"encoding/binary"
	"io"
	"math"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/suite"
)

// Values for fixture.lead.
const (
	thisNode = 1
	noLeader = -1
)

// sequenceStep is a batch of one record, and the expected response.
type sequenceStep struct {
	leader   int32
	producer int64
	sequence int32
	want     error
}

func TestBatchesAfterARejectedOne(t *testing.T) {
	notLeader := kerr.NotLeaderForPartition
	outOfOrder := kerr.OutOfOrderSequenceNumber
	for name, steps := range map[string][]sequenceStep{
		"a known producer": {
			{thisNode, 7, 0, nil},
			{noLeader, 7, 1, notLeader},
			{thisNode, 7, 2, notLeader},
			{thisNode, 7, 1, nil},
			{thisNode, 7, 2, nil},
			{thisNode, 7, 9, outOfOrder},
		},
		"a producer's first batches": {
			{noLeader, 7, 0, notLeader},
			{thisNode, 7, 1, notLeader},
			{thisNode, 7, 0, nil},
			{thisNode, 7, 1, nil},
		},
		"the rejected batch was already stored": {
			{thisNode, 7, 0, nil},
			{noLeader, 7, 0, notLeader},
			{thisNode, 7, 1, nil},
		},
		"the rejected batch itself follows a gap": {
			{thisNode, 7, 0, nil},
			{noLeader, 7, 5, notLeader},
			{thisNode, 7, 5, outOfOrder},
		},
		"the rejected batch is never sent again": {
			{thisNode, 7, 0, nil},
			{noLeader, 7, 1, notLeader},
			{thisNode, 7, 2, notLeader},
			{thisNode, 7, 2, notLeader},
			{thisNode, 7, 2, notLeader},
			{thisNode, 7, 2, notLeader},
			{thisNode, 7, 2, outOfOrder},
		},
		"other producers": {
			{thisNode, 8, 0, nil},
			{noLeader, 7, 1, notLeader},
			{thisNode, 8, 2, outOfOrder},
			{thisNode, 9, 2, nil},
		},
		"wraparound": {
			{thisNode, 7, math.MaxInt32 - 1, nil},
			{noLeader, 7, math.MaxInt32, notLeader},
			{thisNode, 7, 0, notLeader},
			{thisNode, 7, math.MaxInt32, nil},
			{thisNode, 7, 0, nil},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t, "t", nil, thisNode)
			for i, step := range steps {
				w.lead(step.leader)
				resp := w.request(sequencedRequest(t, step)).(*kmsg.ProduceResponse)
				if got := kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode); got != step.want {
					t.Fatalf("step %d, %+v: got %v", i, step, got)
				}
			}
		})
	}
}

func sequencedRequest(t *testing.T, step sequenceStep) *kmsg.ProduceRequest {
	t.Helper()
	builder := batch.NewCodecs().NewBuilder(batch.BuilderOptions{
		Producer: model.Producer{ID: step.producer},
		Sequence: step.sequence,
	})
	builder.Add(time.Now().UnixMilli(), nil, []byte("value"))
	records, err := builder.Build()
	if err != nil {
		t.Fatal(err)
	}
	req := kmsg.NewPtrProduceRequest()
	req.Version = 10
	req.Acks = -1
	req.TimeoutMillis = 60_000
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic:      "t",
		Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}},
	}}
	return req
}

// A scriptedBroker lets a real client meet a change of the leader at an exact point. It passes Produce
// requests to a fixture, and responds to all others itself.
type scriptedBroker struct {
	*fixture
	conn net.Conn
}

// receivedRequest is a request of a version without tagged fields.
type receivedRequest struct {
	kmsg.Request
	correlation []byte
}

// receive returns the next request, or false if the client has closed the connection.
func (s scriptedBroker) receive() (receivedRequest, bool) {
	var size uint32
	if err := binary.Read(s.conn, binary.BigEndian, &size); err != nil {
		return receivedRequest{}, false
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(s.conn, frame); err != nil {
		s.t.Fatal(err)
	}
	req := kmsg.RequestForKey(int16(binary.BigEndian.Uint16(frame)))
	req.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
	clientID := int(binary.BigEndian.Uint16(frame[8:]))
	if _, ok := req.(*kmsg.ApiVersionsRequest); !ok {
		if err := req.ReadFrom(frame[10+clientID:]); err != nil {
			s.t.Fatal(err)
		}
	}
	return receivedRequest{req, frame[4:8]}, true
}

func (s scriptedBroker) reply(to receivedRequest, resp kmsg.Response) {
	resp.SetVersion(to.GetVersion())
	body := resp.AppendTo(slices.Clone(to.correlation))
	if _, err := s.conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)); err != nil {
		s.t.Fatal(err)
	}
}

func (s scriptedBroker) respondTo(req kmsg.Request) kmsg.Response {
	switch resp := req.ResponseKind().(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range map[kmsg.Key]int16{
			kmsg.Produce: 7, kmsg.Fetch: 4, kmsg.Metadata: 4, kmsg.InitProducerID: 1, kmsg.ApiVersions: 3,
		} {
			resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: int16(key), MaxVersion: version})
		}
		return resp
	case *kmsg.MetadataResponse:
		addr := s.conn.LocalAddr().(*net.TCPAddr)
		resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: thisNode, Host: "127.0.0.1", Port: int32(addr.Port)}}
		resp.Topics = []kmsg.MetadataResponseTopic{{
			Topic:      new("t"),
			Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: thisNode}},
		}}
		return resp
	case *kmsg.InitProducerIDResponse:
		resp.ProducerID = 7
		return resp
	}
	return s.request(req)
}

// pipelined responds to other requests until n Produce requests have arrived, and returns those.
func (s scriptedBroker) pipelined(n int) (produces []receivedRequest) {
	for len(produces) < n {
		req, ok := s.receive()
		if !ok {
			s.t.Fatalf("the client sent %d of %d Produce requests", len(produces), n)
		}
		if req.Key() == int16(kmsg.Produce) {
			produces = append(produces, req)
		} else {
			s.reply(req, s.respondTo(req.Request))
		}
	}
	return produces
}

// becomeLeaderDuring processes three pipelined batches, and learns of its role after some of them.
func (s scriptedBroker) becomeLeaderDuring(rejected int) {
	s.lead(noLeader)
	for i, req := range s.pipelined(3) {
		if i == rejected {
			s.lead(thisNode)
		}
		s.reply(req, s.request(req.Request))
	}
}

// storeWithoutAcknowledging acts as a leader that is replaced after it has replicated the first of three batches.
func (s scriptedBroker) storeWithoutAcknowledging() {
	produces := s.pipelined(3)
	resp := s.request(produces[0].Request).(*kmsg.ProduceResponse)
	resp.Topics[0].Partitions[0].ErrorCode = kerr.NotLeaderForPartition.Code
	for _, req := range produces {
		s.reply(req, resp)
	}
}

func (w *fixture) values() (values []string) {
	req := kmsg.NewPtrFetchRequest()
	req.Version = 4
	req.ReplicaID = -1
	req.Topics = []kmsg.FetchRequestTopic{{
		Topic:      "t",
		Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}},
	}}
	partition := w.request(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &partition, kgo.DefaultDecompressor(), nil)
	for _, r := range fetched.Records {
		values = append(values, string(r.Value))
	}
	return values
}

// With Kafka's responses, librdkafka stores a, a, b, c in the first case and b, c in the second, and
// reports success in both.
func TestLibrdkafkaMeetsANewLeader(t *testing.T) {
	suite.System(t)
	suite.Slow(t)
	kcat, err := exec.LookPath("kcat")
	if err != nil {
		suite.Missing(t, "kcat", "sudo apt-get install kcat")
	}
	for name, script := range map[string]func(scriptedBroker){
		"duplicate": func(s scriptedBroker) {
			s.storeWithoutAcknowledging()
			s.becomeLeaderDuring(2)
		},
		"loss": func(s scriptedBroker) { s.becomeLeaderDuring(1) },
	} {
		t.Run(name, func(t *testing.T) {
			listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			if err != nil {
				t.Fatal(err)
			}
			defer listener.Close()
			deadline := time.Now().Add(time.Minute)
			listener.SetDeadline(deadline)
			var output strings.Builder
			cmd := exec.CommandContext(t.Context(), kcat, "-P", "-b", listener.Addr().String(), "-t", "t", "-p", "0",
				"-X", "enable.idempotence=true", "-X", "batch.num.messages=1")
			cmd.Stdin = strings.NewReader("a\nb\nc\n")
			cmd.Stderr = &output
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			s := scriptedBroker{fixture: newFixture(t, "t", nil, thisNode)}
			if s.conn, err = listener.Accept(); err != nil {
				t.Fatal(err)
			}
			defer s.conn.Close()
			s.conn.SetDeadline(deadline)

			script(s)
			for req, ok := s.receive(); ok; req, ok = s.receive() {
				s.reply(req, s.respondTo(req.Request))
			}
			if err := cmd.Wait(); err != nil {
				t.Errorf("kcat: %v\n%s", err, &output)
			}
			if got := s.values(); !slices.Equal(got, []string{"a", "b", "c"}) {
				t.Errorf("the log has %q", got)
			}
		})
	}
}
