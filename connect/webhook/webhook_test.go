package webhook

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

const phrase = "correct-horse-battery"

func properties(more ...string) map[string]string {
	props := map[string]string{
		"topic": "t", "auth.type": bearer, "auth.secret": phrase, "read.timeout.ms": "120000",
		"ack.timeout.ms": "120000",
	}
	for i := 0; i < len(more); i += 2 {
		props[more[i]] = more[i+1]
	}
	return props
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if g, w := fmt.Sprint(got), fmt.Sprint(want); g != w {
		t.Errorf("got  %.1000s\nwant %s", g, w)
	}
}

func contains(t *testing.T, got any, part string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), part) {
		t.Errorf("%q is missing in %v", part, got)
	}
}

// sender sends each request on a connection of its own.
type sender struct {
	*testing.T
	addr string
	tls  *tls.Config
}

func (s sender) await() {
	wait.For(s, "the connector listens", func() error {
		c, err := net.Dial("tcp", s.addr)
		if err == nil {
			c.Close()
		}
		return err
	})
}

// send writes the text of a request, and returns a function that waits for the status and body.
func (s sender) send(text string) func() string {
	c, err := net.Dial("tcp", s.addr)
	if err != nil {
		return err.Error
	}
	if s.tls != nil {
		c = tls.Client(c, s.tls)
	}
	s.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(testbed.Timeout))
	if _, err := io.WriteString(c, text); err != nil {
		return err.Error
	}
	return func() string {
		defer c.Close()
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			return err.Error()
		}
		body, _ := io.ReadAll(resp.Body)
		return fmt.Sprint(resp.StatusCode, " ", strings.TrimSpace(string(body)))
	}
}

const head = "POST / HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " + phrase + "\r\n"

func post(body string, headers ...string) string {
	return fmt.Sprintf("%s%sContent-Length: %d\r\n\r\n%s",
		head, strings.Join(append(headers, ""), "\r\n"), len(body), body)
}

// kafka is a task whose commits wait for the test if gate is set.
type kafka struct {
	connect.SourceTask
	gate    chan error
	waiting chan struct{}

	mu      sync.Mutex
	records []string
}

func gated() *kafka { return &kafka{gate: make(chan error), waiting: make(chan struct{}, 100)} }

func (k *kafka) Emit(_ context.Context, r *connect.SourceRecord) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	text := fmt.Sprintf("%v=%s", r.Key, convert.ToString(r.Value))
	for _, h := range r.Headers {
		text += fmt.Sprintf(";%s:%v", h.Name, h.Value)
	}
	k.records = append(k.records, text)
	return nil
}

