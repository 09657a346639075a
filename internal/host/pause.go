package host

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/errcode"
)

// A service is paused while its topics belong to another cluster (standbyop.Pause). Its backend is then closed, so it
// cannot act, and a promotion opens a new one, which has no memory of records that a failover has removed.

// pausedHealth names no topic, because a probe needs no login.
const pausedHealth = "Another cluster runs the service, until its topics are promoted here."

// errSwitch ends a term. It is no failure: the next one starts at once.
var errSwitch = errors.New("the service is restarting, because its topics have changed their state in a standby")

// A pauser opens the backend of a service only while that may act.
type pauser struct {
	watch *pauseWatch
	log   *slog.Logger
	// openReader, unless it is nil, opens a backend that only reads the topics, and rejects changes with the cause.
	openReader func(ctx context.Context, cause error) (backend, error)
	// checksItself means that the backend finds a pause by itself before it acts, and so is opened in every term. It is
	// for one that authenticates its callers, which must not depend on the cluster's state.
	checksItself bool

	last standbyop.Pause // of the latest term
}

// around returns the attempt that starts the next term.
func (p *pauser) around(open attempt) attempt {
	return func(ctx context.Context, waiting func(error)) (backend, error) {
		for {
			b, err := p.startTerm(ctx, open, waiting)
			if !errors.Is(err, errSwitch) {
				return b, err
			}
		}
	}
}

func (p *pauser) startTerm(ctx context.Context, open attempt, waiting func(error)) (_ backend, err error) {
	probe := p.watch.newProbe()
	t := &term{probe: probe, failed: make(chan error, 1)}
	if p.checksItself {
		t.pause = probe.guess(ctx)
	} else if t.pause, err = probe.first(ctx, waiting); err != nil {
		probe.close()
		return nil, err
	}
	if p.last.Err() != nil && t.pause.Err() == nil {
		probe.awaitBrokers(ctx)
	}
	p.note(t.pause)

	// The term can end while its backend opens. That of a process outlives ctx, which limits only the start.
	opening, abort := context.WithCancel(ctx)
	running, end := context.WithCancelCause(context.WithoutCancel(ctx))
	t.end = end
	t.background.Go(func() {
		defer abort()
		if p.watch.awaitChange(running, t.pause) {
			end(errSwitch)
		}
	})
	if t.backend, err = p.open(opening, t.pause, open, waiting); err != nil {
		if errors.Is(context.Cause(running), errSwitch) {
			err = errSwitch
		}
		t.stopWatching()
		return nil, err
	}
	lacksReader := t.backend == nil && p.wantsReader(t.pause)
	t.background.Go(func() { t.failed <- t.wait(running, lacksReader) })
	return t, nil
}

func (p *pauser) note(now standbyop.Pause) {
	switch {
	case now == p.last:
	case now.Err() != nil:
		p.log.Info("the service is paused", "cause", now.Error())
	default:
		p.log.Info("the service is no longer paused")
	}
	p.last = now
}

func (p *pauser) wantsReader(pause standbyop.Pause) bool {
	return p.openReader != nil && pause.State != ""
}

// open returns the backend of a term, or nil if it has none.
func (p *pauser) open(ctx context.Context, pause standbyop.Pause, open attempt, waiting func(error)) (backend, error) {
	if pause.Err() == nil || p.checksItself {
		return open(ctx, waiting)
	}
	if p.wantsReader(pause) {
		if reader, err := p.openReader(ctx, pause); !errors.Is(err, statetopic.ErrMissing) {
			return reader, err
		}
	}
	return nil, nil //nolint:nilnil // most services have no backend while they are paused
}

// A term is a service for as long as it stays paused for one reason, or stays not paused.
type term struct {
	pause   standbyop.Pause
	backend backend // nil if the service is paused and has no reader

	probe      *pauseProbe
	failed     chan error
	end        context.CancelCauseFunc
	background sync.WaitGroup
}

// wait returns why the term has ended.
func (t *term) wait(running context.Context, lacksReader bool) error {
	var failed <-chan error
	if t.backend != nil {
		failed = t.backend.Failed()
	}
	if !lacksReader {
		select {
		case <-running.Done():
			return context.Cause(running)
		case err := <-failed:
			if t.pause.Err() == nil {
				return t.explain(running, err)
			}
		}
	}
	// The topic of a reader can be rewound, or not be there yet.
	_ = retry.Sleep(running, pausePoll)
	return errSwitch
}

// explain returns errSwitch for the failure of a backend that has noticed a pause before the watch has.
func (t *term) explain(ctx context.Context, failure error) error {
	if now, err := t.probe.read(ctx); err == nil && now != t.pause {
		return errSwitch
	}
	return failure
}

func (t *term) Failed() <-chan error { return t.failed }

func (t *term) Problem() error {
	if err := t.pause.Err(); err != nil {
		return err
	}
	return t.backend.Problem()
}

func (t *term) Warning() (cause, remedy string) {
	if w, warns := t.backend.(warner); warns {
		return w.Warning()
	}
	return "", ""
}

// Handler lets probes succeed during a pause, because restarting the process would not end it.
func (t *term) Handler() http.Handler {
	if t.pause.Err() == nil {
		return t.backend.Handler()
	}
	var rest http.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		const code = http.StatusServiceUnavailable
		w.Header().Set(restclient.CodeHeader, string(errcode.ServicePaused))
		errorReply(code, code, "The service is paused: "+t.pause.Error()).write(w)
	})
	if t.backend != nil {
		rest = t.backend.Handler()
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet || r.URL.Path != "/health" {
			rest.ServeHTTP(w, r)
			return
		}
		reply{http.StatusOK, map[string]string{"status": "paused", "message": pausedHealth}}.write(w)
	})
}

func (t *term) stopWatching() {
	t.end(nil)
	t.background.Wait()
	t.probe.close()
}

func (t *term) Close(ctx context.Context) error {
	t.stopWatching()
	if t.backend == nil {
		return nil
	}
	return t.backend.Close(ctx)
}
