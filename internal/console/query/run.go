package query

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/kafka"
	"ottla.dev/ottla/internal/sql/syntax"
)

// The limits of queries. docs/users/console.md lists them.
const (
	maxQueries     = 4
	maxUserQueries = 2
	maxQueryBytes  = 16 << 10
	maxScans       = 8
	maxMemory      = 64_000_000
	maxDuration    = 5 * time.Minute // of a query that is not live
	maxWarnings    = 10

	updateInterval = 500 * time.Millisecond
)

// slots counts the running queries.
type slots struct {
	mu     sync.Mutex
	all    int
	byUser map[string]int
}

func (s *slots) take(user string) (release func(), ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all >= maxQueries || user != "" && s.byUser[user] >= maxUserQueries {
		return nil, false
	}
	if s.all == 0 {
		s.byUser = map[string]int{}
	}
	s.all++
	s.byUser[user]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.all--
		s.byUser[user]--
	}, true
}

// execution is one run of a statement.
type execution struct {
	*web.Request
	out     *web.Stream // nil for an export
	text    string
	live    bool
	started time.Time

	result   *result
	status   sql.Status
	warnings []ui.Node
	updated  time.Time
}

func (s *slots) serve(r *web.Request, out *web.Stream) error {
	e := &execution{Request: r, out: out, text: r.Value("q"), live: r.Value("live") != "", started: time.Now()}
	for _, id := range []string{notesID, tableID, chartID} {
		out.Replace(id)
	}
	out.Replace(statusID, "Starting…")
	err := s.run(e, e.show)
	if err == nil || errors.Is(err, context.Canceled) {
		return nil
	}
	failure := ui.Error(err)
	if fault, ok := errors.AsType[*syntax.Error](err); ok {
		message, place, _ := strings.Cut(fault.Error(), "\n")
		failure = ui.Notice(ui.Bad, message, ui.Code(ui.A("class", "place"), place)).Add(ui.A("role", "alert"))
	}
	out.Replace(statusID, ui.Badge(ui.Bad, "Failed"))
	out.Replace(notesID, failure, e.warnings)
	return nil
}

// run takes a slot, prepares the statement of an execution, and passes it to use.
func (s *slots) run(e *execution, use func(context.Context, syntax.Statement, *sql.Query) error) error {
	var release func()
	e.Settle(func() (ok bool) { // the query that this one replaces may still be ending
		release, ok = s.take(e.User)
		return ok
	})
	if release == nil {
		return web.Errorf(http.StatusTooManyRequests, "too many queries are running (the limit is %d for a user and %d in all); stop one and try again", maxUserQueries, maxQueries)
	}
	defer release()
	if len(e.text) > maxQueryBytes {
		return fmt.Errorf("query too long: the console's limit is %d bytes; use `ottla sql`", maxQueryBytes)
	}
	statements, err := syntax.Parse(e.text)
	if err != nil {
		return err
	}
	if len(statements) != 1 {
		return fmt.Errorf("expected one statement, but found %d", len(statements))
	}
	ctx, cancel := context.WithCancel(e.Ctx)
	defer cancel()
	if !e.live {
		ctx, cancel = context.WithTimeout(ctx, maxDuration)
		defer cancel()
	}
	q, err := sql.Prepare(ctx, statements[0], e.options(ctx))
	if e.Audit("SQL: "+e.text, err); err != nil {
		return err
	}
	defer q.Close()
	if err = use(ctx, statements[0], q); errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("query timeout: the console ends a query after %s, and a live one after an hour; `ottla sql` has no limit", ui.Duration(maxDuration))
	}
	return err
}

// show runs a query, and streams its result to the page.
func (e *execution) show(ctx context.Context, statement syntax.Statement, q *sql.Query) (err error) {
	if statement.Explain || e.Value("explain") != "" {
		e.out.Replace(statusID, "The plan, with each step above its inputs")
		e.out.Replace(notesID, ui.Code(strings.Join(q.Explain(), "\n")))
		return nil
	}
	e.result = newResult(q, statement.Query, e.live)
	if err = q.Run(ctx, e.result); errors.Is(err, errEnough) {
		e.warnings, err = append(e.warnings, ui.Notice(ui.Warn, "The result is incomplete: the console shows only its first "+ui.Count(len(e.result.rows), "row", "rows")+".",
			ui.E("p", "This command prints all of it:"), ui.Command(e.CommandOn("sql", []string{e.text})))), nil
	}
	e.update(true, err == nil)
	return err
}

func (e *execution) options(ctx context.Context) sql.Options {
	scans := 0
	return sql.Options{
		Source: &kafka.Source{Client: e.Kafka, Timeout: 15 * time.Second, Connect: func() (*kgo.Client, error) {
			if scans++; scans > maxScans { // each buffers its own records
				return nil, fmt.Errorf("query too large: the console's limit is %d scans of topics; use `ottla sql`", maxScans)
			}
			return e.NewClient()
		}},
		Registry: e.decoder(ctx), Now: e.started, Follow: e.live, Grace: time.Second, Idle: 10 * time.Second,
		Memory: maxMemory, MaxBuilt: maxMemory, Batch: 256,
		TempFile: func() (engine.File, error) {
			return nil, fmt.Errorf("memory limit exceeded: the query needs more than %s; `ottla sql` continues on disk", ui.Bytes(maxMemory))
		},
		Warn: func(text string) {
			if len(e.warnings) < maxWarnings {
				e.warnings = append(e.warnings, ui.Notice(ui.Warn, text))
			}
		},
		Progress: func(s sql.Status) {
			if e.status = s; e.out != nil && time.Since(e.updated) >= updateInterval {
				e.update(false, false)
			}
		},
	}
}

// decoder returns the function for sql.Options.Registry.
func (e *execution) decoder(ctx context.Context) func([]byte) ([]byte, error) {
	if e.Registry() == nil {
		return nil
	}
	var mu sync.Mutex
	decode := e.Registry().Schemas().Decoder(ctx, true)
	return func(data []byte) ([]byte, error) {
		mu.Lock()
		defer mu.Unlock()
		return decode(data)
	}
}

// update sends the status, and the rows if they have changed.
func (e *execution) update(ended, succeeded bool) {
	e.updated = time.Now()
	if e.result.changed || succeeded {
		e.result.changed = false
		names, rows := e.result.view()
		e.out.Replace(tableID, table(names, rows, e.live, e.result.retracts))
		e.out.Replace(chartID, chart(names, rows))
	}
	e.out.Replace(notesID, e.warnings)
	s, count := e.status, ui.Count(e.result.count, "row", "rows")
	switch {
	case ended:
		e.out.Replace(statusID, count, " in ", ui.Duration(time.Since(e.started)), ui.If(succeeded && !e.live && !e.NoExport,
			ui.E("form.inline", ui.A("method", "post"), ui.A("action", "/sql/export"), ui.Hidden("q", e.text), ui.E("button.button.small", ui.Icon("download"), "Export CSV"))))
	case s.Read < s.Total:
		e.out.Replace(statusID, ui.Meter("Progress", float64(s.Read)/float64(s.Total), ui.Neutral), "Read ", ui.Int(s.Read), " of ", ui.Count(s.Total, "record", "records"))
	case e.live:
		e.out.Replace(statusID, ui.E("span.while-running", ui.Badge(ui.Good, "Live")), count, " from ", ui.Count(s.Records, "record", "records"),
			ui.If(e.result.count > maxLiveRows, ", of which ", maxLiveRows, " are shown"))
	default:
		e.out.Replace(statusID, "Computing the result of ", ui.Count(s.Records, "record", "records"), "…")
	}
}
