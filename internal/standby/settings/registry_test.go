package settings

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/client/restclient"
)

// intercept lets a function change or answer the requests to the source's registry, one at a time. It returns true if
// it has answered.
func (r registryRig) intercept(answer func(http.ResponseWriter, *http.Request) bool) {
	hosted := r.hosts["hosted"]
	var mu sync.Mutex
	r.hosts["hosted"] = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		mu.Lock()
		isAnswered := answer(w, req)
		mu.Unlock()
		if !isAnswered {
			hosted.ServeHTTP(w, req)
		}
	})
}

// withoutListing makes the source's registry one that lacks GET /schemas.
func (r registryRig) withoutListing() {
	r.intercept(func(w http.ResponseWriter, req *http.Request) bool {
		if req.URL.Path == "/schemas" {
			w.WriteHeader(http.StatusNotFound)
		}
		return req.URL.Path == "/schemas"
	})
}

// withPagesOf gives the source's registry a limit, and calls before for each page.
func (r registryRig) withPagesOf(limit int, before func(query string)) {
	r.intercept(func(_ http.ResponseWriter, req *http.Request) bool {
		if req.URL.Path == "/schemas" {
			before(req.URL.RawQuery)
			req.URL.RawQuery = fmt.Sprintf("limit=%d&%s", limit, req.URL.RawQuery)
		}
		return false
	})
}

// countReads counts the requests to the source's registry whose path has a part.
func (r registryRig) countReads(part string) *int {
	count := new(int)
	r.intercept(func(_ http.ResponseWriter, req *http.Request) bool {
		if strings.Contains(req.URL.Path, part) {
			*count++
		}
		return false
	})
	return count
}

func (r registryRig) registerVersions(subjects, versions int) {
	r.Helper()
	r.must(r.from.SetLevel(r.Context(), "", "NONE"))
	for i := range subjects * versions {
		r.register(r.from, fmt.Sprint("s", i%subjects), fmt.Sprint("S", i))
	}
}

func (r registryRig) erase(subject string) {
	r.Helper()
	r.must(r.from.Delete(r.Context(), subject, restclient.AllVersions, false))
	r.must(r.from.Delete(r.Context(), subject, restclient.AllVersions, true))
}

// expectSchema reads an ID as a consumer does.
func (r registryRig) expectSchema(subject string, id int, name string) {
	r.Helper()
	var got restclient.Content
	err := r.to.Call.Get(r.Context(), fmt.Sprintf("/schemas/ids/%d?subject=%s", id, subject), &got)
	if err != nil || !strings.Contains(got.Schema, `"`+name+`"`) {
		r.Errorf("ID %d of %s is %s, %v; want %s", id, subject, got.Schema, err, name)
	}
}

func TestRegistryIsReadInPages(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		r.registerVersions(3, 3)
		r.must(r.from.Delete(r.Context(), "s1", 2, false))
		r.withPagesOf(4, func(string) {})
		reads := r.countReads("/versions")
		r.sync()
		if *reads > 0 {
			r.Errorf("%d requests were for single subjects", *reads)
		}
		r.expectEqual(9)
		if !r.versions(r.to)[versionKey{"s1", 2}].deleted {
			r.Error("a deleted version is live")
		}
	})
}

func TestDeletionBetweenPagesHidesNoOtherVersion(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		r.registerVersions(3, 3)
		hosted := r.hosts["hosted"]
		r.withPagesOf(4, func(query string) {
			if strings.Contains(query, "deleted=false&offset=3") {
				hosted.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodDelete, "/subjects/s0", nil))
			}
		})
		r.sync()
		for key, v := range r.versions(r.to) {
			if v.deleted != (key.subject == "s0") {
				r.Errorf("%s: deleted is %v", key, v.deleted)
			}
		}
	})
}

func TestCopiedVersionsAreNotReadAgain(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		r.registerVersions(2, 4)
		r.withoutListing()
		reads := r.countReads("/versions/")
		if _, err := Plan(r.Context(), r.Config); err != nil || *reads > 0 {
			r.Errorf("the plan has read %d versions: %v", *reads, err)
		}
		r.sync()
		r.register(r.from, "s0", "New")
		*reads = 0
		r.sync()
		if *reads != 3 {
			r.Errorf("%d versions were read; want the new one, and the newest known one of each subject", *reads)
		}
		r.expectEqual(9)
	})
}

