package workertest

import (
	"errors"
	"net/url"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/worker"
)

// Verify compares the tables of a connector with their topics, and returns the result. It fails the test if there is
// none.
func (w *Worker) Verify(name string, repair bool) connectstatus.Verification {
	w.TB.Helper()
	path := "/connectors/" + url.PathEscape(name) + "/verify"
	w.Do("POST", path, worker.VerifyRequest{Repair: repair}, nil)
	var all connectstatus.Verifications
	wait.For(w.TB, "the verification ends", func() error {
		all = connectstatus.Verifications{}
		w.Do("GET", path, nil, &all)
		if all.Latest.State == connectstatus.VerifyRunning {
			return errors.New(all.Latest.Progress())
		}
		return nil
	})
	if all.Result == nil || all.Result.ID != all.Latest.ID {
		w.TB.Fatalf("the verification of %s has no result: %+v", name, all.Latest)
	}
	return *all.Result
}
