package connectcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/cutover"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// This file ends a copy, in steps that can each be repeated.
//
// A source connector without a sink may be a cut-over that was interrupted, or a capture that never had a target. The
// connectors alone cannot tell which, so the command marks the offsets of the stopped sink, which outlast it. From that
// mark on the target belongs to the application, and a repeated command only does what is left.
//
// The slot is dropped while the source connector is stopped but still exists, because only its config has the password.

const sinkGroupPrefix = "connect-"

// markedOffsets returns the offsets with which the cut-over from a source to a sink has ended, or none.
func (c *copyClient) markedOffsets(ctx context.Context, source, sink string) (marked []kadm.Offset, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	fetched, err := admin.Retry(ctx, func() (kadm.OffsetResponses, error) {
		return groupoffset.Fetch(ctx, c.admin, sinkGroupPrefix+sink)
	})
	for _, o := range fetched.Sorted() {
		if o.Metadata == connecttopic.CutoverMark+source {
			marked = append(marked, o.Offset)
		}
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil, nil
	}
	return marked, err
}

// endedSinks returns the source's sinks, existing or deleted, whose cut-over has ended.
func (c *cutoverCommand) endedSinks(ctx context.Context) (ended []string, _ error) {
	listing, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	groups, err := c.admin.ListGroups(listing)
	if err != nil {
		return nil, fmt.Errorf("cannot list the groups of the sinks: %w", err)
	}
	for _, g := range groups.Sorted() {
		sink, isSink := strings.CutPrefix(g.Group, sinkGroupPrefix)
		isOfSource := sink == c.sink || strings.HasPrefix(sink, c.source+"-") ||
			c.configs[sink][copyOfProperty] == c.source
		if !isSink || !isOfSource || g.State != "Empty" { // a sink that has been resumed copies again
			continue
		}
		marked, err := c.markedOffsets(ctx, c.source, sink)
		if err != nil {
			return nil, fmt.Errorf("cannot read the offsets of group %s: %w", output.Escape(g.Group), err)
		}
		if len(marked) > 0 {
			ended = append(ended, sink)
		}
	}
	return ended, nil
}

// markEnded stops the sink, and marks its offsets.
func (c *cutoverCommand) markEnded(ctx context.Context) error {
	committed, err := c.stopSink(ctx)
	if err != nil {
		return err
	}
	reads := subscriptionOf(c.configs[c.sink])
	offsets := kadm.Offsets{}
	ctx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	topics, err := c.admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	// A partition without records may have no offset yet.
	topics.EachPartition(func(p kadm.PartitionDetail) {
		if !reads(p.Topic) {
			return
		}
		mark := kadm.Offset{Topic: p.Topic, Partition: p.Partition, LeaderEpoch: -1}
		mark.Metadata = connecttopic.CutoverMark + c.source
		for _, o := range committed {
			if o.Topic == p.Topic && o.Partition == p.Partition {
				mark.At = o.Next
			}
		}
		offsets.Add(mark)
	})
	if err := c.admin.CommitAllOffsets(ctx, sinkGroupPrefix+c.sink, offsets); err != nil {
		return fmt.Errorf("cannot mark the offsets of connector %s, which is now stopped; repeat the command: %w",
			output.Escape(c.sink), err)
	}
	return nil
}

// resume finishes a cut-over whose sink has the mark.
func (c *cutoverCommand) resume(ctx context.Context) error {
	fmt.Fprintf(c.h.Out, "the cut-over through connector %s has already ended the copy\n", output.Escape(c.sink))
	if c.configs[c.source] == nil && c.configs[c.sink] == nil {
		return nil
	}
	isAbandoned, err := c.hasAbandonedTopics(ctx)
	if err != nil {
		return err
	}
	if to := c.configs[c.source][cutover.MovedToProperty]; c.configs[c.sink] == nil && to != "" && !isAbandoned {
		fmt.Fprintf(c.h.Out, "connector %s captures %s\n", output.Escape(c.source), output.Escape(to))
		return nil
	}
	if err := c.planFollowing(ctx); err != nil {
		return err
	}
	// The interrupted command may have planned to follow, and the target may only be out of reach for a moment.
	isUndecided := c.configs[c.source] != nil && c.configs[c.sink] != nil && !isAbandoned && !c.endCapture
	if isUndecided && c.follow.obstacle != nil {
		return command.ExitError(exitNotInOrder, errors.New(rest.EscapeLines(c.describeObstacle())+
			"\nRemove the cause and repeat the command, or add --end-capture"))
	}
	printSection(c.h.Out, "What is left:", c.endingSteps(c.usersOfSource(ctx)))
	if c.dryRun {
		fmt.Fprintln(c.h.Err, "dry run: nothing was changed")
		return nil
	}
	if !c.yes {
		if err := c.h.Confirm(ctx); err != nil {
			return err
		}
	}
	return c.finish(ctx)
}

func (c *cutoverCommand) describeObstacle() string {
	return fmt.Sprintf("connector %s does not follow to the target, because %v", c.source, c.follow.obstacle)
}

