package commands

import "testing"

func TestAFailoverNamesTheApplicationsWithStateOutsideTheCluster(t *testing.T) {
	inRegions(t, func(t *testing.T, r regions) {
		r.must("topic create billing-totals-changelog idle-totals-changelog _ottla_sql-view-1-sums-changelog "+
			"connect-configs connect-offsets connect-status --config cleanup.policy=compact"+east, "")
		settle()
		const postgres = `={"properties":{"connector.class":"io.debezium.connector.postgresql.PostgresConnector"`
		r.must("produce connect-configs --separator ="+east, "connector-shop"+postgres+"}}\n"+
			"connector-ready"+postgres+`,"snapshot.mode":"when_needed"}}`+"\n"+
			"connector-changes"+postgres+`,"snapshot.mode":"no_data"}}`+"\n"+
			"connector-mail"+postgres+`,"transforms":"a, b","transforms.b.type":"EventRouter"}}`+"\n"+
			`connector-mysql={"properties":{"connector.class":"MySqlConnector"}}`+"\n")
		r.follow()
		r.Cut(true)

		r.expect("standby failover dr --reuse-offsets"+west, 0,
			"delete state.dir of each instance before it starts, because with --reuse-offsets",
			"read their tables again: ready;", "shop (because of --reuse-offsets)")
		for _, flags := range []string{"", " --execute"} {
			r.expect("standby failover dr --to-checkpoint"+flags+west, 0,
				"ahead of their topics: billing, the owner of idle-totals-changelog; delete state.dir",
				"read their tables again: ready, shop;",
				"fail or skip changes: changes (because of snapshot.mode), mail (because of an outbox);")
		}
	})
}
