package node_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

func TestRandomBytes(t *testing.T) {
	attackTest(t, nil, 200<<20, func(v victim) {
		r := rand.New(rand.NewPCG(1, 1))
		for range 300 {
			b := make([]byte, 1+r.IntN(4000))
			for i := range b {
				b[i] = byte(r.Uint32())
			}
			if r.IntN(2) == 0 { // a valid frame header gets the bytes past the framing layer
				b = frame(int16(r.IntN(100)), int16(r.IntN(20)), 1, b)
			}
			sendAndDrain(v.t, v.bad(), b)
		}
	})
}

func TestFramesOfImpossibleLength(t *testing.T) {
	attackTest(t, nil, 50<<20, func(v victim) {
		for _, n := range []int32{-1, -2147483648, 2147483647, 100<<20 + 1, 0, 1, 7} {
			b := binary.BigEndian.AppendUint32(nil, uint32(n))
			if got := sendAndDrain(v.t, v.bad(), append(b, make([]byte, 100)...)); len(got) != 0 {
				v.t.Errorf("length %d was answered with % x", n, got)
			}
		}
	})
}

func TestUnknownKeysAndVersionsClose(t *testing.T) {
	attackTest(t, nil, 50<<20, func(v victim) {
		served := map[int16]kmsg.ApiVersionsResponseApiKey{}
		for _, k := range v.served() {
			served[k.ApiKey] = k
		}
		// Not advertised without a subscription, but a client may have connected while there was one.
		served[int16(kmsg.GetTelemetrySubscriptions)] = kmsg.ApiVersionsResponseApiKey{}
		served[int16(kmsg.PushTelemetry)] = kmsg.ApiVersionsResponseApiKey{}
		for key := int16(-2); key < 110; key++ {
			k, ok := served[key]
			for _, version := range []int16{-1, 0, k.MinVersion - 1, k.MaxVersion + 1, 99, 32767, -32768} {
				if ok && k.MinVersion <= version && version <= k.MaxVersion || key == int16(kmsg.ApiVersions) {
					continue
				}
				if got := sendAndDrain(v.t, v.bad(), frame(key, version, 1, make([]byte, 50))); len(got) != 0 {
					v.t.Errorf("key %d version %d was answered with % x", key, version, got)
				}
			}
		}
	})
}

// The expected bytes were observed on Apache Kafka 4.4.0.
func TestAFutureApiVersionsRequestGetsAVersion0Response(t *testing.T) {
	want := []byte{0, 0, 0, 16, 0, 0, 0, 0x4d, 0, 0x23, 0, 0, 0, 1, 0, 0x12, 0, 0, 0, 5}
	attackTest(t, nil, 50<<20, func(v victim) {
		for _, version := range []int16{6, 99, 32767} { // header version 2: it ends with a tagged section
			for _, body := range [][]byte{{0}, append([]byte{0}, bytes.Repeat([]byte{0xff}, 60)...)} {
				got := sendAndDrain(v.t, v.bad(), frame(int16(kmsg.ApiVersions), version, 77, body))
				if !bytes.Equal(got, want) {
					v.t.Errorf("version %d, body % x: got % x, want % x", version, body, got, want)
				}
			}
		}
	})
}

// served returns the APIs that the node supports on its broker listener.
func (v victim) served() []kmsg.ApiVersionsResponseApiKey {
	resp := do[*kmsg.ApiVersionsResponse](v.dial(), softwareNamed(), 4)
	return resp.ApiKeys
}

func softwareNamed() *kmsg.ApiVersionsRequest {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName = "test"
	req.ClientSoftwareVersion = "1"
	return req
}

// sample returns a request with every field populated.
func (v victim) sample(key, version int16) kmsg.Request {
	req := kmsg.RequestForKey(key)
	if key == int16(kmsg.Produce) {
		req = produceRequest("t", v.topic, 1, build(plain(), "sample"))
	} else {
		fill(req)
	}
	req.SetVersion(version)
	return req
}

