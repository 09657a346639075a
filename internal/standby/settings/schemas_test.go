package settings

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/restclient"
	server "ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/test/memcluster"
)

// hosts serves requests in memory. A host's password is its name.
type hosts map[string]http.Handler

func (h hosts) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if _, password, _ := req.BasicAuth(); password == req.Host {
		h[req.Host].ServeHTTP(w, req)
	} else {
		w.WriteHeader(http.StatusUnauthorized)
	}
	return w.Result(), nil
}

type registryRig struct {
	*rig
	hosts    hosts
	from, to registry
}

func withRegistries(t *testing.T, test func(registryRig)) {
	t.Helper()
	withRig(t, nil, nil, func(base *rig) {
		r := registryRig{rig: base, hosts: hosts{}}
		for host, c := range map[string]*memcluster.Cluster{"hosted": r.source, "local": r.local} {
			reg, err := server.Open(r.Context(), server.Config{ClientOptions: []kgo.Opt{
				kgo.SeedBrokers(c.Nodes[0].BrokerAddr()), kgo.Dialer(c.Net.Dialer(memcluster.ClientHost)),
			}})
			r.must(err)
			r.Cleanup(func() { _ = reg.Close(context.Background()) })
			r.hosts[host] = reg.Handler()
		}
		r.Transport = r.hosts
		r.Topics = []string{"orders"}
		r.Standby.Registry = map[string]string{
			"url": "https://hosted/", "basic.auth.user.info": "key:hosted", "target.url": "http://me:local@local",
		}
		var err error
		r.from, err = r.openRegistry("")
		r.must(err)
		r.to, err = r.openRegistry(targetPrefix)
		r.must(err)
		test(r)
	})
}

func submission(subject, name string, references ...restclient.Reference) restclient.Submission {
	field := "int"
	if len(references) > 0 {
		field = references[0].Name
	}
	schema := fmt.Sprintf(`{"type":"record","name":%q,"fields":[{"name":"f","type":%q}]}`, name, field)
	return restclient.Submission{Subject: subject, Content: restclient.Content{Schema: schema, References: references}}
}

func (r registryRig) register(reg registry, subject, name string, references ...restclient.Reference) {
	r.Helper()
	_, err := reg.Register(r.Context(), submission(subject, name, references...))
	r.must(err)
}

func (r registryRig) versions(reg registry) map[versionKey]version {
	r.Helper()
	all, err := reg.read(r.Context(), nil, func(int, int) {})
	r.must(err)
	return all.versions
}

func (r registryRig) expectEqual(count int) {
	r.Helper()
	if got, want := r.versions(r.to), r.versions(r.from); len(want) != count || !reflect.DeepEqual(got, want) {
		r.Errorf("the standby has %v\nthe source has %v", got, want)
	}
}

func (r registryRig) expectLevel(subject, want string) {
	r.Helper()
	if got, err := r.to.Level(r.Context(), subject, true); got != want {
		r.Errorf("the level of %q is %s, %v; want %s", subject, got, err, want)
	}
}

func TestHostedSchemasKeepTheirIDsAndFollowDeletions(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		ctx := r.Context()
		r.must(r.from.SetLevel(ctx, "", "NONE"))
		r.register(r.from, "z", "Old")
		r.register(r.from, "z", "Z")
		r.register(r.from, "a/b", "A", restclient.Reference{Name: "Z", Subject: "z", Version: 2})
		r.register(r.from, ":.other:s", "S")
		r.must(r.from.Delete(ctx, "z", 1, false))
		r.must(r.from.SetLevel(ctx, "z", "FULL"))
		if plan, err := Plan(ctx, r.Config); err != nil || len(r.versions(r.to)) > 0 {
			r.Errorf("Plan: %+v, %v", plan, err)
		}
		r.sync()
		r.expectEqual(4)
		r.expectLevel("", "NONE")
		r.expectLevel("z", "FULL")

		r.must(r.from.DeleteSettings(ctx, restclient.Config, "z"))
		r.sync()
		r.expectLevel("z", "NONE")

		r.must(r.from.Delete(ctx, "a/b", restclient.AllVersions, false))
		r.must(r.from.Delete(ctx, "z", restclient.AllVersions, false))
		r.must(r.from.Delete(ctx, ":.other:s", restclient.AllVersions, false))
		r.sync()
		r.expectEqual(4)

		r.must(r.from.Delete(ctx, "a/b", restclient.AllVersions, true))
		r.sync()
		if v := r.versions(r.to)[versionKey{"a/b", 1}]; v.ID != 3 || !v.deleted {
			r.Errorf("after a permanent deletion, the standby has %+v; want the ID to stay readable", v)
		}
	})
}

func TestRegistryAcceptsSchemasOnlyAfterThePromotionWhichNeedsNoSource(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		r.register(r.from, ":.other:s", "S")
		r.sync()
		subjects := []string{"new", ":.other:new"}
		for _, subject := range subjects {
			if _, err := r.to.Register(r.Context(), submission(subject, "New")); err == nil {
				r.Errorf("%s has taken an ID that the source may assign", subject)
			}
		}
		delete(r.hosts, "hosted")
		r.Standby.Ended = true
		r.Source = nil
		r.must(FinishSchemas(r.Context(), r.Config))
		r.sync()
		for _, subject := range subjects {
			r.register(r.to, subject, "New")
		}
	})
}

func TestOwnSchemasAreNeitherReplacedNorDeleted(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		r.register(r.to, "own", "Own")
		r.register(r.from, "taken", "Taken")
		r.register(r.from, "free", "Free")
		for _, call := range []func(context.Context, Config) (Summary, error){Plan, Sync} {
			summary, err := call(r.Context(), r.Config)
			r.must(err)
			r.expect(summary.Problems, "its own schemas", "taken version 1")
		}
		got := r.versions(r.to)
		if len(got) != 2 || got[versionKey{"own", 1}].deleted || got[versionKey{"free", 1}].ID != 2 {
			r.Errorf("the standby has %v", got)
		}
	})
}

func TestFailedReadOfTheRegistryDeletesNothing(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		r.register(r.from, "s", "S")
		r.sync()
		hosted := r.hosts["hosted"]
		r.hosts["hosted"] = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if strings.HasSuffix(req.URL.String(), "/versions") || req.URL.Path == "/schemas" {
				w.WriteHeader(http.StatusTooManyRequests)
				return
			}
			hosted.ServeHTTP(w, req)
		})
		summary, err := Sync(r.Context(), r.Config)
		r.must(err)
		r.expect(summary.Problems, "the source's registry", "429")
		r.hosts["hosted"] = hosted
		r.expectEqual(1)
	})
}

func TestInvalidRegistryPropertiesAreNamedWithoutTheirValues(t *testing.T) {
	for key, value := range map[string]string{
		"url": "me:secret@host", "basic.auth.user.info": "secret", "bearer.auth.token": "secret",
	} {
		var cfg Config
		cfg.Standby.Registry = map[string]string{"url": "http://host"}
		cfg.Standby.Registry[key] = value
		_, err := cfg.openRegistry("")
		if text := fmt.Sprint(err); !strings.Contains(text, key) || strings.Contains(text, "secret") {
			t.Errorf("%s: %v", key, err)
		}
	}
}
