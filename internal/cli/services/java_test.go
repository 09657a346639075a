package services_test

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

func TestClientsWithKafkaConnect(t *testing.T) {
	testbed.Require(t)
	broker := ottlatest.NewCluster(t).Bootstrap()[0]
	java := testbed.StartJavaConnect(t, testbed.WorkerProperties(broker, "java"), testbed.ConnectFile)
	p := params("testdata/java")
	p.Setup = func(env *testscript.Env) error {
		env.Setenv("OTTLA_CONNECT_URL", java.URL)
		env.Setenv("OTTLA_BOOTSTRAP_SERVER", broker)
		return nil
	}
	testscript.Run(t, p)
}
