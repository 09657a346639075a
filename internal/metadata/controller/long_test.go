package controller

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/record"
)

// Appending valid values must not grow a list config beyond what a record can hold, which would
// make the metadata log unreadable.
func TestOversizedListConfigIsRejected(t *testing.T) {
	w := newWorld(Config{})
	for _, line := range []string{"activate", "register 1", "beat 1", "create t partitions=1 rf=1"} {
		w.play(t, line)
	}
	for i, want := range []int16{0, kerr.InvalidConfig.Code} {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		value := strings.Repeat(string(rune('a'+i)), record.MaxString/2+1)
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "cleanup.policy", Op: opAppend, Value: &value},
			},
		}}
		r, err := w.c.Handle(w.env(), req, Requester{})
		if err != nil || w.commit(r) != nil {
			t.Fatal(err)
		}
		if got := r.Response.(*kmsg.IncrementalAlterConfigsResponse).Resources[0]; got.ErrorCode != want {
			t.Errorf("append %d: error %d %v, want %d", i, got.ErrorCode, got.ErrorMessage, want)
		}
	}
}