// finish takes the steps after markEnded.
func (c *cutoverCommand) finish(ctx context.Context) (err error) {
	if c.follow.obstacle == nil {
		err = c.followTarget(ctx)
	} else {
		err = c.deleteConnectors(ctx)
	}
	if err == nil {
		fmt.Fprintln(c.h.Out, "the cut-over is finished; start the application on the target")
	}
	return err
}

func (c *cutoverCommand) endingSteps(users []string) (steps []string) {
	if c.follow.obstacle == nil {
		return c.followingSteps()
	}
	steps = []string{
		"end the tables' topics: SQL queries and views of them will fail, and other readers get no change of the target",
		"  " + c.describeObstacle(),
	}
	if c.configs[c.sink] != nil {
		steps = append(steps, "delete connector "+c.sink)
	}
	switch source := c.configs[c.source]; {
	case source == nil:
		return steps
	case len(users) > 0:
		return append(steps, "keep connector "+c.source+" for "+strings.Join(users, ", "))
	case source["slot.name"] != "":
		return append(steps, "delete connector "+c.source+", and drop replication slot "+source["slot.name"])
	}
	return append(steps, "delete connector "+c.source)
}

// usersOfSource describes what needs the source connector, apart from the sink of the cut-over.
func (c *cutoverCommand) usersOfSource(ctx context.Context) (users []string) {
	ctx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	topics, err := c.admin.ListTopics(ctx)
	var views []servicetopic.Job
	if err == nil {
		views, err = c.readViews(ctx, topics.Names())
	}
	users = findUsers(c.source, c.sink, c.configs, topics.Names(), views)
	if err != nil {
		users = append(users, fmt.Sprintf("the SQL views that may read it (%v)", err))
	}
	return users
}

// readViews fails if the user may not see the catalog of SQL, which a list of topics then leaves out without an error.
func (c *cutoverCommand) readViews(ctx context.Context, topics []string) ([]servicetopic.Job, error) {
	catalog, err := admin.ReadTopicRights(ctx, c.kafka, servicetopic.SQLCatalog)
	if err != nil {
		return nil, err
	}
	if len(catalog) > 0 && errclass.Denied(catalog[0].Err) {
		return nil, fmt.Errorf("only a user with Read on topic %s can rule them out", servicetopic.SQLCatalog)
	}
	return servicetopic.Queries(ctx, c.kafka, topics)
}

// findUsers is the decision of usersOfSource. A connector that is stopped counts too, because it can be resumed.
func findUsers(
	source, sink string, configs map[string]map[string]string, topics []string, views []servicetopic.Job,
) (users []string) {
	own := configs[source]
	isWritten := func(topic string) bool { return strings.HasPrefix(topic, own["topic.prefix"]+".") }
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		other := configs[name]
		reads := subscriptionOf(other)
		readsSource := slices.ContainsFunc(topics, func(topic string) bool { return isWritten(topic) && reads(topic) })
		switch {
		case name == source || name == sink:
		case other[copyOfProperty] == source, connecttopic.IsSink(other) && readsSource:
			users = append(users, "connector "+name)
		case sharesSlot(own, other):
			users = append(users, "connector "+name+", which shares its slot or publication")
		}
	}
	for _, view := range views {
		if slices.ContainsFunc(view.Uses, isWritten) {
			users = append(users, "SQL view "+view.Name)
		}
	}
	return users
}

// sharesSlot reports whether another connector has the slot or the publication of a source.
func sharesSlot(source, other map[string]string) bool {
	shares := func(property string) bool { return source[property] != "" && other[property] == source[property] }
	return serverOf(other) == serverOf(source) && (shares("slot.name") || shares("publication.name"))
}

// deleteConnectors ends a copy whose capture does not follow to the target.
func (c *cutoverCommand) deleteConnectors(ctx context.Context) (err error) {
	hasMoved := hasFollowed(c.configs[c.source], c.configs[c.sink])
	if err := c.abandonTopics(ctx); err != nil {
		return err
	}
	if c.configs[c.sink] != nil {
		if err := c.deleteSink(ctx); err != nil {
			return err
		}
	}
	// A sink or a view may have been added during a long verification.
	if c.configs, err = c.worker.Connect().Configs(ctx); err != nil {
		return err
	}
	users := c.usersOfSource(ctx)
	source := c.configs[c.source]
	if source == nil {
		return nil
	}
	if !hasMoved { // or else the topics have grown by the repairs
		if err := c.checkNothingLeftBehind(ctx); err != nil {
			return fmt.Errorf("%w\nConnector %s stays, to capture any further changes; to end it, run `%s connect "+
				"delete %[2]s%[4]s`", err, output.Escape(c.source), c.h.Name(), slotFlag(source))
		}
	}
	if len(users) == 0 {
		return c.deleteSource(ctx)
	}
	kept := "connector " + c.source + " stays"
	if slot := source["slot.name"]; slot != "" {
		kept += " with replication slot " + slot
	}
	c.h.Warn("%s", output.Escape(kept+" for "+strings.Join(users, ", ")+", and gets no changes of the target; "+
		"once nothing needs it, repeat this command"))
	// A task reads the marks of its topics at its start, and could otherwise replace them.
	_, err = c.worker.Connect().Act(ctx, c.source, restclient.Restart(false))
	return err
}

