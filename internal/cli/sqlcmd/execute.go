package sqlcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"runtime/debug"
	"sync"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

const registryEnv = serviceaddr.RegistryURLEnv

// orDefault returns the bytes of --memory. A query takes them only as its state grows. With the least default, some
// hundred thousand groups or joined rows already go to disk, which about doubles their cost.
func (s *size) orDefault() int64 {
	const (
		least = 256e6
		most  = 2e9
		parts = 6 // of three quarters of the machine's memory
	)
	if s.bytes == 0 {
		s.bytes = min(max(command.UsableMemory()/parts, least), most)
	}
	return s.bytes
}

// memoryLimits divides --memory into a limit for the Go runtime, and the budget for state. The rest is
// for the program's own pages, fetched records, and garbage that has not been collected yet.
//
// That rest does not shrink with --memory, so the process can need about 130 MB however low the flag is.
func memoryLimits(total int64) (runtime, state int64) {
	const (
		program = 64e6
		working = 64e6
		least   = 80e6
	)
	return max(total-program, least), max(total/8, (total-program-working)/4*3)
}

func (c *invocation) executeAll(ctx context.Context, script string) error {
	limit, _ := memoryLimits(c.memory.orDefault())
	if os.Getenv("GOMEMLIMIT") == "" { // otherwise the heap would grow to twice the state
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(limit))
		if os.Getenv("GOGC") == "" { // below the limit, fewer collections save CPU time
			defer debug.SetGCPercent(debug.SetGCPercent(300))
		}
	}
	for command, err := range syntax.ScriptWithTransactions(script) {
		s := command.Statement
		if err == nil {
			err = c.runCommand(ctx, command)
		}
		switch {
		case err == nil:
		case ctx.Err() == nil:
			return withState(err)
		case s.Kind != syntax.SelectStatement || command.Kind != syntax.StatementCommand:
			return fmt.Errorf("interrupted: %w", err)
		case c.follow:
			return nil
		default:
			return errInterrupted
		}
	}
	return nil
}

// withState adds a line with the SQLSTATE to the error of a statement, unless the fault lies outside SQL.
func withState(err error) error {
	switch code := sql.StateOf(err); code {
	case sqlstate.SystemError, sqlstate.ConnectionFailure, sqlstate.QueryCanceled:
		return err
	default:
		return fmt.Errorf("%w\nSQLSTATE %s", err, code)
	}
}

func (c *invocation) session() *session.Session {
	return &session.Session{Connect: c.connection.Client, Timeout: c.connection.Timeout()}
}

// owner returns the SASL user name or, without one, the name of the local user.
func (c *invocation) owner() string {
	props := map[string]string{}
	if c.connection.Apply(props, "") == nil {
		if login, err := config.ParseJAAS(props["sasl.jaas.config"]); err == nil && login.Options["username"] != "" {
			return login.Options["username"]
		}
	}
	if u, err := user.Current(); err == nil && os.Getenv("USER") == "" { // as in a container or a service
		return u.Username
	}
	return os.Getenv("USER")
}

// withOptions calls f with the options of a statement.
func (c *invocation) withOptions(ctx context.Context, f func(context.Context, sql.Options) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	_, state := memoryLimits(c.memory.orDefault())
	err := f(ctx, sql.Options{
		Registry:    c.registryDecoder(ctx, fail),
		Zone:        c.zone.SessionZone,
		Strict:      c.strict,
		NullOnError: c.nullOnError,
		AllowStale:  c.allowStale,
		ShowText:    c.format == textFormat,
		Follow:      c.follow,
		Grace:       c.grace,
		Idle:        c.idle,
		Corrections: c.corrections,
		Memory:      state,
		TempFile:    tempFile,
	})
	if cause := context.Cause(ctx); errors.Is(err, context.Canceled) && !errors.Is(cause, context.Canceled) {
		return cmp.Or(cause, err)
	}
	return c.connection.Explain(err)
}

