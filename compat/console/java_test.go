package console_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

func TestBothRuntimes(t *testing.T) {
	s := newSite(t, "java")
	c := newCluster(t)
	controller := testbed.FreeAddr(t)
	javaURL := "http://" + testbed.FreeAddr(t)
	worker := testbed.WriteProperties(t, map[string]string{
		"ottla.connect.java.url":        javaURL,
		"ottla.connect.java.timeout.ms": "60000",
	})
	node := c.serve(testbed.Ottla(t), append(
		c.services(),
		"node.id=1",
		"controller.quorum.voters=1@"+controller,
		"listeners=PLAINTEXT://"+c.broker+",CONTROLLER://"+controller,
		"offsets.topic.replication.factor=1",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.min.isr=1",
		"ottla.connect.config="+worker,
	)...)
	c.awaitServices(node)

	props := testbed.WorkerProperties(c.broker, "java")
	props["listeners"] = javaURL
	props["plugin.path"] = testbed.HomeMadePlugins(t)
	java := testbed.StartJavaConnect(t, props)
	killer := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { java.Kill() }))
	defer killer.Close()

	s.Open = c.console
	s.KillJava = killer.URL
	walk(t, s)
}
