package compat_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// TestDiffBytes sends both brokers corrupt requests of every API and version: truncated, with
// trailing bytes, with impossible lengths and counts, with invalid text and with unknown tagged
// fields. Ottla must close the connection, return an error or succeed in the same cases as Apache
// Kafka.
//
// The corruption ignores the structure of the body: the same few patterns are written at each
// position, so they hit lengths and counts as well as ordinary numbers.
func TestDiffBytes(t *testing.T) {
	setUp(t)
	t.Parallel()
	known := loadKnown(t, "differences.txt")
	p := startPair(t, "bytes", peerProperties()...)
	for _, b := range p.running() {
		s := b.side("b-")
		if err := s.coordinators(); err != nil {
			t.Fatal(err)
		}
		s.close()
	}
	d := &corruptionRun{known: known, kinds: map[string]int{}}
	// Send the corrupt requests one at a time: some change the broker's state, so their order
	// affects later responses.
	for _, at := range []string{"broker", "controller"} {
		for _, key := range slices.Sorted(maps.Keys(p.ottla.ranges[at])) {
			r, ok := p.ranges[at][key]
			if !ok {
				continue
			}
			for v := r[0]; v <= r[1]; v++ {
				name := fmt.Sprintf("%s/v%d-%s", key.Name(), v, at)
				t.Run(name, func(t *testing.T) { d.compare(t, p, "bytes/"+name, requestKind{key, v, at}) })
			}
		}
	}
	if flagRun() == "" {
		d.known.unused(t, true)
	}
	t.Logf("%d bodies, of which Apache Kafka answered: %v", d.n, d.kinds)
}

// corruptionRun counts the corrupt requests that were sent.
type corruptionRun struct {
	known knownDifferences
	mu    sync.Mutex
	n     int
	kinds map[string]int
}

// resigns lists the APIs whose corrupt requests make Apache Kafka's controller throw an exception,
// resign, and stay unavailable for seconds.
var resigns = map[kmsg.Key]bool{kmsg.ControllerRegistration: true, kmsg.IncrementalAlterConfigs: true}

// compare sends all corrupt bodies of one API version to both brokers.
func (d *corruptionRun) compare(t *testing.T, p *pair, name string, to requestKind) {
	req := kmsg.RequestForKey(int16(to.api))
	req.SetVersion(to.version)
	bodies := slices.DeleteFunc(corruptBodies(req), func(b corruptBody) bool {
		return resigns[to.api] && !strings.HasPrefix(b.what, "cut ")
	})
	rec := recording{fingerprint: fingerprintOf(bodies), responses: make([]*normalizedResponse, len(bodies))}
	var kafka *side
	if p.kafka == nil {
		rec = p.recorded(t, to.api, name, rec.fingerprint)
	} else {
		kafka = p.kafka.side("b-")
		defer kafka.close()
	}
	ottla := p.ottla.side("b-")
	defer ottla.close()
	for i, b := range bodies {
		for try := range attempts {
			if try > 0 {
				time.Sleep(time.Duration(min(try, 10)) * 20 * time.Millisecond)
			}
			var wg sync.WaitGroup
			if kafka != nil {
				wg.Go(func() { rec.responses[i] = kafka.sendCorrupt(to, req, b.body, responseTimeouts[min(try, 1)]) })
			}
			got := ottla.sendCorrupt(to, req, b.body, responseTimeouts[min(try, 1)])
			wg.Wait()
			unlike := d.unlike(to, b, [2]*normalizedResponse{rec.responses[i], got})
			same := len(unlike) == 0
			settled := kafka == nil || !isTransient(rec.responses[i])
			if same && settled || try >= enough && (same || settled) || try == attempts-1 {
				d.count(rec.responses[i])
				for _, diff := range unlike {
					t.Errorf("%s: %x: %s\n  Kafka %s\n  Ottla %s",
						b.what, b.body[:min(len(b.body), 200)], diff.path, diff.kafka, diff.ottla)
				}
				break
			}
		}
	}
	p.record(t, to.api, name, rec)
}

// Retry limits for a corrupt request. It is resent while Apache Kafka returns a transient error,
// and when the two brokers' responses differ: a paused process looks like a missing response, and
// either broker may still be handling the previous request. A difference is reported only if it
// occurs on every attempt. Responses that match often enough count as equal, even if both report a
// timeout.
const (
	attempts = 20
	enough   = 4
)

