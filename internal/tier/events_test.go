package tier_test

import (
	"fmt"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/test/wait"
)

// awaitEvent waits until the history has an event of the topic, given as its kind, offsets and principal.
func (u uploads) awaitEvent(want string) {
	u.T.Helper()
	a := admin.New(u.Client(), admin.Options{})
	wait.For(u.T, "the event", func() error {
		all, err := a.Events(u.Context())
		var got []string
		for _, e := range all {
			got = append(got, fmt.Sprintf("%s %s %s", e.Kind, e.Offsets(1), e.By))
		}
		if err == nil && !slices.Contains(got, want) {
			return fmt.Errorf("the events are %q, want %q", got, want)
		}
		return err
	})
}

func TestTheRemovalOfRemoteRecordsIsAnEvent(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 100)
		wait.Until(t, "local retention", func() bool { return u.status().LocalStart > 20 })
		local := u.drained().LocalStart
		u.awaitEvent(fmt.Sprintf("local_retention 0:0-%d ", local-1))

		u.deleteRecords(10)
		u.awaitEvent("delete_records 0:0-9 User:ANONYMOUS")

		u.configure(switchedOff())
		u.awaitEvent(fmt.Sprintf("delete_records 0:10-%d ", local-1))
		u.awaitEvent("objects_deleted 0 ")
	})
}
