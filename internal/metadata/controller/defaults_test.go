package controller

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/defaults"
)

// upgradedWorld returns a cluster that the previous release has formed, under a controller of this release.
func upgradedWorld(t *testing.T, cfg Config) standbyWorld {
	t.Helper()
	w := standbyWorld{newWorld(cfg), t}
	w.play(t, "activate")
	w.c.cfg.RecordHistory = true
	w.play(t, "activate")
	return w
}

// registerWith registers a broker that has the given features of Ottla.
func (w standbyWorld) registerWith(id string, features ...string) {
	req := w.registration(args{words: []string{id}})
	for _, name := range features {
		req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{Name: name})
	}
	w.handle(req)
}

// checkDefaults lets the controller check whether it can adopt the defaults, and reports whether they are adopted.
func (w standbyWorld) checkDefaults() bool {
	w.now = w.now.Add(adoptEvery)
	for _, r := range w.c.adoptDefaults(w.env()) {
		if err := w.commit(r); err != nil {
			w.t.Fatal(err)
		}
	}
	return defaults.Adopted(w.img)
}

func TestANewClusterHasTheDefaultsFromItsStart(t *testing.T) {
	w := newWorld(Config{RecordHistory: true})
	w.play(t, "activate")
	if !defaults.Adopted(w.img) {
		t.Error("the first records do not adopt the defaults")
	}
}

func TestAnUpgradedClusterAdoptsTheDefaultsWithItsLastNode(t *testing.T) {
	migrating := true
	w := upgradedWorld(t, Config{Migrating: func() bool { return migrating }})
	w.registerWith("1", defaults.Feature)
	if w.checkDefaults() {
		t.Fatal("adopted while the cluster can return to Apache Kafka")
	}
	migrating = false
	w.registerWith("2")
	if w.checkDefaults() {
		t.Fatal("adopted next to a broker of the previous release")
	}
	w.now = w.now.Add(time.Minute) // the session of the earlier incarnation ends
	w.registerWith("2", defaults.Feature)
	if !w.checkDefaults() {
		t.Fatal("not adopted after the last upgrade")
	}
	w.checkDefaults()
	if !w.c.adoptAt.IsZero() {
		t.Error("the checks go on after the adoption")
	}
}
