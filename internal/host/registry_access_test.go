package host

import (
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/test/consoletest"
)

// The console, the REST proxy and converters call the registry without its listener.
func TestEveryWayToTheRegistryHasTheUsersRights(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	admin := n.user("service", "s")
	reader := n.user("reader", "r")
	n.grant(kadm.NewACLs().Topics("mine"))
	url := n.find("registry").URL()
	for _, subject := range []string{"mine-value", "payroll-value", "com.acme.Event"} {
		schema := `{"type":"record","name":"R","fields":[{"name":"` + subject[:3] + `","type":"int"}]}`
		admin.gets("200", http.MethodPost, url+"/subjects/"+subject+"/versions", Properties{"schema": schema})
	}
	reader.gets(`200["mine-value"]`, http.MethodGet, url+"/subjects", nil)
	reader.gets("200min", http.MethodGet, url+"/schemas/ids/1?subject=mine-value", nil)
	reader.gets("403", http.MethodGet, url+"/schemas/ids/2?subject=mine-value", nil)
	n.produce(&kgo.Record{Topic: "mine", Value: []byte{0, 0, 0, 0, 3, 14}})
	reader.gets("200com", http.MethodGet, url+"/schemas/ids/3", nil)

	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: n.clientTLS("")}
	b := consoletest.Open(t, strings.TrimSuffix(n.embedded.console.url, "/"), transport)
	b.Get("/login")
	b.Post("/login", "user", "reader", "password", "r", "next", "/topics")
	b.Get("/schemas").Has("mine-value").Lacks("payroll")

	options, err := clientOptions(merged(n.client, Properties{
		"bootstrap.servers": n.Addr("L0"),
		"sasl.jaas.config":  plainModule + `username="reader" password="r";`,
	}))
	noError(t, err)
	own := n.find("registry")
	local := &localRegistry{node: n.host, urls: own.http.URLs(), handler: own.backend.Handler()}
	connector := httpauth.SenderWith(func() ([]kgo.Opt, error) { return options, nil })
	for _, transport := range []http.RoundTripper{
		local.route()(nil, connector),
		callerTransport{registry: restRegistry{own: own}, user: restUser{options: options}},
	} {
		inProcess := visitor{t: t, client: &http.Client{Transport: transport}}
		inProcess.gets("200min", http.MethodGet, url+"/schemas/ids/1", nil)
		inProcess.gets("403", http.MethodGet, url+"/schemas/ids/2", nil)
	}
}