func TestReplacedVersionsKeepTheirIDs(t *testing.T) {
	for name, prepare := range map[string]func(registryRig){
		"listed": func(registryRig) {}, "by subject": registryRig.withoutListing,
	} {
		t.Run(name, func(t *testing.T) {
			withRegistries(t, func(r registryRig) {
				prepare(r)
				r.registerVersions(1, 2)
				r.register(r.from, ":.other:s", "Old")
				r.sync()
				r.erase("s0")
				r.erase(":.other:s")
				r.register(r.from, "s0", "A")
				r.register(r.from, "s0", "B")
				r.register(r.from, ":.other:s", "New")
				r.sync()
				if warnings := r.sync().Warnings; strings.Contains(fmt.Sprint(warnings), "own subjects") {
					r.Errorf("the replaced versions count as this cluster's own: %q", warnings)
				}
				for i, name := range []string{"S0", "S1", "A", "B"} {
					r.expectSchema("s0", i+1, name)
				}
				r.expectSchema(":.other:s", 1, "Old")
				r.expectSchema(":.other:s", 2, "New")
				subjects, err := r.to.Subjects(r.Context(), false)
				if !slices.Equal(subjects, []string{":.other:s", "s0"}) {
					r.Errorf("the subjects are %q, %v", subjects, err)
				}
			})
		})
	}
}

func TestReplacedReferenceChangesNoSchema(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		ref := restclient.Reference{Name: "Z", Subject: "z", Version: 1}
		r.register(r.from, "z", "Z")
		r.register(r.from, "a", "A", ref)
		r.sync()
		r.erase("a")
		r.erase("z")
		r.register(r.from, "z", "Z")
		r.register(r.from, "b", "B", ref)
		summary, err := Sync(r.Context(), r.Config)
		r.must(err)
		r.expect(summary.Problems, "z version 1 is another schema here", "b version 1")
		r.expectSchema("z", 1, "Z")
		r.expectSchema("a", 2, "A")
	})
}

func TestConfigsWithoutVersionsAreCopiedOrReported(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		r.Topics = []string{"orders"}
		r.register(r.from, ":.other:s", "S")
		r.must(r.from.SetLevel(r.Context(), "", "BACKWARD"))
		r.must(r.from.SetLevel(r.Context(), ":.__GLOBAL:", "FULL"))
		r.must(r.from.SetLevel(r.Context(), "orders-value", "NONE"))
		hosted := r.hosts["hosted"]
		r.intercept(func(w http.ResponseWriter, req *http.Request) bool { // as Confluent's registry has an alias
			switch {
			case req.URL.Path == "/config/nick":
				fmt.Fprint(w, `{"alias":":.other:s"}`)
			case req.URL.Query().Has("aliases"):
				plain := httptest.NewRecorder()
				hosted.ServeHTTP(plain, req)
				var page []map[string]any
				r.must(json.Unmarshal(plain.Body.Bytes(), &page))
				page[0]["aliases"] = []string{"nick"}
				r.must(json.NewEncoder(w).Encode(page))
			default:
				return false
			}
			return true
		})
		r.expect(r.sync().Warnings, "the config alias is not copied", "nick")
		r.expectLevel(":.other:s", "FULL")
		r.expectLevel("orders-value", "NONE")
		r.expectLevel("orders-key", "BACKWARD")
	})
}

func TestVersionThatCannotBeReplacedBlocksUntilItCan(t *testing.T) {
	withRegistries(t, func(r registryRig) {
		r.withoutListing()
		r.must(r.from.SetLevel(r.Context(), "", "NONE"))
		r.register(r.from, "z", "Z")
		r.register(r.from, "z", "Y")
		r.register(r.from, "a", "A", restclient.Reference{Name: "Z", Subject: "z", Version: 1})
		r.sync()
		r.erase("a")
		r.erase("z")
		r.register(r.from, "z", "First")
		r.register(r.from, "z", "Second")
		for range 2 { // the copy of a still refers to version 1
			summary, err := Sync(r.Context(), r.Config)
			r.must(err)
			r.expect(summary.Blockers, "z version 1")
			r.expectSchema("z", 5, "Second")
		}
		r.must(r.to.Delete(r.Context(), "a", restclient.AllVersions, true))
		r.sync()
		r.expectSchema("z", 4, "First")
	})
}
