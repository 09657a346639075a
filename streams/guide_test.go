package streams_test

import (
	"testing"
	"time"

	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

// TestAnApplicationFromTheGuide combines the steps of the guide, on several partitions and with a restart.
func TestAnApplicationFromTheGuide(t *testing.T) {
	type visit struct {
		User int64
		Page string
	}
	visits := streams.NewTopic("visits", streams.String, streams.JSON[visit]())
	users := streams.NewTopic("users", streams.JSON[int64](), streams.JSON[Customer]())
	pages := streams.NewTopic("pages", streams.String, streams.JSON[map[string]int]())

	b := streams.NewBuilder()
	streams.UseSerde(b, users.Key)
	byUser := streams.SelectKey(streams.From(b, visits), func(_ string, v visit) int64 { return v.User }).
		Repartition("by-user", 0)
	located := streams.JoinTable(byUser, streams.TableOf(b, users), func(v visit, c Customer) [2]string {
		return [2]string{c.City, v.Page}
	})
	perMinute := streams.GroupBy(located, "by-city", func(_ int64, v [2]string) string { return v[0] }).
		Window(streams.Tumbling(time.Minute, 0))
	counts := streams.AggregateWindows(perMinute, "pages", func(m map[string]int, v [2]string) map[string]int {
		if m == nil {
			m = map[string]int{}
		}
		m[v[1]]++
		return m
	})
	streams.SelectKey(
		streams.WindowedStream(counts.Final()),
		func(w streams.Windowed[string], _ map[string]int) string { return w.Key },
	).To(pages)

	d := streamstest.New(t, b, streamstest.Partitions(3), streamstest.Partitions(5, "users"))
	for user := range int64(8) {
		streamstest.Write(d, users, user, Customer{City: []string{"Oslo", "Rome"}[user%2]})
		streamstest.Write(d, visits, "", visit{user, []string{"home", "cart"}[user/6]})
		d.Restart()
	}
	d.End()
	equal(
		t,
		"pages",
		streamstest.ReadTable(d, pages),
		map[string]map[string]int{"Oslo": {"home": 3, "cart": 1}, "Rome": {"home": 3, "cart": 1}},
	)
}
