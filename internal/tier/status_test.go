package tier_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/test/tiertest"
)

// The service begins its work on a new leader's partition a moment after the broker does.
func TestStatusListsAPartitionAsSoonAsItIsLed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 1, nil)
		client := c.Client()
		broker := client.Broker(int(c.Nodes[0].ID))
		tiered := map[string]*string{"remote.storage.enable": new("true")}
		for i := range 3 {
			name := fmt.Sprint("t", i)
			if _, err := kadm.NewClient(client).CreateTopic(c.Context(), 1, 1, tiered, name); err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // no time passes
			request := status.Request{Topics: []string{name}}
			resp, err := operation.Call[status.Response](c.Context(), broker, status.Describe, request)
			if err != nil || len(resp.Partitions) != 1 {
				t.Errorf("%s: got %+v, %v, want one partition", name, resp, err)
			}
		}
	})
}
