package standby_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

// A fault returns the status with which a registry fails a request of the standby, or 0.
type fault func(*http.Request) int

// A hostedPair is a source with the topics orders and stock and a hosted registry, and a cluster with its own registry.
type hostedPair struct {
	*standbytest.Pair

	t             *testing.T
	hosted, local restclient.Registry // for the test's own requests
	handlers      handlers
	fault         atomic.Pointer[fault]
}

// handlers serves requests in memory, by their host.
type handlers map[string]http.Handler

func (h handlers) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h[req.Host].ServeHTTP(w, req)
	return w.Result(), nil
}

func (p *hostedPair) RoundTrip(req *http.Request) (*http.Response, error) {
	if f := p.fault.Load(); f != nil {
		if status := (*f)(req); status != 0 {
			return &http.Response{StatusCode: status, Body: http.NoBody}, nil
		}
	}
	return p.handlers.RoundTrip(req)
}

func (p *hostedPair) fail(f fault) { p.fault.Store(&f) }

func withHostedRegistry(t *testing.T, test func(*testing.T, *hostedPair)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		props := memcluster.Props{"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}
		p := &hostedPair{Pair: standbytest.New(t, 1, props), t: t, handlers: handlers{}}
		p.B.Registries = p
		p.Start()
		p.hosted = p.open("hosted", p.A)
		p.local = p.open("local", p.B)
		p.A.CreateTopic("orders", 1, nil)
		p.A.CreateTopic("stock", 1, nil)
		test(t, p)
	})
}

func (p *hostedPair) open(host string, s *standbytest.Site) restclient.Registry {
	r, err := registry.Open(p.t.Context(), registry.Config{ClientOptions: []kgo.Opt{
		kgo.SeedBrokers(s.Nodes[0].BrokerAddr()), kgo.Dialer(s.Net.Dialer(memcluster.ClientHost)),
	}})
	must(p.t, err)
	p.t.Cleanup(func() { _ = r.Close(context.Background()) })
	p.handlers[host] = r.Handler()
	return restclient.Registry{Call: restclient.Endpoint{URL: "http://" + host, Transport: p.handlers}.Call}
}

func (p *hostedPair) definition() mirror.Standby {
	def := p.B.Standby(name, p.A)
	def.Topics.Exclude = []string{"_.*"}
	def.Registry = map[string]string{"url": "http://hosted", "target.url": "http://local"}
	return def
}

// follow returns when the standby has copied a first schema, with the ID 1.
func (p *hostedPair) follow() {
	p.t.Helper()
	p.register(p.hosted, "First")
	p.B.MustCreate(standbyop.CreateRequest{Standby: p.definition()})
	p.B.AwaitCheckpoint(name)
	wait.For(p.t, "the first schema", func() error { return p.find("First") })
}

func schemaNamed(subject string) restclient.Submission {
	schema := fmt.Sprintf(`{"type":"record","name":%q,"fields":[]}`, subject)
	return restclient.Submission{Subject: subject, Content: restclient.Content{Schema: schema}}
}

func (p *hostedPair) register(r restclient.Registry, subject string) (id int) {
	p.t.Helper()
	v, err := r.Register(p.t.Context(), schemaNamed(subject))
	must(p.t, err)
	return v.ID
}

func (p *hostedPair) find(subject string) error {
	_, err := p.local.LookUp(p.t.Context(), schemaNamed(subject))
	return err
}

// expectUnusedID registers a schema in the standby's registry.
func (p *hostedPair) expectUnusedID() {
	p.t.Helper()
	if here, there := p.register(p.local, "Here"), p.register(p.hosted, "There"); here <= there {
		p.t.Errorf("a new schema has the ID %d, and the source has reached %d", here, there)
	}
}

func TestFailoverReusesNoIDOfAHostedRegistry(t *testing.T) {
	withHostedRegistry(t, func(_ *testing.T, p *hostedPair) {
		p.follow()
		p.Cut(true)
		p.register(p.hosted, "Late")
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name, Failover: true})
		p.expectUnusedID()
	})
}

func TestSwitchOverWaitsForTheLastSchemas(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		p.follow()
		p.fail(func(req *http.Request) int { return map[string]int{"hosted": http.StatusServiceUnavailable}[req.Host] })
		p.register(p.hosted, "Last")
		waitsFor(p.B, "the source's registry: HTTP 503")

		p.fail(func(req *http.Request) int {
			return map[string]int{http.MethodPost: http.StatusUnprocessableEntity}[req.Method]
		})
		waitsFor(p.B, "Last version 1; remove the cause, or run `ottla standby create` again with --no-registry")

		// Records need no compatibility level.
		p.fail(func(req *http.Request) int {
			return map[string]int{"/config": http.StatusInternalServerError}[req.URL.Path]
		})
		mentions(t, "warnings", p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name}).Warnings, "HTTP 500")
		must(t, p.find("Last"))
	})
}

