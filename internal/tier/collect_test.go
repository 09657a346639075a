package tier_test

import (
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/segment"
)

// remoteSegments returns the keys of the .meta objects, which only remote segments have.
func (u uploads) remoteSegments() []string { return u.objects(segment.MetaSuffix) }

func (u uploads) deleteTopic() {
	u.T.Helper()
	if _, err := u.Admin().DeleteTopic(u.Context(), "t"); err != nil {
		u.T.Fatal(err)
	}
}

func (u uploads) backUp() {
	u.T.Helper()
	if _, err := backupop.Run(u.Context(), u.client, nil); err != nil {
		u.T.Fatal(err)
	}
}

func TestObjectsOutlastTheUndeletePeriod(t *testing.T) {
	withUploads(t, 1, tiertest.Props{"ottla.topic.undelete.ms": "600000"}, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		u.drained()
		want := u.ObjectKeys()
		u.deleteTopic()
		bubble.Elapse(5 * time.Minute)
		u.Nodes[0].Kill()
		u.Start(u.Nodes[0])
		bubble.Elapse(4 * time.Minute)
		if got := u.ObjectKeys(); !slices.Equal(got, want) {
			t.Fatalf("%d of %d objects are left before the period ends", len(got), len(want))
		}
		wait.Until(u.T, "the deletion of the objects", func() bool { return len(u.ObjectKeys()) == 0 })
	})
}

func TestObjectsLastAsLongAsARestorePointNeedsThem(t *testing.T) {
	props := tiertest.Props{
		"ottla.topic.undelete.ms":   "0",
		"ottla.backup.retention.ms": "0", // only the newest point is kept
	}
	causes := map[string]func(uploads){
		"topic deleted":        uploads.deleteTopic,
		"tiering switched off": func(u uploads) { u.configure(switchedOff()) },
		"records expired":      func(u uploads) { u.configure(tiertest.Props{"retention.ms": "1"}) },
	}
	for name, drop := range causes {
		t.Run(name, func(t *testing.T) {
			withUploads(t, 1, props, nil, func(t *testing.T, u uploads) {
				u.Produce("t", 0, 0, 50)
				u.drained()
				u.backUp()
				held := u.remoteSegments()
				drop(u)
				bubble.Elapse(5 * time.Minute) // longer than the wait for the first sweep
				if got := u.remoteSegments(); !slices.Equal(got, held) {
					t.Fatalf("%d of the point's %d segments are left", len(got), len(held))
				}
				u.backUp()
				bubble.Elapse(time.Hour) // the regular sweep, or the next attempt for a deleted topic
				wait.Until(u.T, "the deletion of the objects", func() bool { return len(u.remoteSegments()) == 0 })
			})
		})
	}
}
