package httpsink

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

// maxResponseBytes keeps a report, in which JSON can escape every byte, below Kafka's default size limit.
const maxResponseBytes = 96 << 10

const outageProperty = "ottla.skip.during.outage"

// sink implements connect.Sink.
type sink struct {
	*settings
	env      connect.Env
	http     *httpclient.Client
	bad      *badrecord.Handler
	reporter *reporter
	encoder  convert.JSONEncoder
	token    token

	converter   *logical.Converter
	placeholder change.Placeholder
	truncations *badrecord.Truncations
	task        connect.SinkTask
	previous    map[connect.TopicPartition]*connect.SinkRecord // the last record, if asksOnNull

	requests, retries int
	reported          time.Time
}

func openSink(ctx context.Context, env connect.Env, task connect.SinkTask, parsed *settings) (connect.Sink, error) {
	s := &sink{settings: parsed, env: env, bad: badrecord.New(env, task), reporter: &reporter{}}
	s.task = task
	s.previous = map[connect.TopicPartition]*connect.SinkRecord{}
	s.converter = s.newConverter()
	s.truncations = badrecord.NewTruncations(task)
	s.placeholder, _ = change.ParsePlaceholder(change.DefaultPlaceholder) // it is valid
	s.encoder.KeepNulls = true
	s.encoder.NumericDecimals = s.numericDecimals
	err := connect.Errors(s.problems)
	if err != nil {
		return nil, err
	}
	if s.reports {
		if s.reporter, err = openReporter(ctx, env); err != nil {
			return nil, fmt.Errorf("reporter: %w", err)
		}
	}
	s.http = httpclient.New(s.client)
	if !env.Config.Bool(outageProperty) { // otherwise the records are to be skipped
		if err := s.http.Reach(ctx, s.url.origin); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

func (s *sink) Close() error {
	s.http.Close()
	s.reporter.close()
	return nil
}

func (s *sink) report(activity string) {
	p := s.bad.Progress()
	p.Activity = activity
	p.Gauges["requests"] = float64(s.requests)
	p.Gauges["retries"] = float64(s.retries)
	s.env.Host.Report(p)
	s.reported = time.Now()
}

func (s *sink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	defer s.report("")
	written, err := s.write(ctx, records)
	if reportErr := s.reporter.flush(ctx); reportErr != nil {
		return reportErr // no offset is committed before its report is stored
	}
	if err != nil {
		return connect.PartialError{Written: written, Err: err}
	}
	return nil
}

// write returns how many of the first records are delivered or skipped.
func (s *sink) write(ctx context.Context, records []*connect.SinkRecord) (int, error) {
	for next := 0; next < len(records); {
		if r := records[next]; s.isTruncation(r) {
			if err := s.truncate(ctx, entry{record: r, position: next}); err != nil {
				return next, err
			}
			next++
			continue
		}
		first := next
		plan := newPlanner(s.batchSize)
		for ; next < len(records) && plan.bytes < maxPendingBytes && !s.isTruncation(records[next]); next++ {
			if err := s.add(ctx, plan, entry{record: records[next], position: next}); err != nil {
				return first, err
			}
		}
		for _, b := range plan.batches {
			if err := s.deliver(ctx, b); err != nil {
				return b.entries[0].position, err // all later batches start after it
			}
			if time.Since(s.reported) > time.Second {
				s.report("")
			}
		}
	}
	return len(records), nil
}

// add renders a record and adds it to a plan, unless it is a tombstone that is skipped.
func (s *sink) add(ctx context.Context, plan *planner, e entry) error {
	r := e.record
	switch isRedundant, err := s.isRedundant(ctx, r); {
	case isRedundant || err != nil:
		return err
	case r.Value == nil && r.Key != nil && s.asksOnNull && s.onNull == "ignore":
		plan.add(e, destination{}, errUndecided)
	case r.Value == nil && s.onNull == "log":
		s.env.Log.Info("skipping a tombstone", "record", r.Origin.String())
	case r.Value != nil || s.onNull != "ignore":
		var to destination
		to, e.body, err = s.render(r)
		plan.add(e, to, err)
	}
	return nil
}

// deliver sends a batch, reports its outcome and applies behavior.on.error.
func (s *sink) deliver(ctx context.Context, b *batch) error {
	var resp *httpclient.Response
	err := b.err
	if err == nil {
		resp, err = s.send(ctx, b)
	}
	switch {
	case err == nil:
		return s.reporter.results(ctx, b, resp)
	case ctx.Err() != nil, errors.As(err, new(tokenError)): // not the outcome of these records
		return err
	}
	if err := s.reporter.failures(ctx, s.settings, b, resp, err); err != nil {
		return err
	}
	if b.err == nil && isOutage(resp) && !s.cfg.Bool(outageProperty) {
		if s.onError != "fail" {
			err = fmt.Errorf("%w; no record is skipped while the API is unavailable, unless you set %s=true",
				err, outageProperty)
		}
		return s.bad.Fail(ctx, b.entries[0].record, err)
	}
	if s.onError == "fail" {
		return s.bad.Fail(ctx, b.entries[0].record, fmt.Errorf("%w; to skip such records, %s", err, s.skipAdvice))
	}
	for _, e := range b.entries {
		if err := s.bad.Skip(ctx, e.record, err, s.onError == "log"); err != nil {
			return err
		}
	}
	return nil
}

// isOutage reports whether a failed request says nothing about its records, so that skipping it would drain the topic.
// The status 500 is none, because many APIs return it for a record that they cannot process.
func isOutage(resp *httpclient.Response) bool {
	if resp == nil {
		return true
	}
	switch resp.Status {
	case http.StatusUnauthorized, http.StatusRequestTimeout, http.StatusTooManyRequests,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return false
}

// send returns the last response, if there is one, and an error unless the request has succeeded.
func (s *sink) send(ctx context.Context, b *batch) (*httpclient.Response, error) {
	request := httpclient.Request{
		Method:      b.method,
		URL:         b.url,
		Body:        s.body(b),
		MaxResponse: maxResponseBytes,
		Secrets:     s.secrets,
		SecretURL:   true,
	}
	request.Header = s.headerOf(b, request.Body)
	for attempt := range retry.Every(0).Loop(ctx) {
		retries := attempt.Number - 1
		resp, err := s.attempt(ctx, request)
		retriable := err != nil
		if failed := (tokenError{}); errors.As(err, &failed) {
			resp = failed.resp
			retriable = failed.resp == nil || httpretry.Transient(failed.resp.Status)
		} else if err == nil && !resp.OK() && !isGone(b, resp) {
			err = resp.Err()
			retriable = s.retryOn.contains(resp.Status)
		}
		switch {
		case !retriable:
			return resp, err
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case retries >= s.backoff.Retries:
			return resp, fmt.Errorf("%w (after %d retries)", err, retries)
		}
		s.retries++
		origin := b.entries[0].record.Origin
		s.report(fmt.Sprintf("retry %d of %d for %v: %v", attempt.Number, s.backoff.Retries, origin, err))
		attempt.SetPause(s.backoff.Delay(retries, resp, time.Now()))
	}
	return nil, ctx.Err()
}

// isGone reports whether a DELETE has found nothing to delete, as happens when it is repeated.
func isGone(b *batch, resp *httpclient.Response) bool {
	return b.method == http.MethodDelete && (resp.Status == http.StatusNotFound || resp.Status == http.StatusGone)
}

func (s *sink) headerOf(b *batch, body []byte) http.Header {
	header := maps.Clone(s.header)
	if b.method == http.MethodDelete {
		header.Del("Content-Type")
	} else if s.labelsJSON && !isText(b.entries[0].record.Value) {
		header.Set("Content-Type", "application/json")
	}
	if name := s.cfg.String(idempotencyProperty); name != "" && header.Get(name) == "" {
		header.Set(name, s.idempotencyKey(b, body))
	}
	return header
}

// attempt sends a request. If the server rejects a token that was cached, it is sent again with a new one.
func (s *sink) attempt(ctx context.Context, r httpclient.Request) (*httpclient.Response, error) {
	header := r.Header
	for {
		r.Header = maps.Clone(header)
		cached := s.token.valid(time.Now())
		if s.oauth != nil {
			if !cached {
				if err := s.fetchToken(ctx); err != nil {
					return nil, err
				}
			}
			r.Header.Set("Authorization", s.token.value)
		}
		s.requests++
		resp, err := s.http.Do(ctx, r)
		if err != nil || s.oauth == nil || !s.oauth.renewOn.contains(resp.Status) {
			return resp, err
		}
		s.token = (token{})
		if !cached {
			return resp, nil
		}
	}
}
