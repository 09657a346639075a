package standby_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/wait"
)

// A limitedRegistry is a hosted registry that rejects the requests beyond a limit in each second.
type limitedRegistry struct {
	versions []restclient.Version
	aliases  []string // of the first version; they cost a request for a config each, and no import

	mu         sync.Mutex
	limit      int
	retryAfter string
	levels     map[string]string
	requests   map[int64]int // by second
}

// host replaces the source's registry.
func (p *hostedPair) host(subjects, limit int) *limitedRegistry {
	r := &limitedRegistry{limit: limit, levels: map[string]string{}, requests: map[int64]int{}}
	for i := range subjects {
		s := schemaNamed(fmt.Sprint("S", i))
		v := restclient.Version{Subject: s.Subject, Version: 1, ID: i + 1, Content: s.Content}
		r.versions = append(r.versions, v)
	}
	p.handlers["hosted"] = r
	return r
}

func (r *limitedRegistry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests[time.Now().Unix()]++
	switch level := r.levels[strings.TrimPrefix(req.URL.Path, "/config/")]; {
	case r.requests[time.Now().Unix()] > r.limit:
		w.Header().Set("Retry-After", r.retryAfter)
		w.WriteHeader(http.StatusTooManyRequests)
	case req.URL.Path == "/subjects":
		fmt.Fprint(w, `["S0"]`)
	case req.URL.Path == "/schemas":
		listing, _ := json.Marshal(r.versions)
		aliases, _ := json.Marshal(r.aliases)
		fmt.Fprintf(w, `[{"aliases":%s,%s`, aliases, listing[len("[{"):])
	case level != "":
		fmt.Fprintf(w, `{"compatibilityLevel":%q}`, level)
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

func (r *limitedRegistry) change(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

// load returns the requests since its last call: all, the most in one second, and the rejected ones.
func (r *limitedRegistry) load() (total, peak, rejected int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.requests {
		total += n
		peak = max(peak, n)
		rejected += max(n-r.limit, 0)
	}
	clear(r.requests)
	return total, peak, rejected
}

func (p *hostedPair) expectLevel(subject, want string) {
	p.t.Helper()
	level, _ := p.local.Level(p.t.Context(), subject, true)
	equal(p.t, "level of "+subject, level, want)
}

func TestHostedRegistryKeepsMostOfItsRate(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		const subjects = 120
		const limit = 75
		r := p.host(subjects, limit)
		p.B.MustCreate(standbyop.CreateRequest{Standby: p.definition()})
		pass(time.Minute)
		must(t, p.find("S119"))
		_, firstPeak, _ := r.load()

		r.change(func() { r.levels["S7"] = "FULL" })
		pass(time.Minute)
		if total, _, _ := r.load(); total > subjects/2 {
			t.Errorf("%d requests in a minute without a new schema", total)
		}
		pass(3 * time.Minute)
		p.expectLevel("S7", "FULL")

		r.change(func() {
			for _, v := range r.versions {
				r.levels[v.Subject] = "NONE"
			}
		})
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name})
		for _, v := range r.versions {
			p.expectLevel(v.Subject, "NONE")
		}
		if _, lastPeak, _ := r.load(); max(firstPeak, lastPeak) > limit/2 {
			t.Errorf("%d requests in a second of the first round, and %d in the switch-over", firstPeak, lastPeak)
		}
	})
}

func TestHostedRegistryWithALowLimitSlowsTheStandby(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		r := p.host(100, 10)
		r.levels["S99"] = "FULL"
		p.B.MustCreate(standbyop.CreateRequest{Standby: p.definition()})
		pass(2 * time.Minute)
		p.expectLevel("S99", "FULL")
		if _, _, rejected := r.load(); rejected > 8 {
			t.Errorf("%d requests were rejected", rejected)
		}
	})
}

func TestHostedRegistrysRetryAfterIsHonoured(t *testing.T) {
	for _, seconds := range []int64{20, 100} { // within a round, and across rounds
		t.Run(fmt.Sprint(seconds), func(t *testing.T) {
			withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
				r := p.host(1, 75)
				r.retryAfter = fmt.Sprint(seconds)
				p.B.MustCreate(standbyop.CreateRequest{Standby: p.definition()})
				pass(15 * time.Second)
				r.load()
				r.change(func() { r.limit = 0 })
				pass(time.Minute + time.Duration(seconds)*time.Second)
				r.change(func() {
					times := slices.Sorted(maps.Keys(r.requests))
					if len(times) < 2 || times[1]-times[0] < seconds {
						t.Errorf("the requests were in the seconds %v", times)
					}
				})
			})
		})
	}
}

func TestHostedRegistryWithThousandsOfConfigsAllowsASwitchOver(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		r := p.host(1, 75)
		for i := range 4000 {
			r.aliases = append(r.aliases, fmt.Sprint("z", i))
		}
		r.levels["z999"] = "FULL" // the last in their order
		p.B.MustCreate(standbyop.CreateRequest{Standby: p.definition()})
		p.B.AwaitCheckpoint(name)
		for start := time.Now(); time.Since(start) < 5*time.Minute; pass(time.Second) {
			plan, err := p.B.Promote(standbyop.PromoteRequest{Name: name, Execute: true})
			must(t, err)
			if plan.Done {
				mentions(t, "warnings", plan.Warnings, "too many configs to read again")
				p.expectLevel("z999", "FULL")
				return
			}
		}
		t.Error("the switch-over outlasts the default of --wait")
	})
}

func TestHostedRegistrysInvalidSchemaIsCopied(t *testing.T) {
	withHostedRegistry(t, func(t *testing.T, p *hostedPair) {
		const text = `syntax = "proto3"; message Order { string id = 1 [(validate.rules).string.min_len = 1]; }`
		p.host(2, 75).versions[0].Content = restclient.Content{Type: "PROTOBUF", Schema: text}
		p.B.MustCreate(standbyop.CreateRequest{Standby: p.definition()})
		wait.For(t, "the valid schema", func() error { return p.find("S1") })
		v, err := p.local.Version(t.Context(), "S0", 1, false)
		must(t, err)
		equal(t, "schema", v.Schema, text)
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name})
	})
}
