package worker_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
)

type verifyFunc = func(context.Context, connect.Env, *connect.Verification) ([]connect.Comparison, error)

// startVerifying starts a worker whose sink has a Verify function.
func (r *rig) startVerifying(verify verifyFunc) *workertest.Worker {
	plugins := r.plugins()
	for i, c := range plugins.Connectors {
		if c.Sink != nil {
			plugins.Connectors[i].Verify = verify
			plugins.Connectors[i].Config = connect.ConfigDef{{Name: "pass", Type: connect.PropertyPassword}}
		}
	}
	return workertest.Start(r.T, r.props, plugins)
}

func awaitVerification(w *workertest.Worker, state, activity string) (all connectstatus.Verifications) {
	w.TB.Helper()
	wait.For(w.TB, "the verification is "+state, func() error {
		all = connectstatus.Verifications{}
		w.Do("GET", "/connectors/out/verify", nil, &all)
		if all.Latest == nil || all.Latest.State != state || all.Latest.Activity != activity {
			return fmt.Errorf("got %+v", all.Latest)
		}
		return nil
	})
	return all
}

func TestVerificationReadsWhatTheSinkHasCommittedAndOutlastsItsWorker(t *testing.T) {
	r := newRig(t)
	r.produce("t", "a", "b")
	repaired := false
	verify := func(ctx context.Context, _ connect.Env, v *connect.Verification) ([]connect.Comparison, error) {
		committed, behind, err := v.AwaitCommit(ctx)
		ranges, listErr := v.Partitions(ctx, append(v.Topics, "missing")...)
		if err := errors.Join(err, listErr); err != nil {
			return nil, err
		}
		result := connect.Comparison{Table: "copy", Equal: committed[ranges[0].TopicPartition], Pending: behind}
		_, err = v.Read(ctx, ranges[0], func(record *connect.SinkRecord) error {
			if !repaired {
				result.Missing++
				result.Keys = append(result.Keys, connect.KeyDifference{Key: record.Value.(string), Kind: "missing"})
			}
			return nil
		})
		result.Repaired = v.Repair
		repaired = repaired || v.Repair
		return []connect.Comparison{result}, err
	}
	w := r.startVerifying(verify)
	w.Put("out", sink("topics", "t"))
	w.Do("POST", "/connectors/out/verify", nil, nil)
	result := awaitVerification(w, connectstatus.VerifyDiffers, "").Result
	equal(t, result.Summary(), "2 rows are equal; 2 keys differ")

	w.Do("POST", "/connectors/out/verify", map[string]bool{"repair": true}, nil)
	awaitVerification(w, connectstatus.VerifyEqual, "")
	w.Stop()
	w = r.startVerifying(verify)
	result = awaitVerification(w, connectstatus.VerifyEqual, "").Result
	equal(t, result.Summary(), "2 rows are equal; 2 keys were repaired")
	equal(t, fmt.Sprint(result.Tables[0].Keys), "[{a missing [] true} {b missing [] true}]")

	// A sink that does not run is not waited for, and its copy is not called equal.
	w.Do("PUT", "/connectors/out/stop", nil, nil)
	awaitStatus(w, "out", all(0, "STOPPED"))
	r.produce("t", "c")
	w.Do("POST", "/connectors/out/verify", nil, nil)
	equal(t, awaitVerification(w, connectstatus.VerifyLimited, "").Result.Pending, 1)

	w.Do("DELETE", "/connectors/out", nil, nil)
	w.Put("out", sink("topics", "t"))
	_, body := call(t, w.URL, "GET", "/connectors/out/verify", "")
	contains(t, body, `{"latest":null,"result":null}`)
}

func TestAVerificationCanFollowTheResultOfAnother(t *testing.T) {
	w := newRig(t).startVerifying(
		func(context.Context, connect.Env, *connect.Verification) ([]connect.Comparison, error) {
			return []connect.Comparison{{Table: "copy"}}, nil
		})
	w.Put("out", sink("topics", "t"))
	for range 30 {
		var started connectstatus.Verification
		w.Do("POST", "/connectors/out/verify", nil, &started)
		// A pause between the requests would let the job store its end.
		for all := (connectstatus.Verifications{}); all.Result == nil || all.Result.ID != started.ID; {
			w.Do("GET", "/connectors/out/verify", nil, &all)
			if all.Latest.ID != started.ID || all.Latest.Error != "" {
				t.Fatalf("got %+v", all.Latest)
			}
		}
	}
}

