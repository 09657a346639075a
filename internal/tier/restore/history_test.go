package restore_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

func historyOf(c *tiertest.Cluster) history.History {
	return history.Of(c.Running().Image(), c.Running().ClusterID())
}

func choose(c *tiertest.Cluster, sel restore.Selector) (*point.Point, error) {
	return must(restore.NewInventory(c.Context(), c.Store)).Choose(sel)
}

func ownPoints(c *tiertest.Cluster) []backupop.Point {
	return must(backupop.Points(c.Context(), c.Client())).Points
}

// warns reports whether the cluster has a condition of a kind.
func warns(c *tiertest.Cluster, kind finding.Kind) bool {
	for _, family := range must(c.Running().Metrics().Gather()) {
		for _, m := range family.Metric {
			if strings.Contains(m.String(), string(kind)) && m.GetGauge().GetValue() > 0 {
				return true
			}
		}
	}
	return false
}

func rehearse(r *restore.Request) { r.Rehearsal = true }

func TestEmptyStartDoesNotReplaceTheBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := backedUp(t, nil)
		lost := historyOf(old).ID
		id := old.Running().ClusterID()
		// The same seed gives the same cluster ID.
		c := replace(old, 1, tiertest.Props{"ottla.backup.interval.ms": "3000", "ottla.backup.retention.ms": "5000"})
		c.IgnoreBackups = true
		unfinished := point.NewID(2, 0)
		c.Store.Set(point.OwnerKey(id, unfinished, lost), nil)
		c.Store.Set(point.BegunPrefix(id)+string(unfinished), nil)
		c.Store.Set(point.Object(unfinished+"/metadata").Key(id), nil)
		before := c.ObjectKeys()
		c.Start(c.Nodes...)
		time.Sleep(2 * time.Minute)

		after := c.ObjectKeys()
		for _, key := range before {
			if !slices.Contains(after, key) {
				t.Errorf("the empty cluster has deleted %s", key)
			}
		}
		if len(after) > len(before)+20 || len(ownPoints(c)) > 3 {
			t.Errorf("the empty cluster's own objects do not expire: %q", after)
		}
		command := "ottla restore s3://tier --config FILE --history " + string(lost)
		if logged := c.Running().Logged(command); len(logged) != 1 || !warns(c, condition.BackupFailing) {
			t.Errorf("the empty start is not reported once; the log has %q", logged)
		}
		_, err := choose(c, restore.Selector{Cluster: id})
		wantError(t, err, "history "+string(lost)+", formatted at")

		check(t, restore.Retire(c.Context(), c.Store, must(choose(c, restore.Selector{History: lost}))))
		time.Sleep(10 * time.Second)
		p := must(choose(c, restore.Selector{}))
		if p.History.ID != historyOf(c).ID || warns(c, condition.BackupFailing) {
			t.Errorf("after retiring, %+v is chosen, or the warning stays", p.History)
		}
		c = replace(c, 1, nil)
		revive(c, func(r *restore.Request) { r.History = lost })
		c.Expect("t", 0, 0, 5)
		if h := historyOf(c); h.Parent != lost || point.ID(h.Branch).Sequence() != 1 {
			t.Errorf("the restored cluster has the history %+v", h)
		}
	})
}

// These rehearsals lack the flag.
func TestRehearsalDoesNotBecomeTheBackup(t *testing.T) {
	for name, trial := range map[string]func(old *tiertest.Cluster) *tiertest.Cluster{
		"of an older point": func(old *tiertest.Cluster) *tiertest.Cluster {
			at := time.Now()
			time.Sleep(2 * time.Second)
			backUp(old)
			c := replace(old, 1, nil)
			revive(c, func(r *restore.Request) { r.At = at })
			return c
		},
		"beside the real cluster": func(old *tiertest.Cluster) *tiertest.Cluster {
			c := beside(old, 1)
			revive(c)
			time.Sleep(6 * time.Minute)
			return c
		},
		"at another address": func(old *tiertest.Cluster) *tiertest.Cluster {
			const listeners = "PLAINTEXT://n1:9092,CONTROLLER://n1:9094"
			c := replace(old, 1, nil)
			c.Nodes[0].Props = tiertest.Props{
				"controller.quorum.voters": "1@n1:9094", "listeners": listeners, "advertised.listeners": listeners,
			}
			revive(c)
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := trial(backedUp(t, nil))
				backUp(c)
				_, err := choose(c, restore.Selector{})
				wantError(t, err, "from point 000001-")
			})
		})
	}
}

