package connectcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/worker"
)

// This file sets up the sink connector of `ottla connect capture --to`.

// One request creates at most this many tables, with this many bytes of schemas. It then stays well within the worker's
// limits of time and size.
const (
	tablesPerRequest      = 25
	schemaBytesPerRequest = 128 << 10
)

// A copySink is the sink that writes to the command's target.
type copySink struct {
	target
	chosen   map[string]string // by --set-target
	name     string
	existing map[string]string // the connector's config; nil if there is none
	config   map[string]string
	// unfit has the topics whose tables the sink cannot keep equal. The command has printed the reasons.
	unfit map[string]bool
	late  lateStart
}

// configure sets the config that the sink is to have, except for its topics. With hide, it has no password.
func (s *copySink) configure(source string, defaults map[string]string, hide bool) {
	s.config = maps.Clone(s.existing)
	if s.config == nil {
		s.config = overridden(defaults, map[string]string{"name": s.name, copyOfProperty: source})
	}
	maps.Copy(s.config, s.connection(hide))
	s.config = overridden(s.config, s.chosen)
}

// configureSink sets the config of the sink for the tables of a database.
func (c *captureCommand) configureSink(hide bool) {
	tables := slices.Concat(c.tables, c.skipped) // a skipped table is copied once its remedy has been applied
	defaults := overridden(c.sink.defaults(c.sink.namingOf(c.config, tables)), convertersOf(c.config))
	c.sink.configure(c.name, defaults, hide)
	subscribe(c.sink.config, c.config, c.selectors, tables)
}

// sinksOf returns the configs of the sinks that copy a source connector or a view, by their names.
func sinksOf(ctx context.Context, c *rest.Client, source string) (map[string]map[string]string, error) {
	configs, err := c.Connect().Configs(ctx)
	maps.DeleteFunc(configs, func(_ string, config map[string]string) bool { return config[copyOfProperty] != source })
	return configs, err
}

// allConfigs returns the configs of all connectors by name, which the caller must not modify. It fetches them once,
// so they may lack the command's own changes.
func (c *captureCommand) allConfigs(ctx context.Context) (_ map[string]map[string]string, err error) {
	if c.connectors == nil {
		c.connectors, err = c.worker.Connect().Configs(ctx)
	}
	return c.connectors, err
}

// findSink chooses the sink's name, reads its config if it exists, and completes the target's URL.
func (c *captureCommand) findSink(ctx context.Context) error {
	s := c.sink
	configs, err := c.allConfigs(ctx)
	if err != nil {
		return err
	}
	names := s.sinkNames(c.name)
	i := slices.IndexFunc(names, func(name string) bool {
		return configs[name][copyOfProperty] == c.name && s.isWrittenBy(configs[name])
	})
	if i < 0 {
		i = slices.IndexFunc(names, func(name string) bool { return configs[name] == nil })
	}
	if i < 0 {
		return fmt.Errorf("connector %s already exists, with another source or target; choose another --name", names[0])
	}
	s.name = names[i]
	s.existing = configs[s.name]
	isStored := s.existing != nil && !worker.LacksSecrets(s.existing)
	if s.url != nil && !isStored && s.url.password+s.chosen["connection.password"] == "" {
		s.url.password, err = c.h.ReadPassword(ctx, "Password of "+output.Escape(s.url.user)+" in the target: ")
	}
	return err
}

// validateSink has the worker check the sink's config and the target.
func (c *captureCommand) validateSink(ctx context.Context) error {
	s := c.sink
	if err := checkSameTables(s.existing, s.config); err != nil {
		return invalid([]string{err.Error()})
	}
	problems, err := validate(ctx, c.worker, connectorFile{Name: s.name, Config: s.config})
	if err != nil {
		return err
	}
	var faults []string
	for _, p := range problems {
		switch {
		// The sink would wait for a database that it cannot reach, but here the likely cause is a mistake in the URL.
		case p.Property == "connection.url" && s.url != nil:
			faults = append(faults, "--to: "+p.Message, "The target database must exist. Its password comes from "+
				"its URL, "+targetPasswordEnv+" or "+s.url.passwordVariable())
		case p.Level == "error":
			faults = append(faults, "--to: "+p.Property+": "+p.Message)
		default:
			c.warnOnce(p.Message)
		}
	}
	return invalid(faults)
}

