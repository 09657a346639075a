package listeners

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/file"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/sys/intake"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

const (
	mebibyte = 1 << 20
	jsonType = "application/json"
	formType = "application/x-www-form-urlencoded"
)

// A shape is a kind of request that can have any number of parts.
type shape struct {
	name   string
	target string // such as "POST /path". Each # becomes a number that no other request has.
	body   func(parts int) string
	// real, if not 0, is a number of parts that occurs in real use, and so must succeed.
	real int
}

// A service is a listener's backend in this process.
type service struct {
	name         string
	size, memory int // its limits
	shapes       []shape
	start        func(t *testing.T, bootstrap []string) sender
}

// A sender returns whether a request has succeeded, and the start of the response.
type sender func(target string, body string) (bool, string)

func services() []service {
	return []service{
		{"catalog", 16 * mebibyte, 64 * mebibyte, catalogShapes(), startCatalog},
		{"registry", 2 * mebibyte, 40 * mebibyte, registryShapes(), startRegistry},
		{"connect", 512 << 10, 10 * mebibyte, connectShapes(), startConnect},
		{"console", 8*mebibyte - 100, 128 * mebibyte, consoleShapes(), startConsole},
		{"postgres", 8*mebibyte - 100, 32 * mebibyte, postgresShapes(), startPostgres},
	}
}

func (s service) open(t *testing.T) sender {
	cluster := ottlatest.NewCluster(t, ottlatest.Property("transaction.state.log.num.partitions", "1"))
	send := s.start(t, cluster.Bootstrap())
	requests := 0
	return func(target, body string) (bool, string) {
		requests++
		return send(strings.ReplaceAll(target, "#", strconv.Itoa(requests)), body)
	}
}

func httpSender(client *http.Client, url, contentType, prefix string) sender {
	return func(target, body string) (bool, string) {
		method, path, _ := strings.Cut(target, " ")
		r := must(http.NewRequest(method, url+path, joined(prefix, body)))
		r.ContentLength = int64(len(prefix) + len(body))
		r.Header.Set("Content-Type", contentType)
		status, text, err := exchange(client, r)
		if err != nil {
			panic(err)
		}
		return status < http.StatusMultipleChoices, text
	}
}

func serveJSON(t *testing.T, h http.Handler) sender {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return httpSender(server.Client(), server.URL, jsonType, "")
}

// startCatalog creates the namespace and the table that each request names.
func startCatalog(t *testing.T, bootstrap []string) sender {
	c := must(catalog.Start(catalog.Config{
		Warehouse:     objstore.Location{URL: "file://" + t.TempDir()},
		ClientOptions: []kgo.Opt{kgo.SeedBrokers(bootstrap...)},
		Timeout:       testbed.Timeout,
	}))
	t.Cleanup(func() { c.Close(context.Background()) })
	send := serveJSON(t, c.Handler())
	return func(target, body string) (bool, string) {
		if _, rest, found := strings.Cut(target, "/v1/namespaces/"); found {
			namespace, _, _ := strings.Cut(rest, "/")
			send("POST /v1/namespaces", `{"namespace":["`+namespace+`"]}`)
			send("POST /v1/namespaces/"+namespace+"/tables", `{"name":"t","schema":{"fields":[]}}`)
		}
		return send(target, body)
	}
}

func startRegistry(t *testing.T, bootstrap []string) sender {
	props := map[string]string{"kafkastore.bootstrap.servers": bootstrap[0]}
	r := must(registry.Open(t.Context(), registry.Config{Properties: props}))
	t.Cleanup(func() { r.Close(context.Background()) })
	return serveJSON(t, r.Handler())
}

func startConnect(t *testing.T, bootstrap []string) sender {
	w := workertest.Start(t, testbed.WorkerProperties(bootstrap[0], "limits"), file.Plugins())
	return httpSender(http.DefaultClient, w.URL, jsonType, "")
}