func TestAnyWorkerShowsAndCancelsAVerification(t *testing.T) {
	r := newRig(t)
	verify := func(ctx context.Context, env connect.Env, v *connect.Verification) ([]connect.Comparison, error) {
		if v.Repair {
			return nil, errors.New("the database rejects " + env.Config.Original()["pass"])
		}
		env.Host.Report(connect.Progress{Activity: "reading", Done: 1})
		<-ctx.Done()
		return nil, ctx.Err()
	}
	first := r.startVerifying(verify)
	second := r.startVerifying(verify)
	first.Put("out", sink("topics", "t", "pass", "s3cret-word"))
	first.Do("POST", "/connectors/out/verify", nil, nil)
	awaitVerification(second, connectstatus.VerifyRunning, "reading")
	code, body := call(t, second.URL, "POST", "/connectors/out/verify", "")
	equal(t, code, http.StatusConflict)
	contains(t, body, "is being verified (reading: 1)")
	second.Do("DELETE", "/connectors/out/verify", nil, nil)
	awaitVerification(second, connectstatus.VerifyCanceled, "")

	first.Do("POST", "/connectors/out/verify", map[string]bool{"repair": true}, nil)
	failed := awaitVerification(second, connectstatus.VerifyFailed, "")
	if failed.Result != nil || failed.Latest.Error != "the database rejects [hidden]" {
		t.Errorf("got %+v", failed.Latest)
	}

	first.Do("POST", "/connectors/out/verify", nil, nil)
	awaitVerification(second, connectstatus.VerifyRunning, "reading")
	first.Stop()
	contains(t, awaitVerification(second, connectstatus.VerifyFailed, "").Latest.Error, "has stopped")

	second.Put("in", counter())
	code, body = call(t, second.URL, "POST", "/connectors/in/verify", "")
	equal(t, code, http.StatusBadRequest)
	contains(t, body, "cannot be verified")
}

func TestVerificationFindsTheOtherWritersOfItsTables(t *testing.T) {
	r := newRig(t)
	r.produce("people-eu", "a")
	plugins := r.plugins()
	for i := range plugins.Connectors {
		c := &plugins.Connectors[i]
		if c.Sink == nil {
			continue
		}
		c.Config = connect.ConfigDef{{Name: "pass", Type: connect.PropertyPassword}}
		c.Verify = func(ctx context.Context, _ connect.Env, v *connect.Verification) ([]connect.Comparison, error) {
			people := connect.TableRef{Name: "people"}
			writers, err := v.OtherWriters(ctx, []connect.TableRef{people})
			return []connect.Comparison{{Table: people.Name, Advice: writers[people]}}, err
		}
		c.Writes = func(
			ctx context.Context, env connect.Env, v *connect.Verification, tables []connect.TableRef,
		) ([]connect.TableRef, error) {
			if password := env.Config.Original()["pass"]; password != "" {
				return nil, errors.New("the database rejects " + password)
			}
			topics, err := v.RoutedTopics(ctx)
			isOther := func(table connect.TableRef) bool { return !slices.Contains(topics, table.Name) }
			return slices.DeleteFunc(slices.Clone(tables), isOther), err
		}
	}
	w := workertest.Start(r.T, r.props, plugins)
	w.Put("out", sink("topics", "people"))
	w.Put("unrelated", sink("topics", "people-eu"))
	w.Put("routed", sink("topics", "people-eu", "transforms", "route", "transforms.route.type", "RegexRouter",
		"transforms.route.regex", "(.*)-eu", "transforms.route.replacement", "$1"))
	w.Do("PUT", "/connectors/routed/stop", nil, nil)
	w.Do("POST", "/connectors/out/verify", nil, nil)
	equal(t, fmt.Sprint(awaitVerification(w, connectstatus.VerifyEqual, "").Result.Tables[0].Advice), "[routed]")

	w.Put("broken", sink("pass", "s3cret-word"))
	w.Do("POST", "/connectors/out/verify", nil, nil)
	failure := awaitVerification(w, connectstatus.VerifyFailed, "").Latest.Error
	contains(t, failure,
		"whether connector broken writes the same tables; correct or delete it: the database rejects [hidden]")
}