func (k *kafka) Commit(ctx context.Context) error {
	if k.gate == nil {
		return nil
	}
	k.waiting <- struct{}{}
	select {
	case err := <-k.gate:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (k *kafka) emitted() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return strings.Join(k.records, " ")
}

// start returns a function that stops the task and returns its error.
func start(t *testing.T, k *kafka, more ...string) (sender, func() error) {
	s := sender{T: t, addr: testbed.FreeAddr(t)}
	env := connecttest.Env(t, config(), properties(append(more, "listen.address", s.addr)...))
	ended := make(chan error, 1)
	ctx, cancel := context.WithCancel(context.Background())
	go func() { ended <- run(ctx, env, k) }()
	stop := sync.OnceValue(func() error {
		cancel()
		return <-ended
	})
	t.Cleanup(func() { _ = stop() })
	s.await()
	return s, stop
}

func TestRecords(t *testing.T) {
	split := []string{"split.array", "true", "key.field", "/id", "max.records.per.request", "2"}
	for _, c := range []struct {
		props             []string
		request           string
		response, records string
	}{
		{nil, post(`[1, {"a":2}]`, "Cookie: c", "X-Event: e"), `200 {"records":1}`, "<nil>=[1, {a=2}]"},
		{
			[]string{"key.header", "x-id", "headers.include", "x-event,Absent"},
			post(`1`, "X-Id: 7", "X-Event: a", "X-Event: b"),
			"200",
			"7=1;x-event:a;x-event:b",
		},
		{[]string{"key.header", "X-Id"}, post(`1`), "no header X-Id", ""},
		{
			[]string{"key.header", "X-Id", "key.required", "false", "value.format", "string"},
			post(`a=b`),
			"200",
			"<nil>=a=b",
		},
		{[]string{"value.format", "bytes"}, post("\xff"), "200", "<nil>=/w=="},
		{[]string{"value.format", "string"}, post("\xff"), "UTF-8", ""},
		{split, post(` [{"id":1}, {"id":"b"}]`), `200 {"records":2}`, "1={id=1} b={id=b}"},
		{
			append(split, "value.format", "string"),
			post(`[{"id": 123456789012345678901} ]`),
			"200",
			`123456789012345678901={"id": 123456789012345678901}`,
		},
		{split, post(`{"id":1}`), "200", "1={id=1}"},
		{split, post(`[]`), `200 {"records":0}`, ""},
		{split, post(`[{"id":1},{}]`), "element 1: the key is missing", ""},
		{split, post(`[1,2,3]`), "more than 2 elements", ""},
		{split, post(`[{"id":1}] x`), "400", ""},
		{split, post(``), "400", ""},
		{nil, post(`null`), "tombstone", ""},
		{nil, post(`{`), "400", ""},
		{nil, post(`1`, "Content-Encoding: gzip"), "415", ""},
		{[]string{"path", "/hook"}, post(`1`), "404", ""},
		{nil, strings.Replace(post(`1`), "POST", "GET", 1), "405", ""},
		{nil, strings.Replace(post(`1`), phrase, "other", 1), "401", ""},
		{
			[]string{"auth.type", github},
			post(`1`, "X-Hub-Signature-256: sha256="+strings.Repeat("0", 64)),
			`401 {"records":0,"error":"the signature does not match"}`,
			"",
		},
		{[]string{"max.body.bytes", "3"}, post(`123`), "200", "<nil>=123"},
		{[]string{"max.body.bytes", "3"}, head + "Content-Length: 4\r\n\r\n", "413", ""}, // without waiting for the body
		{[]string{"max.body.bytes", "3"}, head + "Transfer-Encoding: chunked\r\n\r\n4\r\n1234\r\n0\r\n\r\n", "413", ""},
	} {
		k := new(kafka)
		s, stop := start(t, k, c.props...)
		contains(t, s.send(c.request)(), c.response)
		equal(t, []any{k.emitted(), stop()}, []any{c.records, context.Canceled})
	}
}

func TestSlowSenderTimesOut(t *testing.T) {
	k := new(kafka)
	s, _ := start(t, k, "read.timeout.ms", "50")
	// On a loaded machine the timeout can come before the headers are read, which has no response.
	got := s.send(head + "Content-Length: 2\r\n\r\n1")()
	if strings.HasPrefix(got, "200") || strings.Contains(got, "i/o timeout") || k.emitted() != "" {
		t.Errorf("got the response %q and the records %q", got, k.emitted())
	}
}

func TestResponseFollowsTheCommit(t *testing.T) {
	k := gated()
	s, stop := start(t, k, "max.concurrent.requests", "1")
	first := s.send(post("1"))
	<-k.waiting
	contains(t, s.send(head+"Content-Length: 1\r\n\r\n")(), `503 {"records":0,"error":"too many concurrent requests`)
	k.gate <- errors.New("lost " + phrase)
	equal(t, first(), `503 {"records":0,"error":"the task has failed; the records may have been written"}`)
	wait.For(t, "the failed task has closed its port", func() error {
		if got := s.send(post("2"))(); !strings.Contains(got, "refused") {
			return errors.New(got)
		}
		return nil
	})
	equal(t, []any{k.emitted(), stop()}, "[<nil>=1 lost "+phrase+"]")
}

func TestStalledKafkaRejectsAtOnce(t *testing.T) {
	k := gated()
	s, _ := start(t, k, "ack.timeout.ms", "30")
	wait.For(t, "the writer is stalled", func() error {
		got := s.send(post("1"))()
		contains(t, got, "503")
		if !strings.Contains(got, "not acknowledging") {
			return errors.New(got)
		}
		return nil
	})
	contains(t, s.send(head+"Content-Length: 1\r\n\r\n")(), "503") // without waiting for the body
	close(k.gate)
	wait.For(t, "requests are accepted again", func() error {
		if got := s.send(post("2"))(); !strings.HasPrefix(got, "200") {
			return errors.New(got)
		}
		return nil
	})
}

func TestConnectionsAreLimited(t *testing.T) {
	k := gated()
	s, _ := start(t, k, "max.connections", "1")
	responses := make(chan string, 1)
	for held := false; !held; { // the connection of start may still count
		go func() { responses <- s.send(post("1"))() }()
		select {
		case <-k.waiting:
			held = true
		case <-responses:
		}
	}
	if got := s.send(strings.Replace(post("2"), "POST", "GET", 1))(); strings.HasPrefix(got, "405") {
		t.Error("a second connection was served")
	}
	close(k.gate)
	contains(t, <-responses, "200")
}

func TestTLS(t *testing.T) {
	ca, err := cert.NewCA("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	pem, err := ca.Issue(pkix.Name{CommonName: "hook"}, []string{"localhost"}, time.Now(), time.Hour)
	pair, pairErr := tls.X509KeyPair(pem, pem)
	if err != nil || pairErr != nil {
		t.Fatal(err, pairErr)
	}
	key, chain, _ := strings.Cut(string(pem), "-----BEGIN CERT")
	k := new(kafka)
	s, _ := start(
		t,
		k,
		"ssl.keystore.type", "PEM",
		"ssl.keystore.key", key,
		"ssl.keystore.certificate.chain", "-----BEGIN CERT"+chain,
		"ssl.truststore.type", "PEM",
		"ssl.truststore.certificates", string(ca.CertificatePEM()),
		"ssl.client.auth", "required",
	)
	s.send(post(`"plain"`))()
	s.tls = &tls.Config{ServerName: "localhost", RootCAs: x509.NewCertPool()}
	s.tls.RootCAs.AddCert(ca.Certificate)
	s.send(post(`"anonymous"`))()
	s.tls.Certificates = []tls.Certificate{pair}
	contains(t, s.send(post("1"))(), "200")
	equal(t, k.emitted(), "<nil>=1")
}

func TestValidation(t *testing.T) {
	for want, more := range map[string][]string{
		"authorization may hold":   {"headers.include", "a,authorization"},
		"X-Hub-Signature may hold": {"headers.include", "X-Hub-Signature"},
		"X-Api-Key may hold":       {"key.header", "X-Api-Key"},
		"x-own may hold":           {"auth.header", "X-Own", "headers.include", "x-own"},
		"not the name":             {"headers.include", "X-*"},
		"only one":                 {"key.header", "A", "key.field", "/a"},
		"auth.username":            {"auth.type", basic},
		"base64":                   {"auth.type", standard},
		"acknowledges nothing":     {"producer.override.acks", "0"},
		"need a keystore":          {"ssl.client.auth", "required"},
		"not encrypted":            {"listen.address", ":8084"},
	} {
		_, problems := newServer(connecttest.Env(t, config(), properties(more...))) // it does not listen
		contains(t, problems, want)
	}
	_, problems := config().Parse(map[string]string{"topic": "a b", "auth.type": "none"})
	equal(t, len(problems), 3) // the secret is missing
}

// With a transaction interval of ten minutes, only the connector's own commit can make the records visible.
func TestWorker(t *testing.T) {
	for _, support := range []string{"disabled", "enabled"} {
		t.Run(support, func(t *testing.T) {
			t.Parallel()
			bootstrap := ottlatest.NewCluster(
				t,
				ottlatest.Property("group.initial.rebalance.delay.ms", "0"),
				ottlatest.Property("offsets.topic.num.partitions", "1"),
				ottlatest.Property("transaction.state.log.num.partitions", "1"),
			).Bootstrap()[0]
			props := testbed.WorkerProperties(bootstrap, "connect")
			props["exactly.once.source.support"] = support
			props["offset.flush.interval.ms"] = "600000"
			s := sender{T: t, addr: testbed.FreeAddr(t)}
			w := workertest.Start(t, props, Plugins())
			w.Put(
				"hook",
				properties(
					"connector.class", "WebhookSource",
					"listen.address", s.addr,
					"split.array", "true",
					"transaction.boundary", "interval",
					"key.converter", "StringConverter",
					"value.converter", "StringConverter",
					"producer.override.max.request.size", "2000",
					"errors.tolerance", "all",
				),
			)
			s.await()
			var responses []func() string
			for i := range 20 {
				responses = append(responses, s.send(post(fmt.Sprintf("[%d,%d]", i, i))))
			}
			for _, response := range responses {
				equal(t, response(), `200 {"records":2}`)
			}
			contains(t, s.send(post(`["`+strings.Repeat("x", 3000)+`","last"]`))(),
				`422 {"records":1,"error":"element 0:`)
			equal(t, string(testbed.Consume(t, bootstrap, "t", 41)[40].Value), "last")

			w.Stop()
			workertest.Start(t, props, Plugins())
			s.await()
			contains(t, s.send(post(`"moved"`))(), "200")
			equal(t, string(testbed.Consume(t, bootstrap, "t", 42)[41].Value), "moved")
		})
	}
}

func TestAFormIsRejectedWithTheRemedy(t *testing.T) {
	d := decoder{format: "json"}
	form := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
	_, err := d.records(form, []byte("payload=%7B%7D"))
	contains(t, err, "application/json")
	_, err = d.records(form, []byte("{}")) // curl labels any body as a form
	equal(t, err, nil)
}
