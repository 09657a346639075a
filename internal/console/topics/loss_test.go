package topics_test

import (
	"bufio"
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

// expectLiveError calls lose once the live tail of orders shows the first record.
func expectLiveError(t *testing.T, b *consoletest.Browser, lose func(), want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, b.URL+"/topics/orders/live", nil)
	must(t, err)
	resp, err := b.Client.Do(req)
	must(t, err)
	defer resp.Body.Close()
	lose = sync.OnceFunc(lose)
	var last string
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		last = last[max(0, len(last)-200):] + lines.Text()
		if strings.Contains(lines.Text(), `data-record=\"0/0`) {
			lose()
		} else if strings.Contains(lines.Text(), want) {
			return
		}
	}
	t.Fatalf("the stream ended without %q:\n%s", want, last)
}

func TestLiveTailReportsARecreatedTopic(t *testing.T) {
	b, bootstrap := orders(t, 1)
	recreate := func() { testbed.Recreate(t, bootstrap[0], "orders", "delete") }
	expectLiveError(t, b, recreate, "cannot read orders-0 at offset 1")
}

func TestLiveTailReportsATruncation(t *testing.T) {
	testbed.Require(t)
	cluster := ottlatest.NewCluster(t, ottlatest.Nodes(testbed.UncleanNodes))
	bootstrap := cluster.Bootstrap()[0]
	unclean := testbed.CreateUncleanTopic(t, cluster, testbed.Client(t, bootstrap), "orders", "delete")
	unclean.StopFollower()
	testbed.Produce(t, bootstrap, &kgo.Record{Topic: "orders", Value: []byte("lost")})
	expectLiveError(t, consoletest.New(t, []string{bootstrap}, web.Config{}), unclean.ElectFollower, "log truncation")
}
