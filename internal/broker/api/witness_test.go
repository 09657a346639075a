package api

import (
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
)

func TestWitnessChecksTheShapeOfRequests(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	h := new(WitnessServer)
	for _, api := range witnessAPIs() {
		name := kmsg.NameForKey(api.ApiKey)
		for version := api.MinVersion; version <= api.MaxVersion; version++ {
			for range 20 {
				req := kmsg.RequestForKey(api.ApiKey)
				req.SetVersion(version)
				fill(reflect.ValueOf(req).Elem(), random, 0)
				untagged(req)
				r := &wire.Request{Key: api.ApiKey, Version: version, Body: req.AppendTo(nil)}
				if _, err := h.parse(r); err != nil {
					t.Fatalf("%s version %d: %v", name, version, err)
				}
				if len(r.Body) == 0 {
					continue
				}
				// kmsg rejects a truncated body too, but with another message.
				r.Body = r.Body[:len(r.Body)-1]
				if _, err := h.parse(r); err == nil || !strings.Contains(err.Error(), "a field is missing") {
					t.Fatalf("%s version %d: a truncated body reached the decoder: %v", name, version, err)
				}
			}
		}
	}
}
