package connectcmd

import (
	"context"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// maxListedTables is how many tables of a whole database are named. The lines of more would hide the warnings.
const maxListedTables = 5

// listTables returns the escaped names, or their number.
func listTables(names []string) string {
	if len(names) == 0 || len(names) > maxListedTables {
		return fmt.Sprint(len(names), " tables")
	}
	return output.Escape(strings.Join(names, ", "))
}

// A creationLog prints a line for each topic or SQL table that the command creates, or else their number.
type creationLog struct {
	h           command.Host
	line        *output.Progress
	noun        string
	onlyCounts  bool
	done, total int
}

func (c *captureCommand) newCreationLog(noun string, total int) *creationLog {
	return &creationLog{
		h: c.h, line: output.NewProgress(c.h.Err),
		noun: noun, total: total, onlyCounts: c.isWide() && total > maxListedTables,
	}
}

func (l *creationLog) add(name string) {
	l.done++
	if l.onlyCounts {
		l.line.Show("creating %ss: %d of %d", l.noun, l.done, l.total)
	} else {
		fmt.Fprintln(l.h.Out, "created", l.noun, name)
	}
}

func (l *creationLog) close() {
	if !l.onlyCounts || l.done == 0 {
		return
	}
	l.line.Clear()
	fmt.Fprintln(l.h.Out, "created", human.Count(l.done, l.noun, l.noun+"s"))
}

func (c *captureCommand) printSkipped() {
	var names []string
	for _, t := range c.skipped {
		names = append(names, t.Name)
	}
	if names != nil {
		fmt.Fprintf(c.h.Out, "not captured: %s; apply the remedy in the warning, or use --remove\n", listTables(names))
	}
}

func (c *captureCommand) printResult(ctx context.Context, sqlNames []string) {
	if len(sqlNames) > 0 && !c.session().HasRunner(ctx) {
		c.h.Warn("SQL is not enabled on the cluster: `%s sql` reads the tables, but materialized views and PostgreSQL "+
			"clients need ottla.sql.enable=true on a node, or `%[1]s sql serve`", c.h.Name())
	}
	state := "has copied %s, and follows their changes"
	if c.noWait {
		state = "is copying %s; see `" + c.h.Name() + " connect status " + c.name + "`"
	}
	var names []string
	for _, t := range c.tables {
		names = append(names, t.Name)
	}
	list := output.Escape(strings.Join(names, ", "))
	if c.isWide() {
		list = listTables(names)
	}
	fmt.Fprintf(c.h.Out, "connector %s "+state+"\n", c.name, "the rows of "+list)
	c.printSkipped()
	try := "consume " + c.tables[0].Topic + " --end"
	if len(sqlNames) > 0 {
		try = "sql " + human.ShellWord("SELECT * FROM "+syntax.Quote(sqlNames[0])+" LIMIT 10")
	}
	fmt.Fprintf(c.h.Out, "\nTry:\n  %s %s\n", c.h.Name(), output.Escape(try))
}
