package vfs_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
)

func TestWatch(t *testing.T) {
	const timeout = 10 * time.Second
	for _, test := range []struct {
		name  string
		fault vfs.Rule
		// stalledAfter is when the stall must be reported, within a second. 0 means never.
		stalledAfter time.Duration
	}{
		{"frozen", vfs.Rule{Mutating: true, Hang: true}, timeout},
		{"syncs hang while writes succeed", vfs.Rule{Kind: vfs.OpSync, Hang: true}, timeout},
		{"one file hangs", vfs.Rule{Path: "data*", Kind: vfs.OpSync, Hang: true}, 3 * timeout},
		{"one long sync", vfs.Rule{Path: "data*", Kind: vfs.OpSync, Delay: 25 * time.Second}, 0},
		{"everything is slow", vfs.Rule{Delay: 8 * time.Second}, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfs.Inject(vfs.NewMem())
				var watched vfs.FS
				var changes []bool
				w := vfs.NewWatch(vfs.WatchConfig{
					Timeout: timeout,
					Probe:   func() { _ = vfs.WriteFileSync(watched, "/probe", []byte("x"), 0o644) },
					Changed: func(stalled bool) { changes = append(changes, stalled) },
				})
				watched = w.Wrap(disk)
				disk.Add(test.fault)
				done := make(chan error)
				go func() { done <- vfs.WriteFileSync(watched, "/data", []byte("x"), 0o644) }()

				var got time.Duration
				for start := time.Now(); got == 0 && time.Since(start) < time.Minute; time.Sleep(time.Second) {
					synctest.Wait()
					if w.Stalled() > 0 {
						got = time.Since(start)
					}
				}
				if got < test.stalledAfter || got > test.stalledAfter+time.Second {
					t.Errorf("stalled after %v, want %v", got, test.stalledAfter)
				}
				disk.Clear()
				if err := <-done; err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
				w.Close()
				if test.stalledAfter > 0 && !slices.Equal(changes, []bool{true, false}) || w.Stalled() > 0 {
					t.Errorf("changes %v, and still stalled for %v", changes, w.Stalled())
				}
			})
		})
	}
}