func TestRehearsalWritesNoPointUntilItIsEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 2, tiertest.Props{"ottla.backup.interval.ms": "3000"})
		must(prepare(c, c.Nodes[0], rehearse))
		_, err := prepare(c, c.Nodes[1])
		wantError(t, err, "it has --rehearsal")
		must(prepare(c, c.Nodes[1], rehearse))
		c.Start(c.Nodes...)
		c.Stop(c.Nodes...)
		c.Start(c.Nodes...)
		time.Sleep(time.Minute)
		c.Expect("t", 0, 0, 5)
		wantError(t, tryBackup(c), "end-rehearsal")
		if len(ownPoints(c)) > 0 || warns(c, condition.BackupFailing) || !warns(c, condition.PartDegraded) {
			t.Fatalf("the points are %v, and the parts %v", ownPoints(c), c.Running().Parts())
		}

		must(operation.Call[bool](c.Context(), c.Client(), backupop.EndRehearsal, struct{}{}))
		wait.Until(t, "a scheduled point", func() bool { return len(ownPoints(c)) > 0 })
		if _, err := choose(c, restore.Selector{}); !errors.Is(err, restore.ErrAmbiguous) {
			t.Errorf("a former rehearsal is chosen without a question: %v", err)
		}
	})
}

func TestCorruptClaimStopsOnlyWhatItMayConcern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 2, nil)
		first := must(restore.Claim(c.Context(), request(c, c.Nodes[0])))
		c.Store.Set(c.Store.Keys(point.RestorePrefix(first.Source))[0], []byte("{"))
		single := beside(c, 1)
		must(prepare(single, single.Nodes[0]))
		_, err := prepare(c, c.Nodes[1])
		wantError(t, err, "--abandon")
		must(restore.Abandon(c.Context(), request(c, c.Nodes[1])))
		must(prepare(c, c.Nodes[1]))
	})
}

func corruptNewestManifest(c *tiertest.Cluster) {
	c.Store.Corrupt(point.ManifestKey(c.Running().ClusterID(), point.ID(ownPoints(c)[0].ID)), 100)
}

func TestHistoryWithoutAReadablePointIsNotPassedOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := backedUp(t, nil)
		ancestor := historyOf(first).ID
		c := restored(first, 1)
		backUp(c)
		corruptNewestManifest(c)
		_, err := choose(c, restore.Selector{})
		wantError(t, err, "history "+string(historyOf(c).ID)+"\n")
		must(choose(c, restore.Selector{History: ancestor}))

		// An ancestor has been replaced, whatever has become of its points.
		backUp(c)
		c = restored(c, 1)
		backUp(c)
		for _, p := range must(restore.NewInventory(c.Context(), c.Store)).Points {
			if p.History.ID == ancestor {
				c.Store.Corrupt(point.ManifestKey(p.Cluster, p.ID), 100)
			}
		}
		must(choose(c, restore.Selector{}))
	})
}

func TestCorruptManifestOfAnotherHistoryIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := backedUp(t, nil)
		lost := historyOf(old).ID
		empty := replace(old, 1, nil)
		empty.IgnoreBackups = true
		empty.Start(empty.Nodes...)
		backUp(empty)
		corruptNewestManifest(empty)
		c := replace(empty, 1, nil)
		revive(c, func(r *restore.Request) { r.History = lost })
		c.Expect("t", 0, 0, 5)
	})
}
