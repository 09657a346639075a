package broker

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowDiskOperationIsAnErrorOnlyIfItHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for overdue, want := range map[time.Duration]bool{80 * time.Millisecond: false, time.Minute: true} {
			var out strings.Builder
			done := make(chan struct{})
			time.AfterFunc(overdue, func() { close(done) })
			reportHung(t.Context(), slog.New(slog.NewTextHandler(&out, nil)), "data", done)
			if strings.Contains(out.String(), "level=ERROR") != want {
				t.Errorf("overdue by %v: got the log %q", overdue, &out)
			}
		}
	})
}
