package cli

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

// topNode is a row of the node table, computed from the node's metrics.
type topNode struct {
	Node        string       `json:"node"`
	Connections int64        `json:"connections"`
	Requests    *output.Rate `json:"requests_per_s,omitempty"`
	CPUs        *output.Rate `json:"cpus,omitempty"` // CPU cores in use
	Memory      output.Bytes `json:"memory"`
}

// nodeMetrics holds the values of one scrape of a node's metrics.
type nodeMetrics struct {
	node                               string
	connections, requests, cpu, memory float64 // cpu in seconds
}

// requestMetrics sends the login in some client properties only if the node asks for one, and then only over HTTPS,
// which a node takes on the same port, or within this machine.
func requestMetrics(ctx context.Context, page string, props map[string]string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, page, nil)
	if err != nil {
		return nil, err
	}
	options := httptransport.Options{Proxy: httptransport.FromEnvironment}
	if options.TLS, err = cert.FollowHTTPS(vfs.OS(), props); err != nil {
		return nil, err
	}
	web := httptransport.NewClient(httptransport.New(options), 0, httptransport.AllRedirects)
	resp, err := web.Do(req)
	if err != nil || resp.StatusCode != http.StatusUnauthorized {
		return resp, err
	}
	resp.Body.Close()

	req = req.Clone(ctx)
	if !admin.IsLoopback(req.URL.Hostname()) || strings.EqualFold(props["security.protocol"], "SSL") {
		req.URL.Scheme = "https"
	}
	if err := addLogin(req, props); err != nil {
		return nil, err
	}
	web.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return web.Do(req)
}

func addLogin(req *http.Request, props map[string]string) error {
	if strings.EqualFold(props["sasl.mechanism"], config.OAuthBearer) {
		tokens, err := client.Tokens(props, vfs.OS())
		if err != nil {
			return err
		}
		token, err := tokens()
		req.Header.Set("Authorization", "Bearer "+token)
		return err
	}
	if m, invalid := config.ParseJAAS(props["sasl.jaas.config"]); invalid == nil && m.Options["username"] != "" {
		req.SetBasicAuth(m.Options["username"], m.Options["password"])
	}
	return nil
}

// scrapeMetrics reads the metrics endpoint of a node. props are the command's client properties.
func scrapeMetrics(ctx context.Context, page string, props map[string]string) (n nodeMetrics, err error) {
	resp, err := requestMetrics(ctx, page, props)
	if err != nil {
		return n, fmt.Errorf("--metrics: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return n, fmt.Errorf("--metrics %s: %s", page, resp.Status)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	all, err := parser.TextToMetricFamilies(resp.Body)
	if err != nil {
		return n, fmt.Errorf("--metrics %s: the response is not in Prometheus text format: %w", page, err)
	}
	if all["ottla_connections"] == nil {
		return n, fmt.Errorf("--metrics %s: not an Ottla node: the metric ottla_connections is missing", page)
	}
	n.node = page
	if u, err := url.Parse(page); err == nil {
		n.node = u.Host
	}
	n.connections = sum(all["ottla_connections"])
	n.requests = sum(all["ottla_requests_total"])
	n.cpu = sum(all["process_cpu_seconds_total"])
	n.memory = sum(all["process_resident_memory_bytes"])
	return n, nil
}

// sum adds up a metric's series.
func sum(f *dto.MetricFamily) (all float64) {
	for _, m := range f.GetMetric() {
		all += m.GetGauge().GetValue() + m.GetCounter().GetValue()
	}
	return all
}

func (n nodeMetrics) since(was nodeMetrics, over time.Duration) topNode {
	return topNode{
		Node: n.node, Connections: int64(n.connections), Memory: output.Bytes(n.memory),
		Requests: per[output.Rate](n.requests-was.requests, over), CPUs: per[output.Rate](n.cpu-was.cpu, over),
	}
}
