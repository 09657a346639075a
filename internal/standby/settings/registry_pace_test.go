package settings

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A registry of 5,000 subjects without GET /schemas takes this many requests, and a round has five minutes.
func TestLongRoundSpeedsUpOnlyUntilItEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		var p pacer
		p.beginRound()
		for i := range 20_000 {
			if err := p.wait(ctx); err != nil {
				t.Fatalf("request %d: %v", i, err)
			}
		}
		p.beginRound()
		if limit := p.limiter.Limit(); limit != sourceRate {
			t.Errorf("the next round starts with %v requests a second", limit)
		}
	})
}
