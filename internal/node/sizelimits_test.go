package node_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/test/suite"
)

// fetchOf returns a Fetch request for n partitions of topic t, of 16 bytes each at version 4.
func fetchOf(n int) *kmsg.FetchRequest {
	req := fetchRequest("t", [16]byte{}, 0)
	req.Topics[0].Partitions = make([]kmsg.FetchRequestTopicPartition, n)
	for i := range req.Topics[0].Partitions {
		req.Topics[0].Partitions[i].Partition = int32(i)
	}
	return req
}

func TestRequestsUpToSocketRequestMaxBytesAreServed(t *testing.T) {
	suite.Bulk(t)
	f := start(t, nil, map[string]string{"socket.request.max.bytes": "21000000"})
	f.dial().create("t", 1)
	sync := func(size int) kmsg.Request {
		return &kmsg.SyncGroupRequest{
			Group:           "g",
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberAssignment: make([]byte, size)}},
		}
	}
	join := &kmsg.JoinGroupRequest{
		Group:     "g",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Metadata: make([]byte, 20e6)}},
	}
	quotas := &kmsg.AlterClientQuotasRequest{
		ValidateOnly: true,
		Entries:      make([]kmsg.AlterClientQuotasRequestEntry, 50_000),
	}
	for req, version := range map[kmsg.Request]int16{sync(20e6): 0, join: 0, quotas: 0, fetchOf(330_000): 4} {
		if _, err := f.dial().try(req, version); err != nil {
			t.Errorf("%s: %v", kmsg.NameForKey(req.Key()), err)
		}
	}
	if _, err := f.dial().try(sync(22e6), 0); !errors.Is(err, wire.ErrBroken) {
		t.Errorf("a request above the limit: %v", err)
	}
}

func TestTheDecodedSizeFollowsItsProperty(t *testing.T) {
	f := start(t, nil, map[string]string{"ottla.request.max.decoded.bytes": "1048576"})
	f.dial().create("t", 1)
	for n, served := range map[int]bool{2000: true, 20_000: false} {
		forget := fetchOf(1)
		forget.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{Topic: "t", Partitions: make([]int32, n)}}
		for req, version := range map[kmsg.Request]int16{
			fetchOf(n): 4, forget: 7, &kmsg.ListGroupsRequest{StatesFilter: make([]string, n)}: 4,
		} {
			if _, err := f.dial().try(req, version); (err == nil) != served {
				t.Errorf("%s version %d with %d elements: %v", kmsg.NameForKey(req.Key()), version, n, err)
			}
		}
	}
}

// A fetch session copies the topic name for each partition, which would take 60 MB for this 90 KB
// request.
func TestTopicNamesCountTowardsTheDecodedSizeOfAFetch(t *testing.T) {
	f := start(t, nil, map[string]string{"ottla.request.max.decoded.bytes": "1048576"})
	req := fetchOf(2000)
	req.Topics[0].Topic = strings.Repeat("t", 30_000)
	req.SessionEpoch = 0
	if _, err := f.dial().try(req, 7); !errors.Is(err, wire.ErrBroken) {
		t.Errorf("error %v, want a closed connection", err)
	}
}

// Requests of the largest size, filled with the smallest elements, are rejected before they are decoded.
func TestTheLargestHostileRequestsTakeBoundedMemory(t *testing.T) {
	if !suite.Full() || suite.Race {
		t.Skip("slow: runs in ./test full")
	}
	const size = 96 << 20
	groups := requestFrame(&kmsg.DescribeGroupsRequest{}, append([]byte{0x03, 0, 0, 0}, make([]byte, size)...)) // empty names
	head := (&kmsg.FetchRequest{Version: 4, Topics: []kmsg.FetchRequestTopic{{Topic: "t"}}}).AppendTo(nil)
	fetch := requestFrame(&kmsg.FetchRequest{Version: 4},
		append(append(head[:len(head)-4], 0, 0x60, 0, 0), make([]byte, size)...))
	attackTest(t, nil, 800<<20, func(v victim) { // the limit includes uncollected garbage; decoded, each request would take gigabytes
		for range 2 {
			v.respondsOrCloses("DescribeGroups", groups)
			v.respondsOrCloses("Fetch", fetch)
		}
	})
}

func TestARecordThatCompressesWellIsAccepted(t *testing.T) {
	record := bomb(t, batch.Zstd, 80e6)
	for base, want := range map[string]int16{"": 0, "1000000": kerr.MessageTooLarge.Code} {
		props := map[string]string{}
		if base != "" {
			props["ottla.decompression.base.bytes"] = base
		}
		c := start(t, nil, props).dial()
		c.create("t", 1)
		if got := c.produce("t", 1, bytes.Clone(record)); got.ErrorCode != want {
			t.Errorf("ottla.decompression.base.bytes=%q: error %d, want %d", base, got.ErrorCode, want)
		}
	}
}
