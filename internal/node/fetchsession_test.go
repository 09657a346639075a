package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A follower closes its connection to interrupt a fetch whenever it gets new partitions. Abandoned
// sessions would otherwise fill the session cache.
func TestADisconnectedFetchEndsItsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, map[string]string{"max.incremental.fetch.session.cache.slots": "1"})
		c := f.dial()
		id := c.create("a", 1)
		fetch := func(wait time.Duration, session, epoch int32) *kmsg.FetchRequest {
			req := fetchRequest("a", id, 0)
			req.MaxWaitMillis = int32(wait.Milliseconds())
			req.SessionID = session
			req.SessionEpoch = epoch
			return req
		}
		open := func() int32 { return do[*kmsg.FetchResponse](c, fetch(0, 0, 0), 13).SessionID }
		leave := func(session, epoch int32) {
			t.Helper()
			gone := f.raw()
			gone.send(1, fetch(time.Second, session, epoch), 13)
			time.Sleep(100 * time.Millisecond)
			if id := open(); id != 0 {
				t.Fatalf("session %d, want none: the only one is taken", id)
			}
			gone.c.Close()
			time.Sleep(time.Second)
		}
		leave(0, 0)
		session := open()
		if session == 0 {
			t.Fatal("no session: one is kept that nobody was told of")
		}
		leave(session, 1)
		if open() == 0 {
			t.Fatal("no session: one is kept whose reader cannot go on with it")
		}
	})
}
