package worker

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
)

func TestConverterInheritsOnlyTheTruststoreOfALocalWorker(t *testing.T) {
	for servers, inherits := range map[string]bool{"localhost:9092": true, "localhost:9094": false} {
		props := map[string]string{
			"bootstrap.servers":       servers,
			"ssl.truststore.location": filepath.Join(t.TempDir(), "missing.jks"),
		}
		parsed, _ := Properties().Parse(props)
		h := host{rt: &runtime{settings: &settings{Config: parsed, props: props}}}
		_, err := h.TLSStore(map[string]string{"ssl.endpoint.identification.algorithm": ""})
		if hasReadIt := err != nil; hasReadIt != inherits {
			t.Errorf("with %s: got %v", servers, err)
		}
	}
}

func TestConnectorWithItsOwnLoginGetsOnlyTheAllowedAWSCredentials(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "worker")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	login := func(servers string) map[string]string {
		return map[string]string{
			"bootstrap.servers": servers, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "AWS_MSK_IAM",
		}
	}
	props := login("127.0.0.1:1")
	parsed, _ := Properties().Parse(props)
	for name, c := range map[string]struct {
		overrides map[string]string
		allowed   []string
		signs     bool
	}{
		"the worker's login": {signs: true},
		"another cluster":    {overrides: login("127.0.0.1:2")},
		"another module":     {overrides: map[string]string{"sasl.jaas.config": "IAMLoginModule required;"}},
		"allowed variables":  {overrides: login("127.0.0.1:2"), allowed: []string{"AWS_*"}, signs: true},
	} {
		rt := &runtime{settings: &settings{Config: parsed, props: props}}
		rt.cfg.Access.Env = c.allowed
		options, err := rt.connection(nil, "producer", c.overrides, "test")
		if err != nil {
			t.Fatal(err)
		}
		unused, err := kgo.NewClient(options...) // it connects only for a request
		if err != nil {
			t.Fatal(err)
		}
		mechanisms, _ := unused.OptValue(kgo.SASL).([]sasl.Mechanism)
		unused.Close()
		_, _, err = mechanisms[0].Authenticate(t.Context(), "b-1.kafka.eu-west-1.amazonaws.com:9098")
		namesRemedy := strings.Contains(fmt.Sprint(err), "ottla.connect.allowed.env")
		if (err == nil) != c.signs || namesRemedy == c.signs {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
