package api

import (
	"math"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api/codec"
)

// fill sets every field of a kmsg struct to a random value.
func fill(v reflect.Value, r *rand.Rand, depth int) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(r.IntN(2) == 0)
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(int64(r.IntN(1000)))
	case reflect.String:
		v.SetString(string(make([]byte, r.IntN(200))))
	case reflect.Pointer:
		if r.IntN(3) > 0 {
			v.Set(reflect.New(v.Type().Elem()))
			fill(v.Elem(), r, depth)
		}
	case reflect.Slice:
		n := r.IntN(4)
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			fill(v.Index(i), r, depth+1)
		}
	case reflect.Array:
		for i := range v.Len() {
			v.Index(i).SetUint(uint64(r.IntN(256)))
		}
	case reflect.Uint8:
		v.SetUint(uint64(r.IntN(256)))
	case reflect.Struct:
		for i := range v.NumField() {
			if name := v.Type().Field(i).Name; name != "Version" && name != "UnknownTags" {
				fill(v.Field(i), r, depth)
			}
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

func TestShapesMatchEncodedRequests(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, e := range entries {
		if e.serve == nil || e.raw {
			continue
		}
		shape := codec.ShapeOf(e.key)
		if shape == nil {
			t.Errorf("%s has no shape", e.key.Name())
			continue
		}
		for version := e.min; version <= e.max; version++ {
			for range 200 {
				req := kmsg.RequestForKey(int16(e.key))
				req.SetVersion(version)
				fill(reflect.ValueOf(req).Elem(), r, 0)
				untagged(req)
				body := req.AppendTo(nil)
				if _, ok, _ := shape.Check(body, version, req.IsFlexible()); !ok {
					t.Fatalf("%s version %d: a valid body of %d bytes is rejected\n%+v",
						e.key.Name(), version, len(body), req)
				}
				// The check also fails if the Shape describes fewer bytes than the body has.
				if _, ok, _ := shape.Check(body[:max(0, len(body)-1)], version, req.IsFlexible()); ok && len(body) > 0 {
					t.Fatalf("%s version %d: a truncated body is accepted", e.key.Name(), version)
				}
			}
		}
	}
}