// responseTimeouts holds the response timeouts of the first attempt and of retries.
var responseTimeouts = [...]time.Duration{3 * time.Second, 10 * time.Second}

// count records the kind of response that Apache Kafka returned.
func (d *corruptionRun) count(a *normalizedResponse) {
	kind := a.text["(outcome)"]
	if kind == "" {
		kind = map[verdict]string{good: "well", bad: "an error"}[a.verdict()]
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.n++
	d.kinds[kind]++
}

// unlike compares the two brokers' responses to a corrupt request and returns the differences that
// are not listed as known.
func (d *corruptionRun) unlike(to requestKind, b corruptBody, answers [2]*normalizedResponse) []fieldDifference {
	if hasFailed(answers[0]) && answers[1].text["(outcome)"] == "" {
		return nil // Kafka had an internal error, so any response is acceptable
	}
	return slices.DeleteFunc(differences(answers[0], answers[1]), func(f fieldDifference) bool {
		return d.expected(to, b, f.path)
	})
}

// hasFailed reports whether Apache Kafka returned UNKNOWN_SERVER_ERROR, which means an unexpected
// exception.
func hasFailed(a *normalizedResponse) bool {
	return slices.ContainsFunc(a.paths, func(p string) bool {
		return first(a.text[p]) == "-1" && strings.HasSuffix(p, "ErrorCode")
	})
}

// isTransient reports whether Apache Kafka returned a transient error: a controller election was in
// progress, a coordinator was busy with the previous request, or the request timed out.
func isTransient(a *normalizedResponse) bool {
	return slices.ContainsFunc(a.paths, func(p string) bool {
		code := first(a.text[p])
		return strings.HasSuffix(p, "ErrorCode") && (code == "7" || code == "14" || code == "41" || code == "51")
	})
}

// expected reports whether a difference between the two brokers' responses is listed as known.
func (d *corruptionRun) expected(to requestKind, b corruptBody, path string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.known.expect(fmt.Sprintf("%s/bytes/v%d-%s/%s", to.api.Name(), to.version, to.at, b.what), path)
}

// sendCorrupt sends a corrupt body and returns the normalized response.
func (s *side) sendCorrupt(to requestKind, req kmsg.Request, body []byte, wait time.Duration) *normalizedResponse {
	reply, err := s.exchange(to.at, to.api, to.version, req.IsFlexible(), body, wait)
	if errors.Is(err, errSilence) || errors.Is(err, errClosed) {
		return outcome(err.Error())
	}
	if err != nil {
		return outcome(err.Error())
	}
	resp := kmsg.ResponseForKey(int16(to.api))
	resp.SetVersion(to.version)
	if err := resp.ReadFrom(reply); err != nil {
		return outcome("cannot be decoded: " + err.Error())
	}
	return s.describe(resp, reply)
}

// corruptBody is a request body with a description of its corruption.
type corruptBody struct {
	what string
	body []byte
}

// corruptBodies generates the corrupt bodies for one request version.
func corruptBodies(req kmsg.Request) (out []corruptBody) {
	fillAll(reflect.ValueOf(req).Elem(), "")
	untagged(req)
	whole := req.AppendTo(nil)
	add := func(body []byte, what string, args ...any) {
		if !slices.ContainsFunc(out, func(b corruptBody) bool { return bytes.Equal(b.body, body) }) {
			out = append(out, corruptBody{fmt.Sprintf(what, args...), body})
		}
	}
	add(whole, "whole")
	for _, n := range spread(len(whole), 8) {
		add(whole[:n], "cut to %d bytes", n)
	}
	add(append(bytes.Clone(whole), 0), "a byte behind")
	add(append(bytes.Clone(whole), bytes.Repeat([]byte{0xff}, 100)...), "a hundred bytes behind")
	writes := []string{"ff", "7fff", "7fffffff", "80000000", "ffffffff"}
	if req.IsFlexible() {
		writes = []string{"ff", "ffffffff07", "ffffffff0f", "ffffffffffffffffff01", "c1843d"}
		add(append(bytes.Clone(whole[:len(whole)-1]), unhex("017e026162")...), "an unknown tagged field at the end")
		add(append(bytes.Clone(whole[:len(whole)-1]), unhex("020561610561")...), "tagged fields twice, cut")
		add(append(bytes.Clone(whole[:len(whole)-1]), unhex("027f01617e0162")...), "tagged fields out of order")
		add(append(bytes.Clone(whole[:len(whole)-1]), tagged(9_999)...), "many tagged fields")
		add(append(bytes.Clone(whole[:len(whole)-1]), tagged(10_001)...), "too many tagged fields")
	}
	for _, i := range spread(len(whole), 40) {
		for _, w := range writes {
			b := append(bytes.Clone(whole[:i]), unhex(w)...)
			if !req.IsFlexible() || len(w) == 2 {
				add(append(b, whole[min(len(whole), len(b)):]...), "%s over the bytes from %d on", w, i)
			} else {
				add(append(b, whole[min(len(whole), i+1):]...), "%s in place of byte %d", w, i)
			}
		}
		if req.IsFlexible() && i < len(whole) && whole[i] == 0 { // a zero byte may be the count of tagged fields
			add(slices.Concat(whole[:i], unhex("017e0161"), whole[i+1:]), "an unknown tagged field for byte %d", i)
		}
	}
	return out
}

func tagged(n int) []byte {
	b := binary.AppendUvarint(nil, uint64(n))
	for i := range n {
		b = append(binary.AppendUvarint(b, uint64(100+i)), 0)
	}
	return b
}

// spread returns min(n, most) positions, evenly spaced over [0, n).
func spread(n, most int) (out []int) {
	for i := range min(n, most) {
		out = append(out, i*n/min(n, most))
	}
	if n > 0 && out[len(out)-1] != n-1 {
		out = append(out, n-1)
	}
	return out
}

// fillAll populates every field of a request, with values that the broker cannot act on.
func fillAll(v reflect.Value, name string) {
	switch v.Kind() {
	case reflect.Struct:
		defaults(v.Addr())
		for i := range v.NumField() {
			if f := v.Type().Field(i).Name; f != "Version" && f != "UnknownTags" {
				fillAll(v.Field(i), f)
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillAll(v.Elem(), name)
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			v.SetBytes([]byte{1, 2})
			return
		}
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillAll(v.Index(0), name)
	case reflect.Array:
		v.Index(7).SetUint(9)
	case reflect.String:
		v.SetString("a b")
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		switch {
		case strings.HasPrefix(name, "Timeout"):
			v.SetInt(100)
		case name == "Acks", name == "ReplicaID":
			v.SetInt(-1)
		case name == "Op": // the SET operation
		case name == "ResourceType": // a topic
			v.SetInt(2)
		case name == "IsolationLevel":
			v.SetInt(1)
		case v.Int() == 0:
			v.SetInt(5)
		}
	}
}

// untagged clears the tagged fields that the request's version lacks, because kmsg writes them in
// every version.
func untagged(req kmsg.Request) {
	v := req.GetVersion()
	switch r := req.(type) {
	case *kmsg.FetchRequest:
		if v < 15 {
			r.ReplicaState = kmsg.NewFetchRequestReplicaState()
		}
		for _, t := range r.Topics {
			for i := range t.Partitions {
				if v < 17 {
					t.Partitions[i].ReplicaDirectoryID = [16]byte{}
				}
				if v < 18 {
					t.Partitions[i].HighWatermark = math.MaxInt64
				}
			}
		}
	case *kmsg.FetchSnapshotRequest:
		for _, t := range r.Topics {
			for i := range t.Partitions {
				if v < 1 {
					t.Partitions[i].ReplicaDirectoryID = [16]byte{}
				}
			}
		}
	case *kmsg.BrokerHeartbeatRequest:
		if v < 1 {
			r.OfflineLogDirs = nil
		}
		if v < 2 {
			r.CordonedLogDirs = nil
		}
	}
}

// coordinators waits until the group and transaction coordinators are available.
func (s *side) coordinators() error {
	err := wait.Poll(context.Background(), setupTimeout, func() error {
		find := kmsg.NewPtrFindCoordinatorRequest()
		found := kmsg.NewPtrInitProducerIDResponse()
		find.CoordinatorType = 1
		find.CoordinatorKeys = []string{"a b"}
		init := kmsg.NewPtrInitProducerIDRequest()
		id := "a b"
		init.TransactionalID = &id
		init.TransactionTimeoutMillis = 60000
		return errors.Join(
			s.roundTrip("broker", 4, find, kmsg.NewPtrFindCoordinatorResponse()),
			s.roundTrip("broker", 4, init, found),
			kerrOf(found.ErrorCode),
		)
	})
	if err != nil {
		return err
	}
	return s.coordinator("a b")
}
