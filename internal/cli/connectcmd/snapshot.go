package connectcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/store"
)

const snapshotLong = `Reads tables of a PostgreSQL, MySQL, MariaDB or MongoDB connector again, all of them if none is named,
while it goes on capturing changes. It writes each row to the table's topic, and then deletes the keys
that the table no longer has, so that every copy comes to equal the table. A suspended table is resumed.
It needs no signaling table, and writes nothing to the database.

The command waits and shows the progress. If you interrupt it, the connector continues, also after a
restart. The exit code is 1 if a table could not be read, or its topic could not be repaired.`

const (
	snapshotPoll = 200 * time.Millisecond
	// snapshotProgressInterval is the least time between two lines about the same step.
	snapshotProgressInterval = 5 * time.Second
)

func newSnapshot(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "snapshot NAME [TABLE…]",
		Short:   "Read captured tables again, and remove the keys that are gone",
		Long:    snapshotLong,
		Args:    command.Arguments(1, -1),
		Example: "  ottla connect snapshot shop public.orders\n  ottla connect snapshot shop --no-wait",
	}
	c := rest.WorkerFlags(cmd)
	noWait := cmd.Flags().Bool("no-wait", false, "return as soon as the connector has stored the request")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		request, err := c.Connect().Snapshot(cmd.Context(), args[0], args[1:])
		s := snapshotWatch{host: h, client: c, connector: args[0], request: request}
		switch {
		case restclient.IsNotFound(err):
			return s.explainNotFound(cmd.Context())
		case err != nil:
			return err
		case *noWait:
			fmt.Fprintln(h.Out, "requested a snapshot of", s.subject())
			return nil
		}
		return s.wait(cmd.Context())
	}
	return cmd
}

// snapshotWatch follows a request for a snapshot.
type snapshotWatch struct {
	host      command.Host
	client    *rest.Client
	connector string
	request   connectstatus.Request

	step  string // of the last line
	shown time.Time
}

func (s *snapshotWatch) subject() string {
	if len(s.request.Tables) == 1 {
		return output.Escape(s.request.Tables[0])
	}
	if len(s.request.Tables) > 1 {
		return fmt.Sprintf("%d tables", len(s.request.Tables))
	}
	return "all tables of " + output.Escape(s.connector)
}

// explainNotFound tells an unknown connector from an unknown route.
func (s *snapshotWatch) explainNotFound(ctx context.Context) error {
	if _, _, err := Statuses(ctx, s.client, []string{s.connector}); err != nil {
		return err
	}
	return errors.New("the worker cannot read tables again on request, because it is Kafka Connect or an earlier " +
		"release of Ottla; send the connector an execute-snapshot signal")
}

func (s *snapshotWatch) wait(ctx context.Context) error {
	for range retry.Every(snapshotPoll).Loop(ctx) {
		all, _, err := Statuses(ctx, s.client, []string{s.connector})
		if err != nil {
			return err
		}
		if done, err := s.observe(all[0]); done {
			return err
		}
	}
	return ctx.Err()
}

// observe shows a status, and reports whether there is no more to wait for.
func (s *snapshotWatch) observe(status worker.Status) (done bool, _ error) {
	switch total := status.Total(); total.State {
	case store.Paused, store.Stopped:
		return true, fmt.Errorf("the connector is %s; the snapshot continues when it is resumed", total.State)
	case store.Failed:
		return true, fmt.Errorf("the connector has failed; the snapshot continues when it recovers: %s",
			rest.EscapeLines(total.Detail))
	}
	// A task that is starting lists neither tables nor requests.
	if len(status.Tasks) == 0 || len(status.Tasks[0].Details.Requests) == 0 {
		return false, nil
	}
	tables := slices.DeleteFunc(status.Tasks[0].Details.Tables, func(t connectstatus.Table) bool {
		return len(s.request.Tables) > 0 && !slices.Contains(s.request.Tables, t.Table)
	})
	var problems []error
	var pending []connectstatus.Table
	for _, t := range tables {
		if t.Requested {
			pending = append(pending, t)
		} else if t.Stuck() {
			problems = append(problems, errors.New(rest.EscapeLines(t.String())))
		}
	}
	if len(pending) > 0 {
		s.showProgress(pending)
		return false, nil
	}
	if problems == nil {
		fmt.Fprintln(s.host.Out, "completed the snapshot of", s.subject())
	}
	return true, errors.Join(problems...)
}

func (s *snapshotWatch) showProgress(pending []connectstatus.Table) {
	i := slices.IndexFunc(pending, func(t connectstatus.Table) bool { return t.State != connectstatus.TableWaiting })
	current := pending[max(i, 0)]
	step := current.Table + " " + current.State
	if step == s.step && time.Since(s.shown) < snapshotProgressInterval {
		return
	}
	s.step = step
	s.shown = time.Now()
	line := current.String()
	if len(pending) > 1 {
		line += fmt.Sprintf(" (%d more to go)", len(pending)-1)
	}
	fmt.Fprintln(s.host.Out, output.Escape(line))
}