func TestSwitchOverTriesOtherSettingsAgain(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		p.follow()
		must(t, p.hosted.SetLevel(t.Context(), "First", "FULL"))
		var hasFailed atomic.Bool
		p.fail(func(req *http.Request) int {
			if req.URL.Path == "/config/First" && !hasFailed.Swap(true) {
				return http.StatusServiceUnavailable
			}
			return 0
		})
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name})
		level, _ := p.local.Level(t.Context(), "First", true)
		equal(t, "level", level, "FULL")
	})
}

func TestSlowRegistryDelaysASwitchOverButPreventsNothing(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		const subjects = 20
		for i := range subjects {
			p.register(p.hosted, fmt.Sprint("S", i))
		}
		p.fail(func(req *http.Request) int {
			if req.Host == "hosted" && retry.Sleep(req.Context(), 2*time.Second) != nil || req.URL.Path == "/schemas" {
				return http.StatusNotFound
			}
			return 0
		})
		p.B.MustCreate(standbyop.CreateRequest{Standby: p.definition()})
		p.B.AwaitCheckpoint(name)
		p.register(p.hosted, "Last")

		var waiting []string
		for done := false; !done && len(waiting) < 100; {
			plan, err := p.B.Promote(standbyop.PromoteRequest{Name: name, Execute: true})
			must(t, err)
			waiting = append(waiting, strings.Join(plan.Waiting, "; "))
			done = plan.Done
		}
		mentions(t, "waiting", waiting, "reading the source's subjects, 8 of 21")
		equal(t, "waiting in the end", waiting[len(waiting)-1], "")
		must(t, p.find("Last"))
	})
}

func TestRegistryAcceptsSchemasAfterTheLastTopic(t *testing.T) {
	for _, failover := range []bool{false, true} {
		t.Run(fmt.Sprint("failover=", failover), func(t *testing.T) {
			withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
				p.follow()
				p.Cut(failover)
				req := standbyop.PromoteRequest{Name: name, Topics: []string{"orders"}, Failover: failover}
				mentions(t, "warnings", p.B.AwaitPromotion(req).Warnings, "stays in IMPORT mode")
				_, err := p.local.Register(t.Context(), schemaNamed("Early"))
				equal(t, "status of a registration", restclient.Status(err), http.StatusUnprocessableEntity)

				req.Topics = []string{"stock"}
				warnings := p.B.AwaitPromotion(req).Warnings
				equal(t, "a warning of IMPORT mode", strings.Contains(fmt.Sprint(warnings), "IMPORT"), false)
				p.register(p.local, "Soon")
				pass(time.Minute)
				p.expectUnusedID()
				if !failover {
					p.A.CreateTopic("later", 1, nil)
					wait.For(t, "the schema of a later topic", func() error { return p.find("There") })
				}
			})
		})
	}
}

func TestImportModeEndsOnlyWithUnusedIDs(t *testing.T) {
	t.Run("after a promotion by an earlier release", func(t *testing.T) {
		withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
			p.follow()
			var order mirror.Promotion
			for _, topic := range mirror.TopicsOf(p.B.Running().Image(), name, mirror.Mirroring) {
				promoted := mirror.PromotedTopic{ID: topic.ID, Partitions: []mirror.Handover{{}}}
				order.Topics = append(order.Topics, promoted)
			}
			must(t, p.B.Running().Broker().ChangeMirror(t.Context(), mirror.Change{Standby: name, Promote: &order}))
			pass(time.Minute)
			p.expectUnusedID()
		})
	})
	t.Run("after a deletion", func(t *testing.T) {
		withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
			p.follow()
			_, err := p.B.Delete(standbyop.DeleteRequest{Name: name, DeleteTopics: true, Execute: true})
			must(t, err)
			p.expectUnusedID()
		})
	})
}

func TestSchemaIDsContinueAfterASwitchOverOfAllTopics(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		p.follow()
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name})
		equal(t, "next ID", p.register(p.local, "Second"), 2)
	})
}

func TestRegistryLeavesAStandbyOnlyOnRequest(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		p.follow()
		req := standbyop.CreateRequest{Standby: p.definition()}
		req.Standby.Registry = nil
		p.B.MustCreate(req)
		p.register(p.hosted, "Second")
		wait.For(t, "the second schema", func() error { return p.find("Second") })

		p.fail(func(req *http.Request) int { return map[string]int{"hosted": http.StatusServiceUnavailable}[req.Host] })
		req.NoRegistry = true
		mentions(t, "warnings", p.B.MustCreate(req).Warnings, "stops copying")
		pass(time.Minute)
		p.expectUnusedID()
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name})
	})
}