// bodyOf encodes a request without its header.
func bodyOf(req kmsg.Request) []byte { return req.AppendTo(nil) }

func requestFrame(req kmsg.Request, body []byte) []byte {
	if req.IsFlexible() {
		return flexFrame(req.Key(), req.GetVersion(), 5, body)
	}
	return frame(req.Key(), req.GetVersion(), 5, body)
}

// respondsOrCloses sends a request followed by a valid one. The node must close the connection or
// respond to the valid one before the connection's deadline.
func (v victim) respondsOrCloses(what string, request []byte) {
	v.t.Helper()
	c := v.bad()
	good := frame(int16(kmsg.ApiVersions), 0, 1234567, nil)
	responses, rest := wholeFrames(sendAndDrain(v.t, c, append(request, good...)))
	if len(rest) > 0 {
		v.t.Errorf("%s: the last answer is cut off after %d bytes", what, len(rest))
	}
	if n := len(responses); n > 2 || n == 2 && int32(binary.BigEndian.Uint32(responses[1])) != 1234567 {
		v.t.Errorf("%s: %d answers", what, n)
	}
}

// eachServed calls f with a valid request for each supported API version. It skips
// UnregisterBroker, which would briefly remove the node from the cluster.
func (v victim) eachServed(f func(name string, req kmsg.Request, body []byte)) {
	for _, k := range v.served() {
		if k.ApiKey == int16(kmsg.UnregisterBroker) {
			continue
		}
		low := k.MinVersion
		if k.ApiKey == int16(kmsg.Produce) {
			low = 3
		}
		for version := low; version <= k.MaxVersion; version++ {
			req := v.sample(k.ApiKey, version)
			f(fmt.Sprintf("%s version %d", kmsg.NameForKey(k.ApiKey), version), req, bodyOf(req))
		}
	}
}

func TestBodiesTruncatedAtEveryLength(t *testing.T) {
	attackTest(t, map[string]string{"auto.create.topics.enable": "false"}, 100<<20, func(v victim) {
		v.eachServed(func(name string, req kmsg.Request, body []byte) {
			for n := range body {
				v.respondsOrCloses(fmt.Sprintf("%s cut at %d of %d", name, n, len(body)), requestFrame(req, body[:n]))
			}
		})
	})
}

func TestBodiesWithTrailingGarbage(t *testing.T) {
	attackTest(t, map[string]string{"auto.create.topics.enable": "false"}, 100<<20, func(v victim) {
		v.eachServed(func(name string, req kmsg.Request, body []byte) {
			for _, more := range []string{"\x00", "\xff", strings.Repeat("\xff", 100), strings.Repeat("\x01", 2000)} {
				v.respondsOrCloses(name+" with garbage", requestFrame(req, append(body[:len(body):len(body)], more...)))
			}
		})
	})
}

// Each byte of a valid request is replaced in turn by values that make a length null, negative,
// huge or overlong.
func TestBodiesWithOneWrongByte(t *testing.T) {
	suite.Bulk(t)
	attackTest(t, map[string]string{"auto.create.topics.enable": "false"}, 300<<20, func(v victim) {
		v.eachServed(func(name string, req kmsg.Request, body []byte) {
			if !suite.Full() && req.GetVersion()%2 == 1 {
				return
			}
			for i := range body {
				for _, b := range []byte{0, 0x7f, 0xff} {
					wrong := bytes.Clone(body)
					if wrong[i] == b {
						continue
					}
					wrong[i] = b
					v.respondsOrCloses(fmt.Sprintf("%s with byte %d = %#x", name, i, b), requestFrame(req, wrong))
				}
			}
		})
	})
}

// A tagged section is a count followed by that many tags. kmsg trusts the count even after the body
// has ended, so a 30-byte request could make it loop two billion times, for minutes.
func TestTaggedSectionsThatClaimBillions(t *testing.T) {
	attackTest(t, nil, 600<<20, func(v victim) {
		v.respondsOrCloses("metadata",
			flexFrame(int16(kmsg.Metadata), 12, 5, []byte{1, 1, 0, 0xff, 0xff, 0xff, 0xff, 0x07}))
	})
}

