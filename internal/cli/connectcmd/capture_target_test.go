package connectcmd

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker"
)

func TestPrintShowsTheSinkWithoutItsPassword(t *testing.T) {
	for to, want := range map[string]string{
		"postgres://u:xyz@[::1]:6/r?sslmode=require": "jdbc:postgresql://[::1]:6/r?sslmode=require",
		"postgres://u:xyz@h/r?schema=Copy":           `\"Copy\".\"${source.table}\"`,
		"mariadb://u:xyz@h:7/r?ssl-mode=verify-ca":   "jdbc:mysql://h:7/r?sslMode=VERIFY_CA",
		"iceberg":      `"d.${source.table}"`,
		"iceberg:lake": `"lake.${source.table}"`,
	} {
		var out strings.Builder
		c := &captureCommand{to: to, setTarget: []string{"iceberg.catalog.token=xyz"}}
		c.h.Out = &out
		if err := c.parse("postgres://u:xyz@h/d", nil); err != nil {
			t.Fatal(err)
		}
		err := c.printConfigs()
		if err != nil || !strings.Contains(out.String(), want) || strings.Contains(out.String(), "xyz") {
			t.Errorf("%s: got %s, %v; want %s", to, &out, err, want)
		}
	}
}

func TestASinkReadsOnlyTheTopicsOfItsTables(t *testing.T) {
	source := map[string]string{"topic.prefix": "shop"}
	sink := map[string]string{excludedTopicsProperty: "shop.public.order_old"}
	tables := []worker.CapturedTable{{Topic: "shop.public.order.v2"}, {Topic: "shop.sales.a"}}
	subscribe(sink, source, []selector{{"public.order", ""}, {"sales.a"}, {"größe.", ""}}, tables)
	reads := subscriptionOf(sink)
	for topic, want := range map[string]bool{
		"shop.public.orders": true, "shop.public.Orders": true, "shop.public.order.v2": true, "shop.sales.a": true,
		"shop.gr__e.t": true, "shop.public.order_old": false, "shop.public.orders.retry": false, "shop.sales.ab": false,
		"Shop.public.orders": false, "shop.eu.public.orders": false, "shop.schema-history": false,
	} {
		if reads(topic) != want {
			t.Errorf("%s selects %s: %v", sink["topics.regex"], topic, !want)
		}
	}
}

func TestATableIsCurrentOnlyIfBothConnectorsRun(t *testing.T) {
	status := func(state, activity string, tables ...connectstatus.Table) worker.Status {
		details := connectstatus.Details{Activity: activity, Streaming: activity == "streaming", Tables: tables}
		task := worker.State{State: state, Details: details}
		return worker.Status{Connector: worker.State{State: "RUNNING"}, Tasks: []worker.TaskStatus{{State: task}}}
	}
	fine := status("RUNNING", "streaming")
	with := func(table, state string) worker.Status {
		return status("RUNNING", "streaming", connectstatus.Table{Table: table, State: state})
	}
	for _, c := range []struct {
		source, sink worker.Status
		committed    int64
		want         string
	}{
		{fine, fine, 10, "1 table: 1 current"},
		{fine, fine, 4, "1 table: 1 behind; about 40% written"},
		{status("RUNNING", "snapshot"), fine, 10, "1 table: 1 copying"},
		{with("public.other", "suspended"), fine, 10, "1 table: 1 current"},
		{with("public.t", "suspended"), fine, 10, "1 table: 1 suspended"},
		{fine, with("shop.public.t", "held"), 9, "1 table: 1 held; about 90% written"},
		{status("FAILED", "streaming"), fine, 10, "1 table: 1 failed"},
		{fine, status("UNASSIGNED", ""), 10, "1 table: 1 starting"},
	} {
		state := copyState{
			tables: []worker.CapturedTable{{Name: "public.t", Topic: "shop.public.t", Rows: 40}},
			source: &c.source,
			ends:   map[string]int64{"shop.public.t": 10},
			sinks: []sinkState{{
				status:    c.sink,
				reads:     func(string) bool { return true },
				committed: map[string]int64{"shop.public.t": c.committed},
			}},
		}
		if got := summarize(state.rows()); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
