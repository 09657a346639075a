package clientfile

import "testing"

func TestDifference(t *testing.T) {
	const monitor = "io.confluent.monitoring.clients.interceptor.MonitoringConsumerInterceptor"
	for _, c := range []struct {
		role        Role
		name, value string
		differs     bool
	}{
		{Consumer, "interceptor.classes", monitor, false},
		{Consumer, "interceptor.classes", monitor + ", com.acme.Mask", true},
		{Consumer, "partitioner.class", "com.acme.ByTenant", false},
		{Producer, "partitioner.class", "com.acme.ByTenant", true},
		{Producer, "partitioner", "murmur2_random", false},
		{Producer, "partitioner.ignore.keys", "false", false},
		{Producer, "linger.ms", "5", false},
	} {
		if got := Difference(c.role, c.name, c.value); (got != "") != c.differs {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
