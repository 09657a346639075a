package host

import (
	"context"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
)

// CheckEveryRouteWithoutCredentials has the metrics of the node, Connect and the registry.
func TestMetricsOfTheProxyAndOfARunnerNeedALogin(t *testing.T) {
	n := startGuardedNode(t, securities()["PLAIN"])
	runner := func(more Properties) string {
		props := n.serviceProperties(merged(Properties{"bootstrap.servers": n.Addr("L0")}, more))
		s, err := testServices().StartSQL(t.Context(), props, Launch{Log: n.host.Log})
		noError(t, err)
		t.Cleanup(func() { s.Close(context.Background()) })
		return s.http.URLs()[0]
	}
	proxies, err := n.embed(nil, config.OttlaRESTEnable)
	noError(t, err)

	const route = "GET " + metricsPath
	guest := n.visitor("127.0.0.1", "")
	service := guest
	service.user = "service"
	service.password = "s"
	for name, url := range map[string]string{"the proxy": proxies[0].URL(), "the runner": runner(nil)} {
		if without, with := guest.try(url, route), service.try(url, route); without != rejects || with != serves {
			t.Errorf("%s %s a guest, and %s a user", name, without, with)
		}
	}
	if guest.try(runner(Properties{"ottla.security.open": "metrics"}), route) != serves {
		t.Error("a runner rejects a guest, although its metrics are open on purpose")
	}
}

func TestAddressOnTheNetworkNeedsASchemeToTakePasswords(t *testing.T) {
	for address, isRejected := range map[string]bool{
		"0.0.0.0:8083": true, ":8083": true, "127.0.0.1:8083": false, "http://0.0.0.0:8083": false,
	} {
		props := merged(securities()["PLAIN"].service, Properties{
			"bootstrap.servers": "127.0.0.1:1", "security.protocol": "SASL_PLAINTEXT", "listeners": address,
		})
		_, err := WorkerKind().checkListeners(props, Launch{}) // it neither binds nor connects
		if (err != nil) != isRejected || isRejected && !strings.Contains(err.Error(), "write https://") {
			t.Errorf("%s: got %v", address, err)
		}
	}
}