func TestCorruptBatchesGetASpecificError(t *testing.T) {
	attackTest(t, nil, 100<<20, func(v victim) {
		c := v.dial()
		good := build(plain(), "one", "two")
		r := rand.New(rand.NewPCG(3, 3))
		for range 500 {
			b := bytes.Clone(good)
			for range 1 + r.IntN(3) {
				b[r.IntN(len(b))] ^= byte(1 + r.IntN(255))
			}
			if r.IntN(2) == 0 && len(b) >= batch.HeaderSize { // with a valid CRC
				binary.BigEndian.PutUint32(b[17:], batch.Batch(b).ComputeCRC())
			}
			if r.IntN(4) == 0 {
				b = b[:r.IntN(len(b))]
			}
			resp := do[*kmsg.ProduceResponse](c, produceRequest("t", [16]byte{}, 1, b), 12)
			if code := resp.Topics[0].Partitions[0].ErrorCode; code == kerr.UnknownServerError.Code {
				v.t.Errorf("% x: unknown server error", b)
			}
		}
	})
}

// A Produce request times out after one partition was rejected and while another waits for the
// disk.
func TestTimeoutWithARejectedPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.Inject(vfs.NewMem())
		f := start(t, disk, nil)
		c := f.dial()
		c.create("t", 2)
		slow := disk.Add(vfs.Rule{Kind: vfs.OpSync, Path: "*.log", Delay: 3 * time.Second}) // longer than the request's timeout
		req := produceRequest("t", [16]byte{}, -1, nil)
		req.TimeoutMillis = 1
		good := kmsg.NewProduceRequestTopicPartition()
		good.Partition = 1
		good.Records = build(plain(), "x")
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, good)
		resp := do[*kmsg.ProduceResponse](c, req, 12)
		slow.Remove()
		got := resp.Topics[0].Partitions
		if got[0].ErrorCode != kerr.InvalidRecord.Code || got[1].ErrorCode != kerr.RequestTimedOut.Code {
			t.Errorf("errors %d and %d", got[0].ErrorCode, got[1].ErrorCode)
		}
	})
}

// In Kafka the Produce timeout applies only to replication, so acks=all never times out without
// followers. Ottla also waits for the leader's disk, which must not cause a timeout either.
func TestAZeroTimeoutStillWaitsForTheLeadersDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.Inject(vfs.NewMem())
		f := start(t, disk, nil)
		c := f.dial()
		c.create("t", 1)
		disk.Add(vfs.Rule{Kind: vfs.OpSync, Path: "*.log", Delay: 100 * time.Millisecond})
		for _, ms := range []int32{0, 1, -1} {
			req := produceRequest("t", [16]byte{}, -1, build(plain(), "x"))
			req.TimeoutMillis = ms
			if got := do[*kmsg.ProduceResponse](c, req, 12).Topics[0].Partitions[0].ErrorCode; got != 0 {
				t.Errorf("a timeout of %d ms: error %d", ms, got)
			}
		}
	})
}

// fill populates every field of a request: strings with a name that does not exist, numbers with 1,
// and arrays with up to two elements.
func fill(req kmsg.Request) { fillValue(reflect.ValueOf(req).Elem(), 0) }

func fillValue(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.String:
		v.SetString("s")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(1)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32:
		v.SetUint(1)
	case reflect.Array:
		for i := range v.Len() {
			fillValue(v.Index(i), depth)
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillValue(v.Elem(), depth)
	case reflect.Slice:
		n := max(1, 2-depth/2)
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			fillValue(v.Index(i), depth+1)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			f := v.Field(i)
			if f.CanSet() && v.Type().Field(i).Name != "UnknownTags" && v.Type().Field(i).Name != "Version" {
				fillValue(f, depth+1)
			}
		}
	}
}
