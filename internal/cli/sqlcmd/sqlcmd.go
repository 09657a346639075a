// Package sqlcmd implements the command `ottla sql`: its flags, its output formats and its prompt.
//
// It is separate from package cli, which receives it through command.Host, so that the core build links
// none of it.
package sqlcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/textfile"
)

const long = `Runs a query in a subset of PostgreSQL's SQL. A topic is a table, and the fields of its JSON
values are the columns; Avro and Protobuf values are decoded with the schema registry. Every
topic also has the columns _key, _partition, _offset, _timestamp, _headers and _value.

A query reads the committed records that exist when it starts, prints its result and exits. With
--follow it continues with new records: a window is printed once, when it closes, and a result
that changes has the column _op, which is + for a new row and - for one that no longer holds.

INSERT INTO topic SELECT … writes a result to a topic, and UPDATE and DELETE change a table with a
key. BEGIN and COMMIT make several of them one transaction. CREATE MATERIALIZED VIEW name AS SELECT …
keeps a topic up to date, for as long as ` + "`ottla sql serve`" + ` or a node with
ottla.services.enable=true runs. SHOW QUERIES lists such queries, and
DROP MATERIALIZED VIEW removes one.

Without a query, the command reads queries from standard input, with a prompt on a terminal.
Use standard input for a query that starts with a -- comment. SHOW TABLES lists what you can query.
EXPLAIN before a query shows what it would read and what state it would keep.

The exit code is 1 if the query fails, or is interrupted without --follow. A failed cast, an
overflow, a division by zero or a value of the wrong kind, such as "n/a" in a sum, fails the query,
unless you add --null-on-error.`

const examples = `  ottla sql "SELECT addr.city, count(*) AS n FROM orders WHERE total > 100 GROUP BY city ORDER BY n DESC LIMIT 10"
  ottla sql -o csv "SELECT * FROM orders WHERE _timestamp >= now() - INTERVAL '1 hour'"
  ottla sql --follow "SELECT window_end, sum(total) FROM TUMBLE(orders, _timestamp, INTERVAL '1 minute') GROUP BY window_end"
  ottla sql "CREATE MATERIALIZED VIEW spent AS SELECT customer, sum(total) AS total FROM orders GROUP BY customer"`

// An invocation is one run of `ottla sql`, with its flags.
type invocation struct {
	host        command.Host
	connection  *command.Connection
	format      format
	follow      bool
	strict      bool
	nullOnError bool
	allowStale  bool
	grace, idle time.Duration
	corrections time.Duration
	memory      size
	registry    string
	zone        timeZone
	tx          transaction
}

// timeZone is the value of --time-zone.
type timeZone struct{ value.SessionZone }

func (z *timeZone) String() string { return z.Name() }

func (*timeZone) Type() string { return "zone" }

func (z *timeZone) Set(text string) (err error) {
	z.SessionZone, err = value.ParseSessionZone(text)
	return err
}

// New returns the command.
func New(h command.Host) *cobra.Command {
	c := &invocation{
		host:   h,
		format: textFormat,
		grace:  time.Second,
		idle:   10 * time.Second,
	}
	cmd := &cobra.Command{
		Use: "sql [QUERY]", Short: "Query topics with SQL", Long: long, Example: examples,
		Args: command.Arguments(0, 1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			durations := map[string]time.Duration{"grace": c.grace, "idle": c.idle, "corrections": c.corrections}
			for name, d := range durations {
				if d < 0 || d > 0 && d < time.Millisecond {
					return command.UsageErrorf("invalid --%s %v: expected 0 or at least 1ms", name, d)
				}
			}
			return c.tx.close(c.run(cmd.Context(), args))
		},
	}
	c.connection = command.ConnectionFlags(cmd)
	flags := cmd.Flags()
	flags.VarP(&c.format, "output", "o", "output `format`: text (a table), json or csv")
	flags.BoolVarP(&c.follow, "follow", "f", false,
		"continue with new records after the history; makes INSERT INTO a persistent query")
	flags.BoolVar(&c.strict, "strict", false, "also fail on a replaced record that does not fit its table")
	flags.BoolVar(&c.nullOnError, "null-on-error", false,
		"make a failed expression or an unreadable field NULL with a warning, instead of an error")
	flags.BoolVar(&c.allowStale, "allow-stale", false,
		"read an input whose rows may be wrong, such as a failed view or a suspended table")
	flags.Var(&c.memory, "memory",
		"`size` of the memory that the command may use; further state goes to temporary files in $TMPDIR "+
			"(default: an eighth of the machine's or container's, from 256MB to 2GB)")
	flags.Var(&c.zone, "time-zone", "the `zone`, such as Europe/Oslo, of days and of times without an offset")
	flags.StringVar(&c.registry, "registry", "",
		"`URL` of the schema registry (default: the profile's or the cluster's; environment: "+registryEnv+")")
	flags.DurationVar(&c.grace, "grace", c.grace,
		"with --follow, how long in event `time` to wait for records that are out of order")
	flags.DurationVar(&c.idle, "idle", c.idle,
		"with --follow, the `time` after which a silent partition stops holding back windows; 0 for never")
	flags.DurationVar(&c.corrections, "corrections", c.corrections,
		"with --follow, the `time` for which late rows correct a closed window; rows then have the column _op")
	if h.Services != nil {
		cmd.AddCommand(h.Services.SQLServe(h))
	}
	return cmd
}