func (c *cutoverCommand) deleteSource(ctx context.Context) error {
	if _, err := c.worker.Connect().Act(ctx, c.source, restclient.Stop()); err != nil {
		return err
	}
	released, err := c.worker.Connect().Release(ctx, c.source)
	if err != nil {
		return fmt.Errorf("%w\nThe application can use the target. Connector %s is stopped, and its slot retains WAL "+
			"until you repeat this command", err, output.Escape(c.source))
	}
	printReleased(c.h, released)
	notice, err := c.delete(ctx, c.source)
	if notice != "" && c.configs[c.source]["connector.class"] != postgresClass { // its notice is about the slot
		fmt.Fprintln(c.h.Out, rest.EscapeLines(notice))
	}
	return err
}

// checkNothingLeftBehind fails if the source has been written since the last check, as by a forgotten scheduled job.
func (c *cutoverCommand) checkNothingLeftBehind(ctx context.Context) error {
	marked, err := c.markedOffsets(ctx, c.source, c.sink)
	if err != nil || len(marked) == 0 {
		return err
	}
	var topics, grown []string
	for _, o := range marked {
		topics = append(topics, o.Topic)
	}
	ctx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	ends, err := c.admin.ListEndOffsets(ctx, slices.Compact(topics)...)
	for _, o := range marked {
		if end, _ := ends.Lookup(o.Topic, o.Partition); end.Offset > o.At {
			grown = append(grown, fmt.Sprintf("%s from offset %d", o.Topic, o.At))
		}
	}
	if len(grown) == 0 {
		return err
	}
	return fmt.Errorf("%w, and the target lacks these changes: %s", errLeftBehind,
		output.Escape(strings.Join(grown, ", ")))
}

var errLeftBehind = errors.New("the source has been written since the copy ended")

// deleteSink first drops the sink's own table, which the source's schema lacks. That table does the application no harm,
// so a failure is only a warning.
func (c *cutoverCommand) deleteSink(ctx context.Context) error {
	if !sharesTarget(c.sink, c.configs) {
		released, err := c.worker.Connect().DropSinkState(ctx, c.sink)
		if err != nil {
			c.h.Warn("the sink's own table stays in the target: %s", output.Escape(err.Error()))
		}
		printReleased(c.h, released)
	}
	_, err := c.delete(ctx, c.sink)
	return err
}

// sharesTarget reports whether another sink may write the database of a sink.
func sharesTarget(sink string, configs map[string]map[string]string) bool {
	own, ownErr := targetOf(configs[sink])
	for name, config := range configs {
		url := config["connection.url"] // a search cluster's starts with http
		if name == sink || url == "" || strings.HasPrefix(url, "http") || !connecttopic.IsSink(config) {
			continue
		}
		// One server can have several addresses, so only the database's name is compared.
		if other, err := targetOf(config); err != nil || ownErr != nil || other.database == own.database {
			return true
		}
	}
	return false
}

func (c *cutoverCommand) delete(ctx context.Context, name string) (notice string, _ error) {
	notice, err := c.worker.Connect().Act(ctx, name, restclient.Delete())
	if err == nil {
		fmt.Fprintln(c.h.Out, "deleted connector", output.Escape(name))
	}
	return notice, err
}

// checkNotCutOver keeps `capture`, repeated from the shell's history, from copying into a target that is now in use. A
// new sink would start again with the source's old rows, and overwrite what the application has changed.
func (c *captureCommand) checkNotCutOver(ctx context.Context) error {
	if c.sink.existing != nil || c.sink.url == nil {
		return nil
	}
	// The offsets are only a safeguard, and a cluster without any group may be unable to return them yet.
	if marked, _ := c.markedOffsets(ctx, c.name, c.sink.name); len(marked) == 0 {
		return nil
	}
	return invalid([]string{fmt.Sprintf("a cut-over has ended the copy to %s, and a new copy would overwrite what the "+
		"application has written there; to copy all the same, first run `%s group delete %s`",
		c.sink, c.h.Name(), sinkGroupPrefix+c.sink.name)})
}

// checkNotMovedAway keeps `capture`, repeated from the shell's history, from returning to the database that a cut-over
// has left. wanted has the command's connection.
func (c *captureCommand) checkNotMovedAway(wanted map[string]string) error {
	to := c.existing[cutover.MovedToProperty]
	isOtherDatabase := c.url.database != "" && !strings.HasSuffix(to, "/"+c.url.database)
	if to == "" || serverOf(wanted) == serverOf(c.existing) && !isOtherDatabase {
		return nil
	}
	return invalid([]string{fmt.Sprintf("a cut-over has ended the copy from this database, and connector %s now "+
		"captures %s; to change it, name that database and add --name %[1]s", c.name, to)})
}
