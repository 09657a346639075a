package topics

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/console/inventory"
	sqlpages "ottla.dev/ottla/internal/console/query"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/timetext"
)

// listedGroups is how many groups the preview of a deletion names.
const listedGroups = 20

func (t *topic) addPartitionsForm() (*ui.Form, error) {
	return &ui.Form{Title: "Add partitions", Crumbs: crumbs(t.Name), Fields: []ui.Field{{
		Name:     "add",
		Label:    "Partitions to add",
		Type:     "number",
		Value:    "1",
		Required: true,
		Half:     true,
		Help:     "The topic has " + ui.Count(len(t.Partitions), "partition", "partitions") + ".",
	}}}, nil
}

func (t *topic) planAddPartitions() (*web.Plan, error) {
	// 24 bits keep the total within an int32.
	add, err := strconv.ParseInt(t.r.Value("add"), 10, 24)
	if err != nil || add < 1 {
		return nil, web.FieldErrors{"add": "Expected a whole number, at least 1."}
	}

	// The request names the new total, and not how many to add.
	total := len(t.Partitions) + int(add)
	result := func(all kadm.CreatePartitionsResponses, err error) error {
		return cmp.Or(err, admin.WithMessage(all[t.Name].Err, all[t.Name].ErrMessage))
	}
	if err := result(t.r.Kadm.ValidateUpdatePartitions(t.r.Ctx, total, t.Name)); err != nil {
		return nil, err
	}
	return t.guardGrowth(&web.Plan{
		Title:   "Add partitions to " + t.Name,
		Crumbs:  crumbs(t.Name),
		Button:  "Add partitions",
		Next:    t.path("partitions"),
		Command: t.r.CommandOn("topic add-partitions", []string{t.Name, itoa(add)}),
		Done:    t.Name + " has " + ui.Int(total) + " partitions.",
		Preview: []ui.Node{
			ui.Facts(
				"Before", ui.Count(len(t.Partitions), "partition", "partitions"), "After", ui.Int(total)+" partitions",
			),
			ui.Notice(ui.Warn,
				"Partitions cannot be removed again.",
				"New records of a key may go to another partition than its earlier ones, so consumers may see them out of order.",
			),
		},
		Apply: func() error {
			err := result(t.r.Kadm.UpdatePartitions(t.r.Ctx, total, t.Name))
			t.r.Settle(func() bool { return err != nil || online(t.r, t.Name) >= total })
			return err
		},
	})
}

// readers names the groups that a deletion affects.
func (t *topic) readers() ui.Node {
	// Lags waits only briefly, but a deletion must not be confirmed without this warning.
	lags, err := inventory.Lags(t.r)
	t.r.Settle(func() bool {
		lags, err = inventory.Lags(t.r)
		return !errors.Is(err, web.ErrPending)
	})
	if err != nil {
		return ui.Notice(ui.Warn, "The consumers of this topic are not known.", ui.Prose(err.Error()))
	}
	active := slices.DeleteFunc(slices.Clone(lags.ByTopic[t.Name]), func(g *inventory.GroupLag) bool {
		return g.State == "Empty" || g.State == "Dead"
	})
	list := func(groups []*inventory.GroupLag) ui.Node {
		links := ui.Map(groups[:min(listedGroups, len(groups))], func(g *inventory.GroupLag) ui.Node {
			return ui.GroupLink(g.Group)
		})
		return []ui.Node{ui.Join(links, ", "), ui.If(len(groups) > listedGroups, " and more")}
	}

	switch all := lags.ByTopic[t.Name]; {
	case len(active) > 0:
		return ui.Notice(
			ui.Warn, ui.Count(len(active), "group is", "groups are")+" consuming this topic.", list(active),
		)
	case len(all) > 0:
		return ui.Notice(ui.Info,
			ui.Count(len(all), "group has", "groups have")+" offsets in this topic, but no members.",
			list(all),
		)
	}
	return ui.E("p.muted", "No group that you may describe has committed offsets for this topic.")
}

// unread names the groups that have not read the records before some new start offsets.
func (t *topic) unread(newStarts kadm.Offsets) (notices []ui.Node) {
	losses, _ := t.r.Admin.RecordLosses(t.r.Ctx, newStarts) // readers says if the groups are not known
	for _, l := range losses {
		for _, w := range l.UnreadWarnings() {
			notices = append(notices, ui.Notice(ui.Warn, strings.ToUpper(w[:1])+w[1:]+"."))
		}
	}
	return notices
}

// queries names the persistent SQL queries that fail without the topic.
func (t *topic) queries() (notices []ui.Node) {
	all, _ := sqlpages.Persistent(t.r, 5*time.Second) // the user may have no right to list them
	for _, q := range all {
		link := ui.Link(ui.Path("sql", "queries", q.Name), q.Name)
		if q.Table.Topic == t.Name {
			notices = append(notices, ui.Notice(
				ui.Warn, "A view or persistent query writes this topic, and will fail. Drop it first.", link,
			))
		} else if slices.Contains(q.Inputs, t.Name) {
			notices = append(notices, ui.Notice(
				ui.Warn, "A view or persistent query reads this topic, and will fail. Drop it first.", link,
			))
		}
	}
	return notices
}

