package apply

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/restclient"
)

func TestWhichValuesOfAConnectorAreSecret(t *testing.T) {
	const definition = `[{"name": "url", "type": "STRING"}, {"name": "declared", "type": "PASSWORD"},
		{"name": "api.key", "type": "STRING"}, {"name": "http.headers", "type": "LIST"}, {"name": "key.fields", "type": "LIST"},
		{"name": "token.expiry.ms", "type": "LONG"}, {"name": "field", "type": "STRING"}]`
	cluster := &Cluster{Connect: func(_ context.Context, _, path string, _, result any) (http.Header, error) {
		if path != "/connector-plugins/Known/config" {
			return nil, &restclient.Error{Status: http.StatusNotFound}
		}
		return nil, json.Unmarshal([]byte(definition), result)
	}}
	const jaas = "producer.override.sasl.jaas.config"
	for _, c := range []struct {
		class, name, value string
		secret             bool
	}{
		{"Known", "url", "jdbc:postgresql://db:5432/shop?user=app", false},
		{"Known", "url", "https://host/path?mail=a@b.c", false},
		{"Known", "url", "postgres://app:${env:PASSWORD}@db/shop", false},
		{"Known", "url", "jdbc:mysql://db/shop?password=${file:/run/a:b}&ssl=true", false},
		{"Known", "url", "postgres://app:p/a@ss@db/shop", true},
		{"Known", "url", "redis://:pw@cache", true},
		{"Known", "url", "https://ghp_token@host/", true},
		{"Known", "url", "jdbc:postgresql://db/shop?user=app&password=pw", true},
		{"Known", "url", "jdbc:sqlserver://db;user=sa;Password={pw};", true},
		{"Known", "url", "jdbc:oracle:thin:scott/tiger@db:1521:orcl", true},
		{"Known", "url", "https://a.blob.core.windows.net/c?sv=1&sig=abc", true},
		{"Known", "url", "https://hooks.slack.com/services/T000/B000/XXXXXXXX", true},
		{"Known", "url", "Endpoint=sb://x/;SharedAccessKey=abc", true},
		{"Known", "field", `{"type": "service_account", "private_key": "abc"}`, true},
		{"Known", "field", `{"password": "abc"}`, true},
		{"Known", "declared", "x", true},
		{"Known", "declared", "${env:X}", false},
		{"Known", "declared", "half-${env:X}", true},
		{"Known", "api.key", "abc", true},
		{"Known", "http.headers", "X-Auth:abc", true},
		{"Known", "key.fields", "id", false},
		{"Known", "token.expiry.ms", "1000", false},
		{"Known", "undefined", "1234", true},
		{"Known", jaas, `PlainLoginModule required username="a" password="b";`, true},
		{"Known", jaas, `PlainLoginModule required username="a" password="${env:B}";`, false},
		{"Known", jaas, `Custom required user="${env:A}" pin="1234";`, true},
		{"Known", "producer.override.linger.ms", "5", false},
		{"Known", "producer.override.ssl.key.password", "pw", true},
		{"Known", "value.converter.basic.auth.user.info", "a:b", true},
		{"Known", "value.converter.schema.registry.url", "https://a:b@registry", true},
		{"Known", "transforms.t.field", "id", false},
		{"Unknown", "topics", "orders", false},
		{"Unknown", "field", "anything", true},
		{"Unknown", "enabled", "true", false},
	} {
		config := manifest.Config{
			manifest.ClassKey:   {Text: c.class},
			"transforms.t.type": {Text: "Known"},
			c.name:              {Text: c.value},
		}
		if err := cluster.markSecrets(t.Context(), config); err != nil {
			t.Fatal(err)
		}
		if config[c.name].Secret != c.secret || config[manifest.ClassKey].Secret {
			t.Errorf("%s=%s of %s: secret is %t", c.name, c.value, c.class, config[c.name].Secret)
		}
	}
}

func TestErrorsOfServersLoseTheirSecrets(t *testing.T) {
	run := &Run{want: manifest.NewSet(), have: plan.NewState()}
	run.want.Brokers["1"] = manifest.Config{"a": {Text: `pa"ss word`, Secret: true}}
	got := run.redact(errors.New(`invalid value pa"ss word, "pa\"ss word" or pa%22ss+word`)).Error()
	if strings.Count(got, plan.Hidden) != 3 {
		t.Error(got)
	}
}