func startConsole(t *testing.T, bootstrap []string) sender {
	b := consoletest.New(t, bootstrap, web.Config{})
	must(b.Kadm.CreateTopic(t.Context(), 1, 1, nil, "t"))
	token := b.Await("/topics/t/produce", "Produce a record").Find(`name="csrf" content="([^"]+)"`)[0]
	return httpSender(b.Client, b.URL, formType, ui.TokenField+"="+token+"&")
}

// startPostgres binds the body to the parameter of a query. The target is its type.
func startPostgres(t *testing.T, bootstrap []string) sender {
	server := pgwire.Serve(must(net.Listen("tcp", "127.0.0.1:0")), pgwire.Config{
		Cluster: pgwire.Cluster{Options: []kgo.Opt{kgo.SeedBrokers(bootstrap...)}},
		Log:     slog.New(slog.DiscardHandler),
	})
	t.Cleanup(func() { server.Close() })
	conn := must(pgconn.Connect(t.Context(), "postgres://ann@"+server.Addr().String()+"/ottla"))
	t.Cleanup(func() { conn.Close(context.Background()) })
	return func(target, body string) (bool, string) {
		query := "SELECT $1::" + target + " IS NULL"
		if err := conn.ExecParams(t.Context(), query, [][]byte{[]byte(body)}, nil, nil, nil).Read().Err; err != nil {
			return false, err.Error()
		}
		return true, ""
	}
}

func TestLargeRequestsOfRealUseSucceed(t *testing.T) {
	suite.Bulk(t)
	for _, s := range services() {
		t.Run(s.name, func(t *testing.T) {
			send := s.open(t)
			for _, sh := range s.shapes {
				if sh.real == 0 {
					continue
				}
				if ok, response := send(sh.target, sh.body(sh.real)); !ok {
					t.Errorf("%d %s: %.500s", sh.real, sh.name, response)
				}
			}
		})
	}
}

// peakOf returns by how much f raises the live heap, at most.
func peakOf(f func()) int {
	live := func() int {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		return int(sample[0].Value.Uint64())
	}
	runtime.GC()
	runtime.GC() // the second empties the pools
	before := live()
	defer debug.SetGCPercent(debug.SetGCPercent(15)) // only a collection tells what is live
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for peak := before; ; peak = max(peak, live()) {
		select {
		case <-done:
			return max(peak, live()) - before
		case <-tick.C:
		}
	}
}

var estimateInError = regexp.MustCompile(`would take about (\d+) MiB`)

// Each shape is sent with the largest size. While that has too many values, it shrinks to what the error allows.
func TestTheWorstRequestsStayWithinTheirMemory(t *testing.T) {
	suite.Slow(t)
	if suite.Race {
		t.Skip("the race detector changes the time that this takes, and nothing that it checks")
	}
	for _, s := range services() {
		t.Run(s.name, func(t *testing.T) {
			if !suite.Alone(t) {
				return
			}
			send := s.open(t)
			for _, sh := range s.shapes {
				s.measure(t, send, sh)
			}
		})
	}
}

func (s service) measure(t *testing.T, send sender, sh shape) {
	const sample = 300
	perPart := (len(sh.body(2*sample)) - len(sh.body(sample)) + sample - 1) / sample
	parts := (s.size - len(sh.body(1))) / perPart
	for {
		body := sh.body(parts)
		var response string
		peak := peakOf(func() { _, response = send(sh.target, body) })
		allowed := max(intake.Ratio*len(body), s.memory)
		estimate := estimateInError.FindStringSubmatch(response)
		report := t.Logf
		if peak > allowed || strings.Contains(response, "is larger than") {
			report = t.Errorf
		}
		if estimate == nil || peak > allowed {
			report("%s: %d parts in %d KiB take %d of %d MiB: %.100q",
				sh.name, parts, len(body)>>10, peak/mebibyte, allowed/mebibyte, response)
			return
		}
		parts = parts * s.memory / (must(strconv.Atoi(estimate[1])) * mebibyte) * 99 / 100
	}
}

func quoted(text string) string {
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	encoder.Encode(text)
	return strings.TrimSpace(b.String())
}