func (t *topic) planDelete() (*web.Plan, error) {
	if model.InternalTopic(t.Name) {
		return nil, web.Errorf(http.StatusUnprocessableEntity,
			"%s is an internal topic, which the console does not delete; `ottla topic delete --internal` does", t.Name)
	}
	u := t.usage().Topic(t.Name)
	return t.guard(admin.TopicChange{Delete: true}, &web.Plan{
		Title:   "Delete topic " + t.Name,
		Crumbs:  crumbs(t.Name),
		Command: t.r.CommandOn("topic delete", []string{t.Name}),
		Button:  "Delete topic",
		Danger:  true,
		Confirm: t.Name,
		Next:    "/topics",
		Done:    "Deleted topic " + t.Name + ".",
		Preview: []ui.Node{
			ui.Notice(ui.Bad, "The topic and all of its records will be deleted. On Ottla, the command "+
				"ottla topic undelete can bring it back for a limited time; otherwise this cannot be undone."),
			ui.Facts(
				"Partitions", ui.Int(len(t.Partitions)),
				"Records", known(u.Records, ui.Int),
				"Size", known(u.Bytes, ui.Bytes),
			),
			t.queries(),
			t.readers(),
		},
		Apply: func() error {
			resp, err := t.r.Kadm.DeleteTopic(t.r.Ctx, t.Name)
			if err != nil {
				return admin.WithMessage(err, resp.ErrMessage)
			}
			t.r.Settle(func() bool { return online(t.r, t.Name) == 0 })
			return nil
		},
	})
}

func (t *topic) deleteRecordsForm() (*ui.Form, error) {
	return &ui.Form{
		Title:  "Delete records",
		Crumbs: crumbs(t.Name),
		Lead:   "Deletes the oldest records. The topic remains, and its end offsets do not change.",
		Fields: []ui.Field{
			{
				Name:        "before",
				Label:       "First record to keep",
				Required:    true,
				Half:        true,
				Placeholder: "2026-11-01 00:00",
				Help:        "An offset, a time (UTC unless it has a zone), an age such as 7d, or latest for all.",
			},
			{Name: "partitions", Label: "Partitions", Half: true, Placeholder: "All", Help: "For example 0,2 or 4-7."},
		},
	}, nil
}

func (t *topic) planDeleteRecords() (*web.Plan, error) {
	chosen, err := parsePartitions(t.r.Value("partitions"), len(t.Partitions))
	if err != nil {
		return nil, web.FieldErrors{"partitions": err.Error()}
	}
	before := t.r.Value("before")
	if at, err := timetext.Instant(before, time.Now().Truncate(time.Second)); err == nil {
		before = at.UTC().Format(time.RFC3339Nano)
		t.r.Form.Set("before", before) // after the confirmation, an age must mean the time that the preview showed
	}

	scope := kadm.TopicsSet{}
	operand := t.Name
	scope.Add(t.Name, chosen...)
	if len(chosen) < len(t.Partitions) {
		operand += ":" + strings.ReplaceAll(strings.Trim(fmt.Sprint(chosen), "[]"), " ", ",")
	}
	newStarts, err := admin.PlanDeleteRecords(t.r.Ctx, t.r.Kadm, scope, before, "value")
	if errors.As(err, new(admin.ArgumentError)) {
		return nil, web.FieldErrors{"before": err.Error()}
	} else if err != nil {
		return nil, err
	}

	starts := t.offsets(inventory.Earliest)
	gaps, err := fetch.Gaps(t.r.Ctx, t.r.Kafka, t.Name)
	if err != nil {
		return nil, err
	}
	total := int64(0)
	var rows [][]ui.Node
	for _, o := range newStarts.Sorted() {
		start := starts[o.Partition].Offset
		deleted := gaps.Of(t.Name, o.Partition).Count(start, o.At)
		total += deleted
		rows = append(rows, []ui.Node{o.Partition, known(start, ui.Int), ui.Int(max(start, o.At)), ui.Int(deleted)})
	}

	return t.guard(admin.TopicChange{DeleteRecords: true}, &web.Plan{
		Title:   "Delete records of " + t.Name,
		Crumbs:  crumbs(t.Name),
		Command: t.r.CommandOn("topic delete-records", []string{operand}, "--before", before),
		Button:  "Delete records",
		Danger:  true,
		Confirm: t.Name,
		Done:    "Deleted " + ui.Count(total, "record", "records") + ".",
		Preview: []ui.Node{
			ui.Notice(ui.Bad,
				ui.Count(total, "record", "records")+" will be deleted. This cannot be undone.",
				ui.If(before == "latest", "So will those that arrive before you confirm."),
			),
			ui.If(admin.IsFuture(before, time.Now()), ui.Notice(ui.Warn, "The time is in the future.")),
			t.unread(newStarts),
			ui.Rows("partitions", []string{"Partition", "Start offset", "New start offset", "Records deleted"}, rows),
			t.readers(),
		},
		Apply: func() error {
			resp, err := t.r.Kadm.DeleteRecords(t.r.Ctx, newStarts)
			if err = cmp.Or(admin.Unshard(err), resp.Error()); errors.Is(err, kerr.PolicyViolation) {
				return errors.New(
					"cannot delete records from a compacted topic unless its cleanup.policy includes delete")
			}
			return err
		},
	})
}