// storeSink creates or updates the sink, and has it create its tables.
func (c *captureCommand) storeSink(ctx context.Context) error {
	s := c.sink
	// A new sink does that before it runs, so that any row in its tables is known to be from elsewhere.
	createTables := func() error { return c.createTargetTables(ctx) }
	err := c.store(ctx, s.name, s.existing, s.config, createTables)
	if err == nil && s.existing != nil {
		err = createTables()
	}
	return err
}

// createTargetTables gives the target the tables that it lacks. The sink would create a table at its first row, which an
// empty table never has.
func (c *captureCommand) createTargetTables(ctx context.Context) error {
	s := c.sink
	s.unfit = map[string]bool{}
	if s.url == nil && s.config[icebergNameProperty] == "" { // an appending sink creates its table at the first row
		return nil
	}
	committed, err := c.committedByTopic(ctx, s.name)
	if err != nil {
		return err
	}
	var results []restclient.CreatedTable
	for rest := c.tables; len(rest) > 0; {
		batch := rest[:batchLength(rest)]
		rest = rest[len(batch):]
		created, err := c.worker.Connect().CreateTables(ctx, s.name, batch)
		if restclient.IsNotFound(err) || (err == nil && len(created) != len(batch)) {
			return errors.New("the worker cannot create the tables of a target; upgrade it")
		}
		if err != nil {
			return fmt.Errorf("cannot create the tables of the target: %w", err)
		}
		results = append(results, created...)
	}
	return c.reportTargetTables(results, committed)
}

// reportTargetTables takes results that are parallel to c.tables, and the sink's offsets from before them.
func (c *captureCommand) reportTargetTables(results []restclient.CreatedTable, committed map[string]int64) error {
	s := c.sink
	tablesByWarning := map[string][]string{}
	for i, result := range results {
		t := c.tables[i]
		if result.About == restclient.AboutTable && committed[t.Topic] > 0 {
			result.Error = fmt.Sprintf("its copy was dropped; to load it again, run `%s connect verify %s --repair`",
				c.h.Name(), s.name)
		}
		isLate := s.late.has(t.Topic)
		if isLate && result.Error == "" {
			s.late.isEmpty[t.Topic] = result.Warning == "" || result.About == restclient.AboutTable
		}
		switch {
		case result.Error != "":
			s.unfit[t.Topic] = true
			c.h.Warn("%s", rest.EscapeLines(t.Name+" cannot be copied yet: "+result.Error))
		case s.existing != nil && !isLate: // it has written the rows of its tables itself
		case result.About == restclient.AboutSource && !c.shared:
			return command.ExitError(exitInvalid, errors.New(rest.EscapeLines(t.Name+": "+result.Warning)+
				"\nNo rows were written. Name another target, or if the sources are meant to share it, add --shared"))
		case result.Warning != "" && result.About != restclient.AboutTable && result.About != restclient.AboutRows:
			tablesByWarning[result.Warning] = append(tablesByWarning[result.Warning], t.Name)
		}
	}
	for _, warning := range slices.Sorted(maps.Keys(tablesByWarning)) {
		c.h.Warn("%s: %s", listTables(tablesByWarning[warning]), rest.EscapeLines(warning))
	}
	return nil
}

// batchLength returns how many of the tables the next request takes.
func batchLength(tables []worker.CapturedTable) (n int) {
	for size := 0; n < min(len(tables), tablesPerRequest) && size < schemaBytesPerRequest; n++ {
		size += len(tables[n].Key) + len(tables[n].Row)
	}
	return n
}