func (c *invocation) run(ctx context.Context, args []string) error {
	if len(args) == 1 && namesFile(args[0]) {
		return command.UsageErrorf("expected a query, not the name of a file; to run the file, use: %s sql < %s",
			c.host.Name(), human.ShellWord(args[0]))
	}
	if len(args) == 0 {
		if in, ok := c.host.In.(*os.File); ok && term.IsTerminal(int(in.Fd())) {
			return c.prompt(ctx, in)
		}
		text, err := readScript(ctx, c.host.In)
		if err != nil {
			return fmt.Errorf("cannot read the query from standard input: %w", err)
		}
		args = []string{text}
	}
	// The statements are parsed twice, so that none runs if one is invalid, and a long script needs little memory.
	isEmpty := true
	for _, err := range syntax.ScriptWithTransactions(args[0]) {
		if err != nil {
			return withState(err)
		}
		isEmpty = false
	}
	if isEmpty {
		return command.UsageErrorf("missing query; usage: %s sql \"SELECT * FROM topic\"", c.host.Name())
	}
	return c.executeAll(ctx, args[0])
}

// namesFile reports whether an argument is the path of a script, as psql takes one after -f.
func namesFile(argument string) bool {
	if info, err := os.Stat(argument); err == nil && !info.IsDir() {
		_, err := syntax.Parse(argument)
		return err != nil
	}
	return len(strings.Fields(argument)) == 1 && strings.EqualFold(filepath.Ext(argument), ".sql")
}

var errInterrupted = errors.New("interrupted: the result is incomplete")

func readScript(ctx context.Context, in io.Reader) (string, error) {
	const limit = syntax.MaxScript
	data, err := command.Interruptible(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(in, limit+1)) })
	if len(data) > limit {
		return "", fmt.Errorf("script too long: the limit is %d bytes", limit)
	}
	if err == nil {
		data, err = textfile.Decode(data)
	}
	return string(data), err
}

// format is the value of -o.
type format string

const (
	textFormat format = "text"
	jsonFormat format = "json"
	csvFormat  format = "csv"
)

func (f *format) String() string { return string(*f) }
func (*format) Type() string     { return "form" }

func (f *format) Set(word string) error {
	if word == "table" {
		word = string(textFormat)
	}
	if !slices.Contains([]format{textFormat, jsonFormat, csvFormat}, format(word)) {
		return errors.New("expected text, json or csv")
	}
	*f = format(word)
	return nil
}

// size is the value of --memory.
type size struct {
	bytes int64
	text  string
}

func (s *size) String() string { return s.text }
func (*size) Type() string     { return "size" }

func (s *size) Set(text string) error {
	const (
		least = 16e3
		most  = 1 << 50
	)
	n, ok := human.ParseBytes(text)
	if !ok || n < least || n > most {
		return errors.New("expected a size of at least 16kB, such as 64MB or 2GiB")
	}
	*s = size{n, text}
	return nil
}