func (c *invocation) execute(ctx context.Context, s syntax.Statement) error {
	return c.withOptions(ctx, func(ctx context.Context, o sql.Options) error {
		line := output.NewProgress(c.host.Err)
		out := newResultWriter(c.host.Out, line)
		start := time.Now()
		live := c.follow && s.Kind == syntax.SelectStatement
		var warnings []string // which follow the rows, unless they may be a long way off
		o.Progress = func(s sql.Status) {
			if line.OnTerminal() && !out.inRow {
				line.Show("%s", describeStatus(s, live, time.Since(start)))
			}
		}
		o.Warn = func(text string) {
			line.Clear()
			if live || s.Query == nil && !s.Kind.Lists() {
				c.host.Warn("%s", text)
			} else {
				warnings = append(warnings, text)
			}
		}
		var p *printer
		done, err := c.runStatement(ctx, s, o, func(columns []sql.Column, retracts bool) (_ sql.Output, err error) {
			if s.Explain && c.format == textFormat {
				return lines{c.host.Out}, nil
			}
			p, err = c.newPrinter(ctx, columns, retracts, live, out)
			return p, err
		})
		if p != nil {
			err = p.finish(err)
		}
		line.Clear()
		if done != "" && c.format == textFormat {
			_, err = fmt.Fprintln(c.host.Out, done)
		} else if done != "" { // standard output has only rows
			fmt.Fprintln(c.host.Err, done)
		}
		for _, text := range warnings {
			c.host.Warn("%s", text)
		}
		return err
	})
}

// lines prints the rows of EXPLAIN as they are.
type lines struct{ io.Writer }

func (lines) Flush() error { return nil }

func (l lines) Write(rows []sql.Change) error {
	for _, row := range rows {
		if _, err := fmt.Fprintln(l.Writer, row.Value[0].S); err != nil {
			return err
		}
	}
	return nil
}

// tempFile returns a file that has no name, so that it disappears however the process ends.
func tempFile() (store.File, error) {
	f, err := vfs.CreateUnnamed("ottla-sql-")
	if err != nil {
		return nil, fmt.Errorf(
			"cannot create a temporary file: %w\nSet TMPDIR to a writable directory, or increase --memory", err)
	}
	return f, nil
}

// registryConnector is a method of the full build's services. It is not in command.Services, because the core build
// must not import the decoder.
type registryConnector interface {
	SchemaRegistry(context.Context, command.Endpoint) (decode.Registry, error)
}

// registryDecoder connects to the registry when the first value needs it. If the user has named a
// registry that is unavailable, the query fails. Otherwise sql.NoRegistry applies.
// A registry that fails later is retried until the timeout, and then the query fails.
func (c *invocation) registryDecoder(ctx context.Context, fail context.CancelCauseFunc) decode.Registry {
	services, ok := c.host.Services.(registryConnector)
	if !ok {
		return nil
	}
	endpoint := sync.OnceValue(func() command.Endpoint { return c.connection.Endpoint(c.registry, registryEnv) })
	find := sync.OnceValues(func() (decode.Registry, error) { return services.SchemaRegistry(ctx, endpoint()) })
	connect := func() (decode.Registry, error) {
		registry, err := find()
		if errors.Is(err, command.ErrDefaultAddress) || errors.Is(err, command.ErrReportedAddress) {
			fail(err)
		}
		if err != nil && c.registry+os.Getenv(registryEnv) != "" {
			fail(fmt.Errorf("cannot use the schema registry in --registry or %s: %w", registryEnv, err))
		} else if err != nil && len(endpoint().NamedURLs()) > 0 {
			fail(fmt.Errorf("cannot use the schema registry of the profile or the client properties: %w", err))
		}
		return registry, err
	}
	return func(lookup decode.Lookup) (*decode.Codec, error) {
		if lookup.Optional {
			registry, err := find()
			if err != nil {
				return nil, sql.NoRegistry(err)
			}
			return registry(lookup)
		}
		registry, err := connect()
		if err != nil && ctx.Err() != nil { // fail has the cause
			return nil, decode.Unavailable(ctx.Err())
		} else if err != nil {
			return nil, sql.NoRegistry(err)
		}
		var codec *decode.Codec
		err = retry.Every(registryBackoff).Within(c.connection.Timeout()).Do(ctx, decode.IsTemporary, func() error {
			codec, err = registry(lookup)
			return err
		})
		if err != nil && decode.IsTemporary(err) && ctx.Err() == nil {
			fail(fmt.Errorf("%w: %w", sql.ErrRegistry, err))
		}
		return codec, err
	}
}

const registryBackoff = 250 * time.Millisecond
